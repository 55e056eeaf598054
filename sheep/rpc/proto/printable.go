package proto

// QEMU and tgt have texts only for the results below 0x80, and C's dog has none for ours. They
// show any other as an invalid error code. So a daemon sends them the nearest result that they
// know, and puts the exact one into the last bytes of the response:
//
//	offset  size  field
//	    44     3  exactMark
//	    47     1  the exact result
const exactMark = "res"

// exactAt is the offset of exactMark in Response.Body.
const exactAt = 24

// Printable returns r with a result for which the sender of h has a text. Exact reverses that.
func (r Response) Printable(h *Header) Response {
	if r.Result <= ResultInvalidated || r.Result > 0xFF || h.Op.Ours() {
		return r
	}
	if near := r.Result.nearest(h); near != r.Result {
		r.Body[exactAt+copy(r.Body[exactAt:], exactMark)] = byte(r.Result)
		r.Result = near
	}
	return r
}

// nearest avoids the results on which clients act: ResultReadOnly, ResultInvalid for a flush,
// and those for things that do not exist.
func (r Result) nearest(h *Header) Result {
	admin := h.Op >= 0x80 // only dog and daemons send these
	switch {
	case r == resultProtected:
		return ResultVDILocked
	case r == ResultDenied && admin:
		return ResultNotSupported
	case r == ResultDenied && (h.Op == OpReadObj || h.Op == OpLockVDI || h.Op == OpGetVDIInfo || h.Op == OpReadVDIs):
		return ResultVDIRead
	case r == ResultDenied:
		return ResultVDIWrite
	case admin || h.Version >= 2: // QEMU and tgt state 0 or 1
		return r
	case r == ResultBufferSmall: // its receiver asks again, and QEMU never gets it
		return r
	case r == ResultKilled:
		return ResultShutdown
	case r == ResultAgain, r == ResultCluster, r == ResultNetwork:
		return ResultHalt
	}
	return ResultSystemError
}

// Exact returns r as it was before Printable.
func (r Response) Exact() Response {
	if tail := r.Body[exactAt:]; r.Result != ResultSuccess && string(tail[:len(exactMark)]) == exactMark && tail[len(exactMark)] >= 0x80 {
		r.Result = Result(tail[len(exactMark)])
		clear(tail)
	}
	return r
}
