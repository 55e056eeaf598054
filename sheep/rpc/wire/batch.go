package wire

const (
	maxPieces = 64      // of one write
	maxCopied = 1 << 20 // bytes; a longer batch borrows small payloads too
)

// A batch is a run of messages that are written together.
type batch struct {
	small    []byte // heads and small payloads, one after the other
	segs     []segment
	sent     []Sent
	messages int
	bytes    int // not yet written

	seg, off int // where writing has got to
}

// A segment is either a lent payload or the piece small[from:to].
type segment struct {
	lent     []byte
	from, to int
}

func (b *batch) empty() bool { return len(b.segs) == 0 && len(b.sent) == 0 }

func (b *batch) add(head []byte, sent Sent, payload [][]byte, lendFrom int) {
	b.messages++
	b.copy(head)
	for _, p := range payload {
		switch {
		case len(p) == 0:
		case len(p) < lendFrom && (sent == nil || len(b.small) < maxCopied):
			b.copy(p)
		default:
			b.segs = append(b.segs, segment{lent: p})
			b.bytes += len(p)
		}
	}
	if sent != nil {
		b.sent = append(b.sent, sent)
	}
}

func (b *batch) copy(p []byte) {
	if len(p) == 0 {
		return
	}
	from := len(b.small)
	b.small = append(b.small, p...)
	b.bytes += len(p)
	if n := len(b.segs); n > 0 && b.segs[n-1].lent == nil {
		b.segs[n-1].to = len(b.small)
		return
	}
	b.segs = append(b.segs, segment{from: from, to: len(b.small)})
}

// unwritten appends the next bytes to write to pieces, up to its capacity and to limit bytes.
func (b *batch) unwritten(pieces [][]byte, limit int) [][]byte {
	for i, off := b.seg, b.off; i < len(b.segs) && len(pieces) < cap(pieces) && limit > 0; i, off = i+1, 0 {
		p := b.piece(i)[off:]
		pieces = append(pieces, p[:min(len(p), limit)])
		limit -= len(p)
	}
	return pieces
}

func (b *batch) piece(i int) []byte {
	s := b.segs[i]
	if s.lent != nil {
		return s.lent
	}
	return b.small[s.from:s.to]
}

// advance notes that n bytes have been written.
func (b *batch) advance(n int) {
	b.bytes -= n
	for n > 0 {
		k := min(n, len(b.piece(b.seg))-b.off)
		n -= k
		if b.off += k; b.off == len(b.piece(b.seg)) {
			b.seg++
			b.off = 0
		}
	}
}

// finish tells all senders and makes the batch empty. It drops the memory of an
// unusually large batch, which an idle connection would otherwise keep.
func (b *batch) finish(err error) {
	for _, s := range b.sent {
		s.Sent(err)
	}
	clear(b.sent)
	clear(b.segs)
	*b = batch{small: b.small[:0], segs: b.segs[:0], sent: b.sent[:0]}
	if cap(b.small) > keepBatch {
		b.small = nil
	}
	if cap(b.sent) > 1024 {
		b.sent, b.segs = nil, nil
	}
}
