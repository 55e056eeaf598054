package node

import (
	"context"
	"time"

	"sheepdog/sheep/replica/strips"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// trashView shows the trash of the store to the server.
type trashView struct {
	store  *store.Store
	strips *strips.Service
}

func (t trashView) List(from proto.TrashKey, inodes bool, limit int) []proto.TrashEntry {
	var entries []proto.TrashEntry
	for _, e := range t.store.Trashed(store.TrashKey(from), inodes, limit) {
		removed := time.Unix(0, e.Removed)
		entries = append(entries, proto.TrashEntry{
			TrashKey: proto.TrashKey(e.Key), Removed: removed, Until: removed.Add(t.store.KeptFor()), Epoch: e.Epoch,
		})
	}
	return entries
}

func (t trashView) Read(ctx context.Context, what proto.TrashBody, p []byte) error {
	return t.strips.ReadTrash(ctx, store.TrashKey(what.Key), what.Size, p, what.Off)
}

func (t trashView) Purge(keys []proto.TrashKey) error {
	list := make([]store.TrashKey, len(keys))
	for i, key := range keys {
		list[i] = store.TrashKey(key)
	}
	return t.store.PurgeTrash(list)
}
