package report

import "sheepdog/sheep"

// Salvageable lists the copies of one node that nobody can read, and that no other node can
// replace. The node reads each of their files for it.
type Salvageable []Doubtful

func (Salvageable) name() string { return "salvageable" }

// A Doubtful is a copy or a strip that an operator may take as it is.
type Doubtful struct {
	ID      sheep.ObjectID `json:"id"`
	Size    uint32         `json:"size"`              // of the object, in bytes
	Doubts  Ranges         `json:"doubts"`            // the bytes of the object that may be wrong afterwards
	Problem string         `json:"problem,omitempty"` // why the node cannot take the copy
}

// Ranges are ascending, and do not touch each other.
type Ranges []Range

// A Range is the bytes from Start up to, but without, End.
type Range struct {
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
}

// Add appends a range that begins at or after the start of the last one.
func (r Ranges) Add(start, end uint64) Ranges {
	if n := len(r); n > 0 && start <= r[n-1].End {
		r[n-1].End = max(r[n-1].End, end)
		return r
	}
	return append(r, Range{start, end})
}
