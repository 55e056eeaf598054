package admin

import (
	"context"
	"errors"
	"io"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/internal/stream"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// A ReadRequest names a range of a volume or a snapshot.
type ReadRequest struct {
	Ref
	Offset   uint64
	Length   *uint64 // nil means up to the end; a longer range is cut there
	Progress Progress
}

// A Transfer is the range that Read or Write has covered.
type Transfer struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
}

// Read copies the content of a volume to w. It takes no lock, so only a snapshot or an idle
// volume gives a consistent image.
func (s Volumes) Read(ctx context.Context, r ReadRequest, w io.Writer) (Transfer, error) {
	h, err := s.find(ctx, r.Ref)
	if err != nil {
		return Transfer{}, err
	}
	if r.Offset > h.Size {
		return Transfer{}, Refuse(Failed, "Read offset is beyond the end of the VDI")
	}
	n := s.cut(r.Length, h.Size-r.Offset)
	disk, err := s.disk(ctx, r.Name, r.version())
	if err != nil {
		return Transfer{}, err
	}
	defer disk.Close(ctx) // has nothing to flush
	m := r.Progress.meter(n)
	err = stream.Read(ctx, disk, r.Offset, r.Offset+n, w, m.add)
	return Transfer{r.Offset, m.done}, streamFailed(err, h)
}

// cut returns the length of a range that has room bytes up to the end of the volume.
func (s Volumes) cut(length *uint64, room uint64) uint64 {
	if length == nil {
		return room
	}
	if *length > room {
		s.hint("The length goes beyond the end of the VDI: %d bytes are left out", *length-room)
	}
	return min(*length, room)
}

// A WriteRequest names a range of a volume.
type WriteRequest struct {
	Name   string
	Offset uint64

	// Length bounds the range. Write pads a shorter input with zeroes, but never beyond the
	// current data object. With nil it writes only the input.
	Length *uint64

	WriteBack bool // flush once at the end
	Force     bool // first take the volume from the clients that have locked it
	Progress  Progress

	// Unlocked takes no lock, so that several callers can fill one volume side by side. The
	// cluster still refuses the data while a client has the volume. It excludes Force.
	Unlocked bool
}

// Write durably copies in to a volume. The zeroes of a regular file are not written where the
// volume has a hole. After an interrupt a read of in may still be pending.
func (s Volumes) Write(ctx context.Context, r WriteRequest, in io.Reader) (Transfer, error) {
	if r.Unlocked {
		h, err := s.find(ctx, Ref{Name: r.Name})
		if err != nil {
			return Transfer{}, err
		}
		return s.write(ctx, h, r, in)
	}
	s.session = s.private()
	defer s.end()
	h, release, err := s.lockVolume(ctx, r.Name, r.Force)
	if err != nil {
		return Transfer{}, err
	}
	defer release()
	return s.write(ctx, h, r, in)
}

func (s Volumes) write(ctx context.Context, h *proto.InodeHeader, r WriteRequest, in io.Reader) (Transfer, error) {
	if r.Offset > h.Size {
		return Transfer{}, Refuse(Failed, "Write offset is beyond the end of the VDI")
	}
	m := r.Progress.meter(s.cut(r.Length, h.Size-r.Offset))
	disk, err := s.disk(ctx, r.Name, remote.Version{})
	if err != nil {
		return Transfer{}, also(err, "Failed to write VDI")
	}
	requests := context.WithoutCancel(ctx)
	defer disk.Close(requests) // has nothing left to flush, or the failure is known
	to := stream.Target{Disk: disk, Start: r.Offset, End: r.Offset + m.total, Pad: r.Length != nil, Durable: !r.WriteBack}
	if err := stream.Write(ctx, to, in, m.add); err != nil {
		return Transfer{}, also(streamFailed(err, h), "Failed to write VDI")
	}
	if r.WriteBack {
		if err := disk.Flush(requests); err != nil {
			return Transfer{}, failed(err, "Failed to flush VDI %s", h.Name)
		}
	}
	if r.Length == nil && stream.More(in) {
		s.hint("The input continues beyond the end of the VDI: the rest was not written")
	}
	return Transfer{r.Offset, m.done}, nil
}

// lockVolume locks a volume as lock does, and returns its header.
func (s *session) lockVolume(ctx context.Context, name string, take bool) (h *proto.InodeHeader, release func(), err error) {
	if err := CheckName(name); err != nil {
		return nil, nil, err
	}
	if release, err = s.lock(ctx, name, remote.Version{}, take); err != nil {
		return nil, nil, err
	}
	if h, err = s.open(ctx, name, remote.Version{}); err != nil {
		release()
	}
	return h, release, err
}

// streamFailed words a *stream.Error of a transfer with the VDI h. It returns any other error
// unchanged.
func streamFailed(err error, h *proto.InodeHeader) error {
	e, ok := errors.AsType[*stream.Error](err)
	switch {
	case !ok:
		return err
	case CodeOf(e.Err) == Interrupted:
		return interrupted()
	case e.Step == stream.ReadObject:
		return readFailed(e.Object, e.Err)
	case e.Step == stream.ReadDisk:
		return diskFailed(e.Err, h, readFailed).and("Failed to read VDI")
	case e.Step == stream.WriteDisk:
		return diskFailed(e.Err, h, writeFailed)
	}
	return Refuse(External, "Failed to %v", e).because(e.Err)
}

// A BenchmarkRequest describes a series of durable writes.
type BenchmarkRequest struct {
	Name     string
	Writes   uint64
	InFlight int
}

// A Benchmark is the result of a series of writes.
type Benchmark struct {
	Writes uint64   `json:"writes"`
	Size   uint64   `json:"size"` // of each write
	Took   Duration `json:"seconds"`
}

// Benchmark overwrites a volume with zeroes, round and round. The volume must own all its
// objects, so that the time includes no allocation. Otherwise the error matches ErrSparse.
func (s Volumes) Benchmark(ctx context.Context, r BenchmarkRequest) (Benchmark, error) {
	s.session = s.private()
	defer s.end()
	h, release, err := s.lockVolume(ctx, r.Name, false)
	if err != nil {
		return Benchmark{}, err
	}
	defer release()
	objects, err := s.rc.Allocated(ctx, h)
	if err != nil {
		return Benchmark{}, requestFailed(err)
	}
	end := uint64(len(objects)) << h.BlockShift
	if end < max(h.Size, 1) || slices.ContainsFunc(objects, func(o proto.BTreeEntry) bool { return o.VDI != h.VDI }) {
		return Benchmark{}, Refuse(Failed, "VDI %s has unallocated data", r.Name).because(ErrSparse)
	}
	each := min(stream.WritePiece, uint64(1)<<h.BlockShift)
	zeroes, started := make([]byte, each), s.cfg.Now()
	for err := range remote.Ordered(countUp(r.Writes), max(r.InFlight, 1), func(i uint32) error {
		at := uint64(i) * each % end
		return s.rc.Write(ctx, sheep.DataObject(h.VDI, uint32(at>>h.BlockShift)), zeroes, uint32(at&(1<<h.BlockShift-1)), 0)
	}) {
		if err != nil {
			return Benchmark{}, failed(err, "Failed to write VDI")
		}
	}
	return Benchmark{r.Writes, each, Duration(s.cfg.Now().Sub(started))}, nil
}

// ErrSparse says that a volume lacks objects of its own.
var ErrSparse = errors.New("the volume is not preallocated")
