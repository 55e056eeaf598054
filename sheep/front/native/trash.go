package native

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A Trash holds this node's copies of the objects of deleted VDIs.
type Trash interface {
	// List returns at most limit entries from the key on, ascending.
	List(from proto.TrashKey, inodes bool, limit int) []proto.TrashEntry

	// Read fills p from an object. What lies past its end reads as zero.
	Read(ctx context.Context, what proto.TrashBody, p []byte) error

	// Purge removes objects for good. It ignores unknown keys.
	Purge(keys []proto.TrashKey) error
}

// peerKeep serves PEER_KEEP.
func (d *Daemon) peerKeep(r *Request) {
	b, ref, err := d.peerRef(r)
	ref.Trash = b.Trash()
	switch {
	case err != nil:
	case ref.Trash == 0 || ref.ID.Kind() != sheep.KindInode || ref.Size == 0 || ref.Size > sheep.InodeSize:
		err = fmt.Errorf("%w: %d bytes of object %v for the trash", sheep.ErrInvalid, ref.Size, ref.ID)
	default:
		err = d.Replica.Keep(r.Ctx, ref)
	}
	d.peerReply(r, err)
}

// getTrash serves GET_TRASH.
func (d *Daemon) getTrash(r *Request) {
	b := proto.DecodeTrashBody(r.Header.Body)
	room := int(r.Header.Room())
	switch {
	case b.Question > proto.TrashBytes || room == 0:
		invalid(d, r)
	case b.Question == proto.TrashBytes:
		err := error(sheep.ErrNoObject)
		p := r.ReplyBuffer(room)
		if d.Trash != nil {
			err = d.Trash.Read(r.Ctx, b, p)
		}
		if err != nil {
			d.fail(r, err)
			return
		}
		r.Reply(proto.Response{}, p)
	default:
		var entries []proto.TrashEntry
		if d.Trash != nil {
			entries = d.Trash.List(b.Key, b.Question == proto.TrashInodes, room/proto.TrashEntrySize)
		}
		p := r.ReplyBuffer(len(entries) * proto.TrashEntrySize)[:0]
		for _, e := range entries {
			p = e.Append(p)
		}
		r.Reply(proto.Response{}, p)
	}
}

// purgeTrash serves PURGE_TRASH.
func (d *Daemon) purgeTrash(r *Request) {
	keys, err := proto.DecodeTrashKeys(r.Data)
	if err == nil && d.Trash != nil {
		err = d.Trash.Purge(keys)
	}
	d.finish(r, err)
}
