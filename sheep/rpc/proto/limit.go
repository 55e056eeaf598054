package proto

import (
	"encoding/binary"
	"time"

	"sheepdog/sheep"
)

// A LimitBody is the body of SET_LIMIT.
//
//	offset  size  field
//	     0     8  requests a second
//	     8     8  bytes a second
//	    16     8  burst, in nanoseconds
type LimitBody sheep.Limit

// Body encodes l.
func (l LimitBody) Body() (b [32]byte) {
	binary.LittleEndian.PutUint64(b[0:], l.IOPS)
	binary.LittleEndian.PutUint64(b[8:], l.Bandwidth)
	binary.LittleEndian.PutUint64(b[16:], uint64(l.Burst))
	return b
}

// DecodeLimitBody decodes b. The caller checks the limit.
func DecodeLimitBody(b [32]byte) LimitBody {
	le := binary.LittleEndian
	return LimitBody{IOPS: le.Uint64(b[0:]), Bandwidth: le.Uint64(b[8:]), Burst: time.Duration(le.Uint64(b[16:]))}
}

// A TokensBody is the body of TAKE_TOKENS.
//
//	offset  size  field
//	     0     4  tokens for requests, in nanoseconds
//	     4     4  tokens for bytes, in nanoseconds
type TokensBody sheep.Tokens

// Body encodes t.
func (t TokensBody) Body() (b [32]byte) {
	binary.LittleEndian.PutUint32(b[0:], uint32(t.IOPS))
	binary.LittleEndian.PutUint32(b[4:], uint32(t.Bandwidth))
	return b
}

// DecodeTokensBody decodes b.
func DecodeTokensBody(b [32]byte) TokensBody {
	le := binary.LittleEndian
	return TokensBody{IOPS: time.Duration(le.Uint32(b[0:])), Bandwidth: time.Duration(le.Uint32(b[4:]))}
}
