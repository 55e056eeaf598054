package remote

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// trashPage is the size of one page of a trash list, in bytes.
const trashPage = 16384 * proto.TrashEntrySize

// These values of Trash's argument select across all families.
const (
	Inodes     sheep.FamilyID = 0 // those of all deleted VDIs
	Everything sheep.FamilyID = 1 // all objects; no family is so old
)

// Trash lists the objects of a family in the trash of the daemon at addr. It reads
// page by page, so the list is not atomic.
func (c Control) Trash(ctx context.Context, addr string, family sheep.FamilyID) ([]proto.TrashEntry, error) {
	var all []proto.TrashEntry
	from := proto.TrashBody{Key: proto.TrashKey{Family: family}}
	if family == Inodes {
		from.Question = proto.TrashInodes
	}
	for {
		part, err := c.trashPart(ctx, addr, from)
		if err != nil {
			return nil, err
		}
		for _, e := range part {
			if family > Everything && e.Family != family {
				return all, nil
			}
			all = append(all, e)
		}
		if len(part) < trashPage/proto.TrashEntrySize {
			return all, nil
		}
		from.Key = part[len(part)-1].TrashKey
		from.Key.ID++
	}
}

func (c Control) trashPart(ctx context.Context, addr string, from proto.TrashBody) ([]proto.TrashEntry, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpGetTrash, To: addr, Body: from.Body(), Into: make([]byte, trashPage)})
	if err != nil {
		return nil, err
	}
	return proto.DecodeTrashEntries(data)
}

// ReadTrash fills p from offset off of an object in the trash of the daemon at addr. A
// daemon that has only a strip needs size, the bytes of the whole object, to decode it.
func (c Control) ReadTrash(ctx context.Context, addr string, key proto.TrashKey, size uint32, p []byte, off uint32) error {
	body := proto.TrashBody{Key: key, Off: off, Question: proto.TrashBytes, Size: size}
	_, data, err := c.Do(ctx, Request{Op: proto.OpGetTrash, To: addr, Body: body.Body(), Into: p})
	if err == nil && len(data) != len(p) {
		err = fmt.Errorf("%w: %d bytes of object %v instead of %d", sheep.ErrIO, len(data), key.ID, len(p))
	}
	return err
}

// PurgeTrash removes objects from the trash of the daemon at addr. The daemon ignores
// unknown keys. After an error some of the objects may be gone.
func (c Control) PurgeTrash(ctx context.Context, addr string, keys []proto.TrashKey) error {
	for part := range slices.Chunk(keys, proto.MaxTrashKeys) {
		data := make([]byte, 0, len(part)*proto.TrashKeySize)
		for _, key := range part {
			data = key.Append(data)
		}
		if _, _, err := c.Do(ctx, Request{Op: proto.OpPurgeTrash, To: addr, Data: data}); err != nil {
			return err
		}
	}
	return nil
}
