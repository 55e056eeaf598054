package report

import "sheepdog/sheep"

// CodedAttrs has the strips of attributes that C Sheepdog has left on one node.
type CodedAttrs []CodedAttr

func (CodedAttrs) name() string { return "coded-attrs" }

// A CodedAttr is the part of a strip that an attribute fills.
type CodedAttr struct {
	ID    sheep.ObjectID `json:"id"`
	Index uint8          `json:"index"`
	Data  []byte         `json:"data"` // without the zeroes at its end
}
