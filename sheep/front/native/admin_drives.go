package native

import (
	"context"
	"errors"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// maxDiskPaths bounds the bytes of a list of disks.
const maxDiskPaths = 64 << 10

// mdInfo serves MD_INFO. It leaves out the failed disks, as C does.
func (o *adminOps) mdInfo(r *Request) {
	if r.Header.Room() != proto.DiskTableSize {
		invalid(r)
		return
	}
	var disks []proto.Disk
	for _, u := range o.Disks.Usage() {
		if u.State != report.DiskFailed && o.stores() {
			disks = append(disks, proto.Disk{Index: uint32(len(disks)), Free: u.Free, Used: u.Used, Path: u.Path})
		}
	}
	r.Reply(proto.Response{}, proto.AppendDiskTable(r.ReplyBuffer(proto.DiskTableSize)[:0], disks))
}

// mdPlug serves MD_PLUG.
func (o *adminOps) mdPlug(r *Request) { o.changeDisks(r, o.Disks.Plug) }

// mdUnplug serves MD_UNPLUG. It answers before the disks are drained.
func (o *adminOps) mdUnplug(r *Request) { o.changeDisks(r, o.Disks.Unplug) }

// changeDisks calls change with the paths of r. A refusal carries its reason as text, if
// the request has left room for it.
func (o *adminOps) changeDisks(r *Request, change func(paths []string) error) {
	err := errors.New("no drive is named")
	if paths := strings.FieldsFunc(proto.Text(r.Data), func(c rune) bool { return c == ',' }); len(paths) > 0 {
		err = change(paths)
	}
	if err == nil {
		succeed(r)
		return
	}
	o.Log.Warn("the drives of this node stay as they are", "op", r.Header.Op, "err", err)
	result, reason := proto.ResultInvalid, []byte(err.Error())
	if errors.Is(err, sheep.ErrUnchanged) {
		result = proto.ResultUnknown // as C answers
	}
	r.Reply(proto.Response{Result: result}, reason[:min(len(reason), int(r.Header.Room()))])
}

// salvage serves SALVAGE.
func (o *adminOps) salvage(r *Request) {
	r.finish(o.Salvage(r.Ctx, proto.DecodeObjectBody(r.Header.Body).ID))
}

// recreate serves ACCEPT_LOSS.
func (o *adminOps) recreate(r *Request) {
	b := proto.DecodeObjectBody(r.Header.Body)
	r.finish(o.Recreate(r.Ctx, b.ID, b.COW))
}

// A Trash holds this node's copies of the objects of deleted VDIs.
type Trash interface {
	// List returns at most limit entries from the key on, ascending.
	List(from proto.TrashKey, inodes bool, limit int) []proto.TrashEntry

	// Read fills p from an object. What lies past its end reads as zero.
	Read(ctx context.Context, what proto.TrashBody, p []byte) error

	// Purge removes objects for good. It ignores unknown keys.
	Purge(keys []proto.TrashKey) error
}

// getTrash serves GET_TRASH.
func (o *adminOps) getTrash(r *Request) {
	b := proto.DecodeTrashBody(r.Header.Body)
	room := int(r.Header.Room())
	switch {
	case b.Question > proto.TrashBytes || room == 0:
		invalid(r)
	case b.Question == proto.TrashBytes:
		err := error(sheep.ErrNoObject)
		p := r.ReplyBuffer(room)
		if o.Trash != nil {
			err = o.Trash.Read(r.Ctx, b, p)
		}
		if err != nil {
			r.fail(err)
			return
		}
		r.Reply(proto.Response{}, p)
	default:
		var entries []proto.TrashEntry
		if o.Trash != nil {
			entries = o.Trash.List(b.Key, b.Question == proto.TrashInodes, room/proto.TrashEntrySize)
		}
		p := r.ReplyBuffer(len(entries) * proto.TrashEntrySize)[:0]
		for _, e := range entries {
			p = e.Append(p)
		}
		r.Reply(proto.Response{}, p)
	}
}

// purgeTrash serves PURGE_TRASH.
func (o *adminOps) purgeTrash(r *Request) {
	keys, err := proto.DecodeTrashKeys(r.Data)
	if err == nil && o.Trash != nil {
		err = o.Trash.Purge(keys)
	}
	r.finish(err)
}
