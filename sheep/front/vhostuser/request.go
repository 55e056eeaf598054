package vhostuser

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/rpc/wire"
)

// The kinds of virtio-blk requests, and their results: never renumber.
const (
	blkRead        = 0
	blkWrite       = 1
	blkFlush       = 4
	blkGetID       = 8
	blkDiscard     = 11
	blkWriteZeroes = 13

	statusOK          = 0
	statusIOError     = 1
	statusUnsupported = 2
)

const (
	maxTransfer     = 4 << 20  // bytes of one call of the Device; a longer request takes several
	requestOverhead = 32 << 10 // bytes that a request's stack and segments count for
	serialSize      = 20
	zeroUnmap       = 1 // a flag of a range: the zeroes need no space
)

var (
	errRequest     = errors.New("the guest's request is invalid")
	errUnsupported = errors.New("the guest's request is not supported")
)

// A request is a chain with its virtio-blk header, which the readable bytes begin with.
//
//	offset  size  field
//	     0     4  kind
//	     8     8  first sector
type request struct {
	chain
	kind      uint32
	sector    uint64
	zeroes    zeroRange // of a discard or a write of zeroes
	headerErr error

	length  uint64 // bytes of data
	cost    int64  // bytes of the budget
	written uint32 // bytes of data that the guest has got
	scratch [16]byte
}

// begin reads the header.
func (req *request) begin(mem *memory) {
	header := req.scratch[:]
	req.headerErr = req.readable.read(mem, header)
	req.kind, req.sector = le.Uint32(header), le.Uint64(header[8:])
	req.length, req.written = req.readable.len+req.writable.len, 0
	req.cost = requestOverhead + wire.BufferSize(int(min(req.length, maxTransfer)))
	if req.headerErr == nil && (req.kind == blkDiscard || req.kind == blkWriteZeroes) {
		req.headerErr = req.readRange(mem)
	}
}

// small reports whether req is a read or a write that may run inline.
func (req *request) small() bool { return req.kind <= blkWrite && req.length <= wire.LargePayload }

func statusOf(err error) byte {
	switch {
	case err == nil:
		return statusOK
	case errors.Is(err, errUnsupported):
		return statusUnsupported
	}
	return statusIOError
}

func (r *runner) execute(ctx context.Context, req *request) error {
	if req.headerErr != nil {
		return req.headerErr
	}
	switch req.kind {
	case blkRead:
		return r.transfer(ctx, req, &req.writable, (*runner).read)
	case blkWrite:
		return r.transfer(ctx, req, &req.readable, (*runner).write)
	case blkFlush:
		return r.dev.Flush(ctx)
	case blkDiscard, blkWriteZeroes:
		return r.zero(ctx, req)
	case blkGetID:
		serial := make([]byte, min(req.writable.len, serialSize))
		copy(serial, r.conn.disk.export.Name())
		return r.deliver(req, serial)
	}
	return errUnsupported
}

// A step moves the next len(p) bytes of a request, which lie at byte off of the disk,
// through the buffer p.
type step func(r *runner, ctx context.Context, req *request, p []byte, off uint64) error

// transfer carries out a read or a write.
func (r *runner) transfer(ctx context.Context, req *request, data *scatterList, move step) error {
	if data.len != req.length {
		return fmt.Errorf("%w: a buffer has the wrong direction", errRequest)
	}
	if err := r.checkRange(req.sector, data.len); err != nil {
		return err
	}
	buf := r.conn.srv.buffers.Get(int(min(data.len, maxTransfer)))
	defer r.conn.srv.buffers.Put(buf)
	for off := req.sector * sectorSize; data.len > 0; off += maxTransfer {
		if err := move(r, ctx, req, buf.B[:min(data.len, maxTransfer)], off); err != nil {
			return err
		}
	}
	return nil
}

// checkRange fails unless n bytes from a sector are whole sectors of the disk.
func (r *runner) checkRange(sector, n uint64) error {
	if sectors := r.conn.disk.size.Load() / sectorSize; n%sectorSize != 0 || sector > sectors || n/sectorSize > sectors-sector {
		return fmt.Errorf("%w: %d bytes at sector %d of %d", errRequest, n, sector, sectors)
	}
	return nil
}

func (r *runner) read(ctx context.Context, req *request, p []byte, off uint64) error {
	if err := r.dev.Read(ctx, p, off); err != nil {
		return err
	}
	return r.deliver(req, p)
}

// deliver copies p to the guest. It does not after a hang-up: the next connection may have
// completed the request, and the guest may have reused the buffer.
func (r *runner) deliver(req *request, p []byte) error {
	if err := r.conn.present.Err(); err != nil {
		return err
	}
	if err := req.writable.write(&r.conn.mem, p); err != nil {
		return err
	}
	req.written += uint32(len(p))
	return nil
}

func (r *runner) write(ctx context.Context, req *request, p []byte, off uint64) error {
	if err := req.readable.read(&r.conn.mem, p); err != nil {
		return err
	}
	if err := r.conn.present.Err(); err != nil {
		return err // as in deliver, p may hold other data by now
	}
	return r.dev.Write(ctx, p, off, r.writeThrough)
}

// A zeroRange is the data of a discard or a write of zeroes.
//
//	offset  size  field
//	     0     8  first sector
//	     8     4  sectors
//	    12     4  flags
type zeroRange struct {
	sector   uint64
	bytes    uint64
	allocate bool
}

// readRange reads req.zeroes. It runs once, so a guest cannot change what the limit has counted.
func (req *request) readRange(mem *memory) error {
	b := req.scratch[:]
	if err := req.readable.read(mem, b); err != nil {
		return err
	}
	n, flags, discard := uint64(le.Uint32(b[8:]))*sectorSize, le.Uint32(b[12:]), req.kind == blkDiscard
	if req.readable.len > 0 || n > maxZeroSectors*sectorSize || flags&^zeroUnmap != 0 || discard && flags != 0 {
		return errUnsupported
	}
	req.zeroes = zeroRange{sector: le.Uint64(b), bytes: n, allocate: !discard && flags == 0}
	return nil
}

// zero carries out a discard or a write of zeroes.
func (r *runner) zero(ctx context.Context, req *request) error {
	sector, n := req.zeroes.sector, req.zeroes.bytes
	if err := r.checkRange(sector, n); err != nil || n == 0 {
		return err
	}
	opt := block.ZeroOptions{Durable: r.writeThrough, Reclaim: req.kind == blkDiscard, KeepAllocated: req.zeroes.allocate}
	return r.dev.Zero(ctx, sector*sectorSize, n, opt)
}
