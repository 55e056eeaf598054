package nbd

// infoGrows is a private type of information about an export, without data. It says that
// open connections accept requests up to the size that INFO tells later. A server sends
// it only to a client that asks for it. Never renumber.
const infoGrows = 0x5344

// checkRange reports whether the request lies within the present size of the device. If
// it does not, checkRange has made the reply.
func (r *request) checkRange() bool {
	c := r.c
	size := max(c.info.Size, c.grown.Load())
	if !r.within(size) {
		var err error
		if size, err = c.dev.Size(c.ctx); err != nil {
			r.failed(err)
			return false
		}
		c.grown.Store(size) // a smaller size that overtakes it costs one more question
	}
	switch {
	case r.within(size):
		return true
	case r.cmd == cmdWrite || r.cmd == cmdWriteZeroes:
		r.fail(nbdENOSPC, "")
	default:
		r.fail(nbdEINVAL, "")
	}
	return false
}

func (h header) within(size uint64) bool { return h.off <= size && h.length <= size-h.off }
