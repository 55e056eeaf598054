package farm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// SaveOptions holds the choices of a save.
type SaveOptions struct {
	Tag    string    // 1 to 255 bytes; must not look like an index
	Time   time.Time // for the log
	Names  []string  // of the VDIs to save; none means all
	Format Format    // 0 means that of the directory, and SHA1 for a new one
	Full   bool      // read every object from the cluster, which repairs damaged blobs
}

// Save adds the snapshots of the cluster's VDIs to the directory. Clients may use the
// cluster meanwhile. The error matches ErrTagUsed or ErrNoSnapshots if Save does not
// begin. A save that fails later leaves only unreferenced blobs.
func (d *Dir) Save(ctx context.Context, c *remote.Cluster, o SaveOptions) error {
	if err := d.prepare(o); err != nil {
		return err
	}
	info, err := c.Info(ctx, "")
	if err != nil {
		return err
	}
	headers, err := snapshots(ctx, c, o.Names)
	if err != nil {
		return err
	}
	s := saver{dir: d, cluster: c, trunk: make(trunk), previous: new(Selection)}
	record := Save{Index: 1, Tag: o.Tag, Time: o.Time}
	if n := len(d.log.saves); n > 0 {
		last := d.log.saves[n-1]
		record.Index = last.Index + 1
		if previous, err := d.Select(last.Tag); err == nil && !o.Full { // a damaged save must not prevent the next
			s.previous = previous
		}
	}
	if record.trunk, err = s.run(ctx, headers); err != nil {
		return err
	}
	if err := d.syncBlobs(); err != nil {
		return err
	}
	return d.commit(saveLog{
		format: d.log.format, defaults: Layout{info.Copies, info.CopyPolicy, info.BlockShift}, saves: append(d.Saves(), record),
	})
}

// prepare locks the directory, checks the options, and creates the subdirectories.
func (d *Dir) prepare(o SaveOptions) error {
	if err := d.lock(syscall.LOCK_EX); err != nil {
		return err
	}
	if _, err := d.find(o.Tag); err == nil {
		return ErrTagUsed
	}
	d.log.format = cmp.Or(d.log.format, o.Format, SHA1)
	if o.Format != 0 && o.Format != d.log.format {
		return errors.New("the directory uses another hash: save to a new one")
	}
	return eachBlobDir(func(name string) error { return d.root.MkdirAll(name, dirMode) })
}

// snapshots returns the headers of the snapshots of the named VDIs, or of all.
func snapshots(ctx context.Context, c *remote.Cluster, names []string) ([]*proto.InodeHeader, error) {
	vdis, err := c.VDIs(ctx, remote.Query{})
	if err != nil {
		return nil, err
	}
	var headers []*proto.InodeHeader
	for v := range vdis {
		if v.Err != nil {
			return nil, fmt.Errorf("read the inode of VDI %v: %w", v.VDI, v.Err)
		}
		if v.Header.Snapshot() && (len(names) == 0 || slices.Contains(names, v.Header.Name)) {
			headers = append(headers, v.Header)
		}
	}
	if len(headers) == 0 {
		return nil, ErrNoSnapshots
	}
	return headers, nil
}

// A saver holds the state of one save.
type saver struct {
	dir      *Dir
	cluster  *remote.Cluster
	previous *Selection // empty if all objects are to be read
	trunk    trunk      // the objects that are stored
}

// run stores the snapshots and returns the digest of the trunk.
func (s *saver) run(ctx context.Context, headers []*proto.InodeHeader) (digest, error) {
	var images []*image
	for _, h := range headers {
		id := sheep.InodeObject(h.VDI)
		if err := s.add(ctx, layoutOf(h), id); err != nil {
			return "", err
		}
		im, err := s.dir.readImage(s.trunk[id])
		if err != nil {
			return "", err
		}
		s.reuse(im)
		images = append(images, im)
	}
	for _, im := range images {
		if err := s.add(ctx, layoutOf(&im.InodeHeader), im.objects()...); err != nil {
			return "", err
		}
		// A deletion empties the map, so the saved one might have holes.
		switch now, err := s.cluster.Header(ctx, im.VDI); {
		case err != nil:
			return "", fmt.Errorf("read the inode of VDI %v: %w", im.VDI, err)
		case !sameSnapshot(now, &im.InodeHeader):
			return "", fmt.Errorf("snapshot %d of %q was deleted during the save", im.SnapID, im.Name)
		}
	}
	return s.dir.put(s.trunk.encode())
}

// sameSnapshot reports whether two headers describe the same content. Numbers alone do
// not tell, because a format or recycling gives them out again.
func sameSnapshot(a, b *proto.InodeHeader) bool {
	return a.VDI == b.VDI && a.Name == b.Name && a.CreateTime == b.CreateTime && a.SnapTime == b.SnapTime
}

// reuse takes the objects of im from the previous save, if that has the same snapshot.
func (s *saver) reuse(im *image) {
	for _, old := range s.previous.images {
		if !sameSnapshot(&old.InodeHeader, &im.InodeHeader) || !slices.Equal(old.owners, im.owners) {
			continue
		}
		for _, id := range im.objects() {
			if e, ok := s.previous.trunk[id]; ok {
				s.trunk[id] = e
			}
		}
	}
}

// add stores the objects that the trunk lacks, and enters them.
func (s *saver) add(ctx context.Context, l Layout, ids ...sheep.ObjectID) error {
	var entries []*entry
	for _, id := range ids {
		if _, ok := s.trunk[id]; !ok {
			entries = append(entries, &entry{Layout: l, id: id})
		}
	}
	if err := each(ctx, entries, func(e *entry) error { return s.store(ctx, e) }); err != nil {
		return err
	}
	for _, e := range entries {
		s.trunk[e.id] = *e
	}
	return nil
}

// store copies an object from the cluster to the directory, and sets e.list.
func (s *saver) store(ctx context.Context, e *entry) (err error) {
	var list []byte
	buf := make([]byte, min(pieceSize, e.size()))
	for off := uint32(0); off < e.size(); off += pieceSize {
		piece := buf[:min(pieceSize, e.size()-off)]
		if err := s.cluster.Read(ctx, e.id, piece, off); err != nil {
			return fmt.Errorf("read object %v: %w", e.id, err)
		}
		var last []byte
		var g digest
		for slice := range slices.Chunk(piece, sliceSize) {
			if !bytes.Equal(slice, last) { // a run of zeroes is hashed once
				if g, err = s.dir.put(slice); err != nil {
					return err
				}
			}
			list, last = append(list, g...), slice
		}
	}
	e.list, err = s.dir.put(list)
	return err
}
