package command

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// disk opens a VDI as a block device.
func (s *session) disk(ctx context.Context, name string, v remote.Version) (*blockdev.Disk, error) {
	d, err := blockdev.Open(ctx, s.Host(), name, v.Tag, v.ID, blockdev.Config{Parallel: transferWidth})
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return d, nil
}

// diskFailed turns the error of a Disk into a failure. format takes the object and the
// reason. If the error names no object, the message names the inode of h.
func diskFailed(err error, h *proto.InodeHeader, format string) *failure {
	id, reason := sheep.InodeObject(h.VDI), err
	if e, ok := errors.AsType[*blockdev.Error](err); ok {
		reason = e.Err
		if e.Object != 0 {
			id = e.Object
		}
	}
	return failed(err, format, id, remote.Text(reason))
}
