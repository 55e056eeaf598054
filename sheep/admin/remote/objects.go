package remote

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// Read fills p from offset off of object id. The error matches sheep.ErrNoObject for a
// missing object, and sheep.ErrIO for a short answer.
func (c *Cluster) Read(ctx context.Context, id sheep.ObjectID, p []byte, off uint32) error {
	_, data, err := c.Do(ctx, Request{
		Op:    proto.OpReadObj,
		Flags: proto.FlagDirect,
		Body:  proto.ObjectBody{ID: id, Off: off}.Body(),
		Into:  p,
	})
	if err != nil {
		return err
	}
	if len(data) != len(p) {
		return fmt.Errorf("%w: %d bytes of object %v instead of %d", sheep.ErrIO, len(data), id, len(p))
	}
	return nil
}

// Write writes p at offset off of object id, which must exist. The write is durable on
// return, unless flags has FlagCache.
func (c *Cluster) Write(ctx context.Context, id sheep.ObjectID, p []byte, off uint32, flags proto.Flags) error {
	_, _, err := c.Do(ctx, Request{
		Op:    proto.OpWriteObj,
		Flags: proto.FlagWrite | cacheFlag(flags),
		Body:  proto.ObjectBody{ID: id, Off: off}.Body(),
		Data:  p,
	})
	return err
}

// Create creates or replaces object id, with p at offset off. The other bytes come
// from the object from, or are zero if from is 0. The caller enters the object into
// the map afterwards.
func (c *Cluster) Create(ctx context.Context, id, from sheep.ObjectID, p []byte, off uint32, flags proto.Flags) error {
	flags = proto.FlagWrite | cacheFlag(flags)
	if from != 0 {
		flags |= proto.FlagCOW
	}
	_, _, err := c.Do(ctx, Request{
		Op:    proto.OpCreateAndWriteObj,
		Flags: flags,
		Body:  proto.ObjectBody{ID: id, COW: from, Off: off}.Body(),
		Data:  p,
	})
	return err
}

// cacheFlag adds FlagDirect, for write-through, unless flags asks for write-back.
func cacheFlag(flags proto.Flags) proto.Flags {
	if flags.Has(proto.FlagCache) {
		return flags
	}
	return flags | proto.FlagDirect
}

// Exists reports whether node n stores object id.
func (c *Cluster) Exists(ctx context.Context, n sheep.Node, id sheep.ObjectID) (bool, error) {
	_, _, err := c.Do(ctx, Request{Op: proto.OpExist, To: Address(n), Body: proto.ObjectBody{ID: id}.Body()})
	if Result(err) == proto.ResultNoObject {
		return false, nil
	}
	return err == nil, err
}

// Missing returns the ids that node n does not store.
func (c *Cluster) Missing(ctx context.Context, n sheep.Node, ids []sheep.ObjectID) ([]sheep.ObjectID, error) {
	sent := proto.AppendObjectIDs(nil, ids)
	_, data, err := c.Do(ctx, Request{
		Op: proto.OpOIDsExist, Flags: proto.FlagPiggyback, To: Address(n),
		Data: sent, Into: make([]byte, len(sent)),
	})
	if Result(err) == proto.ResultNoObject {
		return proto.DecodeObjectIDs(data)
	}
	return nil, err
}

// Remove removes object id from its holders. The caller must know that no map refers
// to it.
func (c *Cluster) Remove(ctx context.Context, id sheep.ObjectID) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpRemoveObj, Body: proto.ObjectBody{ID: id}.Body()})
	return err
}

// Stored returns the ids of all objects of node n, in any order. The protocol has no
// paging, so Stored doubles its buffer until the list fits.
func (c *Cluster) Stored(ctx context.Context, n sheep.Node, epoch sheep.Epoch) ([]sheep.ObjectID, error) {
	for capacity := firstListBuffer; ; capacity *= 2 {
		_, data, err := c.Do(ctx, Request{
			Op: proto.OpGetObjList, To: Address(n), Epoch: epoch,
			Body: proto.ObjectBody{TargetEpoch: epoch}.Body(), Into: make([]byte, capacity),
		})
		if Result(err) == proto.ResultBufferSmall && capacity < maxListBuffer {
			continue
		}
		if err != nil {
			return nil, err
		}
		return proto.DecodeObjectIDs(data)
	}
}

// The first and the largest buffer of Stored, in bytes. An id takes eight.
const (
	firstListBuffer = 64 << 10
	maxListBuffer   = 1 << 30
)

// A Digest is the hash of a copy's content.
type Digest [20]byte

// Hash returns the digest of node n's copy of object id.
func (c *Cluster) Hash(ctx context.Context, n sheep.Node, id sheep.ObjectID, epoch sheep.Epoch) (Digest, error) {
	resp, _, err := c.Do(ctx, Request{
		Op: proto.OpGetHash, To: Address(n), Epoch: epoch,
		Body: proto.ObjectBody{ID: id, TargetEpoch: epoch}.Body(),
	})
	if err != nil {
		return Digest{}, err
	}
	return proto.DecodeHashReply(resp.Body).Digest, nil
}

// Repair makes node n replace its copy of object id by that of node from.
func (c *Cluster) Repair(ctx context.Context, n, from sheep.Node, id sheep.ObjectID, epoch sheep.Epoch) error {
	_, _, err := c.Do(ctx, Request{
		Op: proto.OpRepairReplica, To: Address(n), Epoch: epoch,
		Body: proto.ForwBody{ID: id, From: from.Addr}.Body(),
	})
	return err
}

// Copy returns the state and the digest of node n's copy of object id. The node reads
// the whole copy for that. A missing copy is no error. C's daemons give only the
// digest, so their copies count as up to date.
func (c *Cluster) Copy(ctx context.Context, n sheep.Node, id sheep.ObjectID, epoch sheep.Epoch) (proto.CopyReport, error) {
	_, data, err := c.Do(ctx, Request{
		Op: proto.OpGetCopy, To: Address(n), Epoch: epoch,
		Body: proto.ObjectBody{ID: id}.Body(), Into: make([]byte, proto.CopyReportSize),
	})
	switch Result(err) {
	case proto.ResultSuccess:
		if err != nil {
			return proto.CopyReport{}, err
		}
		return proto.DecodeCopyReport(data)
	case proto.ResultInvalid, proto.ResultSystemError: // the daemon does not know GET_COPY
		return c.hashed(ctx, n, id, epoch)
	}
	return proto.CopyReport{}, err
}

// hashed implements Copy with GET_HASH, for C's daemons.
func (c *Cluster) hashed(ctx context.Context, n sheep.Node, id sheep.ObjectID, epoch sheep.Epoch) (proto.CopyReport, error) {
	r := proto.CopyReport{CopyState: proto.CopyState{ID: id, Bits: proto.CopyUpToDate}}
	digest, err := c.Hash(ctx, n, id, epoch)
	switch Result(err) {
	case proto.ResultNoObject:
		return r, nil
	case proto.ResultIO:
		r.Bits |= proto.CopyExists
		r.Read = proto.ResultIO
		return r, nil
	}
	r.Bits |= proto.CopyExists
	r.Digest = digest
	return r, err
}
