package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Listed is one VDI of a listing. Err says why its inode, or its map, could
// not be read.
type Listed struct {
	VDI     sheep.VDIID
	Deleted bool // its bit in the bitmap of deleted VDIs
	Header  *proto.InodeHeader
	Objects []proto.BTreeEntry // with Query.Map, of a plain VDI
	Own     uint64             // with Query.Map, the number of objects that a hyper volume owns
	Shared  uint64             // with Query.Map, the number of its other objects
	Err     error
}

// A Query selects the content of a listing. The zero value reads the headers of
// existing VDIs.
type Query struct {
	Name string                        // list only the VDIs of this name, and unreadable ones that may have it
	Only []sheep.VDIID                 // unless it is nil, list only these, in this order
	All  bool                          // list deleted ones and those without a name, too
	Map  bool                          // read the maps, too
	Want func(*proto.InodeHeader) bool // selects the VDIs whose maps are read; nil selects all
}

func (q Query) named(h *proto.InodeHeader) bool { return q.Name == "" || h.Name == q.Name }

// pipeline is how many requests are in flight at once.
const pipeline = 32

// VDIs lists the VDIs by ascending number. The sequence reads the inodes under ctx as
// the loop proceeds, and yields an unreadable one with its error.
//
// A daemon that waits for other nodes may know no VDIs yet. VDIs then fails, so that
// no caller takes the cluster for empty.
func (c *Cluster) VDIs(ctx context.Context, q Query) (iter.Seq[Listed], error) {
	if q.Only != nil {
		return c.listed(ctx, slices.Values(q.Only), nil, q), nil
	}
	if q.Name != "" && !q.All {
		// C's daemons and the previous release lack this report.
		if ids, err := ReportOn[report.Namesakes](ctx, c, report.NameKey(q.Name)); err == nil {
			if len(ids) == 0 {
				err = c.knowsVDIs(ctx)
			}
			return c.listed(ctx, slices.Values(ids), nil, q), err
		} else if Result(err) == proto.ResultSuccess {
			return nil, err
		}
	}
	used, err := c.bitmap(ctx, proto.OpReadVDIs)
	if err != nil {
		return nil, err
	}
	deleted, err := c.bitmap(ctx, proto.OpReadDelVDIs)
	if err != nil {
		return nil, err
	}
	none := true
	for i := range used {
		none = none && used[i] == 0
		if !q.All {
			used[i] &^= deleted[i]
		}
	}
	if none {
		if err := c.knowsVDIs(ctx); err != nil {
			return nil, err
		}
	}
	return c.listed(ctx, numbers(used), deleted, q), nil
}

// knowsVDIs fails if the daemon waits for other nodes.
func (c *Cluster) knowsVDIs(ctx context.Context) error {
	_, state, err := c.Epochs(ctx, 0, 1)
	if err == nil && Result(state) == proto.ResultWaitForFormat {
		return nil
	}
	return errors.Join(state, err)
}

// numbers yields the numbers in a bitmap.
func numbers(bitmap []byte) iter.Seq[sheep.VDIID] {
	return func(yield func(sheep.VDIID) bool) {
		for i, b := range bitmap {
			for ; b != 0; b &= b - 1 {
				if !yield(sheep.VDIID(i*8 + bits.TrailingZeros8(b))) {
					return
				}
			}
		}
	}
}

// listed lists the VDIs with these numbers. deleted is a bitmap, or nil.
func (c *Cluster) listed(ctx context.Context, ids iter.Seq[sheep.VDIID], deleted []byte, q Query) iter.Seq[Listed] {
	read := func(id sheep.VDIID) Listed { return c.list(ctx, id, q) }
	return func(yield func(Listed) bool) {
		for l := range Ordered(ids, pipeline, read) {
			if l.Header != nil && !q.named(l.Header) {
				continue
			}
			l.Deleted = deleted != nil && deleted[l.VDI/8]>>(l.VDI%8)&1 != 0
			if (q.All || l.Err != nil || l.Header.Name != "") && !yield(l) {
				return
			}
		}
	}
}

func (c *Cluster) list(ctx context.Context, id sheep.VDIID, q Query) Listed {
	if q.Map {
		return c.listMap(ctx, id, q)
	}
	l := Listed{VDI: id}
	l.Header, l.Err = c.Header(ctx, id)
	return l
}

// firstSlots is how many map entries listMap reads with the header. They cover 4 GiB
// with objects of the default size.
const firstSlots = 1024

// listMap reads header and map in one request if the map is short.
func (c *Cluster) listMap(ctx context.Context, id sheep.VDIID, q Query) Listed {
	l := Listed{VDI: id}
	b := make([]byte, proto.InodeHeaderSize+firstSlots*proto.MapEntrySize)
	if l.Err = c.Read(ctx, sheep.InodeObject(id), b, 0); l.Err != nil {
		return l
	}
	h, err := proto.DecodeInodeHeader(b)
	if err != nil {
		l.Err = fmt.Errorf("inode of VDI %v: %w", id, err)
		return l
	}
	l.Header = &h
	if h.Name == "" || !q.named(&h) || q.Want != nil && !q.Want(&h) {
		return l
	}
	if h.Hyper() {
		for e, err := range c.Objects(ctx, &h) {
			switch {
			case err != nil:
				l.Err = err
			case e.VDI == id:
				l.Own++
			default:
				l.Shared++
			}
		}
		return l
	}
	n, err := Slots(&h)
	if err != nil || n > firstSlots {
		l.Objects, l.Err = c.Allocated(ctx, &h)
		return l
	}
	for i, slot := 0, b[proto.InodeHeaderSize:]; i < n; i++ {
		if owner := sheep.VDIID(binary.LittleEndian.Uint32(slot[i*proto.MapEntrySize:])); owner != 0 {
			l.Objects = append(l.Objects, proto.BTreeEntry{Index: uint32(i), VDI: owner})
		}
	}
	return l
}
