package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// A volumesDir is the directory "volume". It lists the disks and the names from
// vdi/mount. Lookup also finds unlisted snapshots.
type volumesDir struct {
	dir
	disks *disks
	ended error // what went wrong at the end; set before the FS is closed
}

var (
	_ fs.NodeLookuper  = (*volumesDir)(nil)
	_ fs.NodeReaddirer = (*volumesDir)(nil)
	_ fs.NodeCreater   = (*volumesDir)(nil)
)

// newVolumes returns the directory of volumes. At the end of the FS it makes
// durable what was written.
func (t *FS) newVolumes() *volumesDir {
	r := failover.New(t.admin.Server(), failover.Config{Dial: t.cfg.dial, Timeout: t.cfg.Timeout, Log: t.log})
	v := &volumesDir{dir: *t.dir("volume", nil, dirOps{}), disks: &disks{failover: r, timeout: t.cfg.Timeout, objectCache: &t.settings.objectCache}}
	t.wg.Go(func() {
		<-t.ctx.Done()
		if err := v.disks.close(); err != nil {
			v.ended = fmt.Errorf("what was written last may be lost: %w", err)
		}
		r.Close()
	})
	return v
}

// lookupTimeout lets the kernel reuse the attributes of a lookup for the stat that follows it.
const lookupTimeout = 20 * time.Millisecond

// Lookup finds the volume of a disk or a snapshot.
func (v *volumesDir) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	ctx, cancel := v.tree.reading(ctx)
	defer cancel()
	_, header, err := v.tree.resolve(ctx, name)
	if err != nil {
		return nil, errnoOf(err)
	}
	f, known := v.child(name, header.Size)
	f.fill(&out.Attr, header.Size, header.Snapshot())
	out.SetEntryTimeout(entryTimeout)
	out.SetAttrTimeout(max(f.attrTimeout(), lookupTimeout))
	if known {
		return f.EmbeddedInode(), 0
	}
	return v.NewInode(ctx, f, fs.StableAttr{Mode: syscall.S_IFREG}), 0
}

// child returns the file with the name: the one that the kernel knows, or a new one.
func (v *volumesDir) child(name string, size uint64) (f *volumeFile, known bool) {
	if child := v.GetChild(name); child != nil {
		if f, ok := child.Operations().(*volumeFile); ok && f.kernel.fits(size) {
			return f, true
		}
	}
	f = &volumeFile{tree: v.tree, disks: v.disks, name: name}
	if v.tree.cfg.PageCache {
		f.kernel = new(kernelInode)
	}
	return f, false
}

// Readdir lists the disks and the names from vdi/mount.
func (v *volumesDir) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	ctx, cancel := v.tree.reading(ctx)
	defer cancel()
	names, err := v.tree.catalog.heads(ctx)
	if err != nil {
		return nil, errnoOf(err)
	}
	names = append(names, v.tree.shown.list()...)
	slices.Sort(names)
	var entries []fuse.DirEntry
	for _, name := range slices.Compact(names) {
		entries = append(entries, fuse.DirEntry{Name: name, Mode: syscall.S_IFREG})
	}
	return fs.NewListDirStream(entries), 0
}

// heads returns the names of the disks that can be written.
func (c *catalog) heads(ctx context.Context) ([]string, error) {
	if err := c.refresh(ctx, 0); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var names []string
	for name, family := range c.names {
		if !family[0].snapshot && fileName(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// Create refuses: a disk needs a size.
func (v *volumesDir) Create(_ context.Context, name string, _, _ uint32, _ *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	err := refuse(syscall.EPERM, "there is no volume %q: echo NAME SIZE > vdi/create makes one", name)
	v.tree.reasons.set("vdi/create", err)
	return nil, nil, 0, syscall.EPERM
}

// resolve returns the disk or snapshot that a volume's name means now, with its header.
func (t *FS) resolve(ctx context.Context, volume string) (blockdev.Selection, *proto.InodeHeader, error) {
	c := t.remote()
	defer c.Close()
	for _, sel := range blockdev.Selections(volume) {
		if admin.CheckName(sel.Name) != nil || len(sel.Tag) > maxName {
			continue
		}
		id, err := c.Lookup(ctx, sel.Name, versionOf(sel))
		if err == nil {
			h, err := c.Header(ctx, id)
			if errors.Is(err, sheep.ErrNoObject) {
				err = sheep.ErrNoVDI
			}
			return sel, h, err
		}
		if !errors.Is(err, sheep.ErrNoVDI) && !errors.Is(err, sheep.ErrNoTag) {
			return blockdev.Selection{}, nil, err
		}
	}
	return blockdev.Selection{}, nil, refuse(syscall.ENOENT, "there is no volume and no snapshot %q", volume)
}
