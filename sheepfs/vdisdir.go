package sheepfs

import (
	"context"
	"errors"
	"strings"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/base/units"
)

// vdisDir is the disks: all in a table, and each in a directory.
func (t *FS) vdisDir() *dir {
	return t.dir("vdi", []fixed{
		t.reader("vdi", "list", t.asking(t.vdiList)),
		t.file("vdi", "create", control{execute: t.createVDI}),
		t.file("vdi", "mount", control{execute: t.mountVolume}),
		t.file("vdi", "unmount", control{execute: t.unmountVolume}),
	}, dirOps{find: t.findDisk, list: t.catalog.disks, mkdir: t.mkdirDisk, rmdir: t.rmdirDisk})
}

// vdiList is what dog vdi list prints. VDIs whose inodes cannot be read are left
// out.
func (t *FS) vdiList(ctx context.Context, c *admin.Client) (string, error) {
	list, err := c.Volumes().List(ctx, admin.ListRequest{Space: true})
	var b strings.Builder
	b.WriteString(listing.Volumes)
	for _, v := range list.Volumes {
		b.WriteString(listing.Volume(v, t.cfg.Zone))
	}
	return b.String(), err
}

// parseNewVolume parses NAME [SIZE [copies]] [KEY=VALUE...]. It needs so many words before the labels.
func parseNewVolume(line string, needs int, form string) (r admin.CreateRequest, err error) {
	args, err := words(line)
	if err != nil {
		return r, err
	}
	n := len(args)
	for n > 1 && strings.Contains(args[n-1], "=") {
		n--
	}
	if n < needs || n > 3 {
		return r, refuse(syscall.EINVAL, "a line is %s [KEY=VALUE...], with a backslash before each blank of a name", form)
	}
	r = admin.CreateRequest{Name: args[0], Exclusive: true}
	r.Labels, err = sheep.ParseLabels(strings.Join(args[n:], ","))
	if err == nil && n > 1 {
		r.Size, err = units.Parse(args[1])
	}
	if err == nil && n > 2 {
		r.Redundancy, err = sheep.ParsePolicy(args[2])
	}
	return r, err
}

// createVDI makes an empty volume.
func (t *FS) createVDI(ctx context.Context, line string) error {
	r, err := parseNewVolume(line, 2, "NAME SIZE [copies]")
	if err != nil {
		return err
	}
	c := t.cluster()
	defer c.Close()
	defer t.catalog.changed()
	_, err = c.Volumes().Create(ctx, r)
	return err
}

// mkdirDisk refuses: a disk needs a size.
func (t *FS) mkdirDisk(_ context.Context, name string) error {
	err := refuse(syscall.EPERM, "mkdir makes no volumes: echo NAME SIZE > vdi/create does")
	t.reasons.set("vdi/create", err)
	return err
}

// rmdirDisk refuses: a slip of the hand should not cost a disk.
func (t *FS) rmdirDisk(context.Context, string) error {
	return refuse(syscall.EPERM, "rmdir deletes snapshots only: dog vdi delete NAME deletes a volume")
}

// findDisk returns the directory of a disk. That costs at most one request, if
// the disk is there.
func (t *FS) findDisk(ctx context.Context, name string) (*dir, error) {
	if !fileName(name) {
		return nil, sheep.ErrNoVDI
	}
	if t.catalog.seen(name) {
		return t.diskDir(name), nil
	}
	c := t.cluster()
	defer c.Close()
	_, err := c.Volumes().Lookup(ctx, admin.Ref{Name: name})
	if errors.Is(err, sheep.ErrNoVDI) { // perhaps there are snapshots
		ok, e := t.catalog.exists(ctx, name)
		if ok || e != nil {
			err = e
		}
	}
	if err != nil {
		return nil, err
	}
	return t.diskDir(name), nil
}
