package sheepfs

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/base/units"
)

// diskDir is the directory of a disk.
func (t *FS) diskDir(name string) *dir {
	path, ref := "vdi/"+name, admin.Ref{Name: name}
	return t.dir(path, []fixed{
		t.reader(path, "attachments", t.vdiAccess(name, admin.Attachments.List)),
		t.reader(path, "blocklist", t.vdiAccess(name, admin.Attachments.Blocklist)),
		t.cloneFile(path, ref),
		t.reader(path, "info", t.aboutVDI(ref, t.vdiInfo)),
		t.reader(path, "info.json", t.aboutVDI(ref, vdiJSON)),
		t.labelsFile(path, ref),
		t.reader(path, "lock", t.vdiLock(ref)),
		t.reader(path, "objects", t.vdiObjects(ref)),
		t.file(path, "rename", control{execute: func(ctx context.Context, line string) error { return t.rename(ctx, name, line) }}),
		t.file(path, "size", control{
			show: t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
				v, err := c.Volumes().Get(ctx, ref)
				return fmt.Sprintln(v.Size), err
			}),
			execute: func(ctx context.Context, line string) error { return t.resize(ctx, name, line) },
		}),
		{"snapshots", func() node { return t.snapshotsDir(name) }},
		t.reader(path, "usage", t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
			u, err := c.Volumes().Usage(ctx, name)
			return listing.Usage(u), err
		})),
	}, dirOps{})
}

// aboutVDI returns a show function that describes a VDI.
func (t *FS) aboutVDI(ref admin.Ref, show func(admin.Volume) (string, error)) func(context.Context) (content, error) {
	return t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
		v, err := c.Volumes().GetWithSpace(ctx, ref)
		if err != nil {
			return "", err
		}
		return show(v)
	})
}

// labelsFile has a line for each label. It takes a line KEY=VALUE or KEY-.
func (t *FS) labelsFile(path string, ref admin.Ref) fixed {
	return t.file(path, "labels", control{
		show: t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
			v, err := c.Volumes().Get(ctx, ref)
			var b strings.Builder
			for key, value := range v.Labels.All() {
				fmt.Fprintf(&b, "%s=%s\n", key, value)
			}
			return b.String(), err
		}),
		execute: func(ctx context.Context, line string) error {
			r := admin.LabelRequest{Ref: ref}
			if err := r.Parse(strings.Trim(line, " \t")); err != nil {
				return err
			}
			c := t.cluster()
			defer c.Close()
			_, err := c.Volumes().Label(ctx, r)
			return err
		},
	})
}

// cloneFile takes a line that describes a new volume with the content of source.
func (t *FS) cloneFile(path string, source admin.Ref) fixed {
	return t.file(path, "clone", control{execute: func(ctx context.Context, line string) error {
		r, err := parseNewVolume(line, 1, "NAME [SIZE [copies]]")
		if err != nil {
			return err
		}
		c := t.cluster()
		defer c.Close()
		defer t.catalog.changed()
		_, err = c.Volumes().Clone(ctx, admin.CloneRequest{
			Source: source, Name: r.Name, Size: r.Size, Redundancy: r.Redundancy, Labels: r.Labels, Exclusive: true,
		})
		return err
	}})
}

// rename gives a volume the name in line.
func (t *FS) rename(ctx context.Context, name, line string) error {
	args, err := words(line)
	if err != nil || len(args) != 1 {
		return cmp.Or(err, refuse(syscall.EINVAL, "a line is the new name, with a backslash before each blank"))
	}
	c := t.cluster()
	defer c.Close()
	defer t.catalog.changed()
	_, err = c.Volumes().Rename(ctx, name, args[0])
	return err
}

// resize makes a disk larger.
func (t *FS) resize(ctx context.Context, name, line string) error {
	size, err := units.Parse(strings.Trim(line, " \t"))
	if err != nil {
		return err
	}
	c := t.cluster()
	defer c.Close()
	_, err = c.Volumes().Resize(ctx, name, size)
	return err
}

// vdiInfo is for people.
func (t *FS) vdiInfo(v admin.Volume) (string, error) {
	var b strings.Builder
	fmt.Fprintf(&b, "Name: %s\n", sheep.Printable(v.Name))
	if v.Kind == admin.KindSnapshot {
		fmt.Fprintf(&b, "Tag: %s\nSnapshot id: %d\nTaken: %s\n", sheep.Printable(v.Tag), v.SnapshotID, v.Taken.In(t.cfg.Zone).Format(time.DateTime))
	}
	fmt.Fprintf(&b, "Kind: %s\nSize: %s (%d bytes)\nUsed: %s\nShared: %s\n", v.Kind, units.Human(v.Size), v.Size, units.Human(v.Used), units.Human(v.Shared))
	fmt.Fprintf(&b, "Created: %s\nVDI id: %v\nParent VDI id: %v\n", v.Created.In(t.cfg.Zone).Format(time.DateTime), v.ID, v.Parent)
	fmt.Fprintf(&b, "Copies: %s\nObject size: %s\nHyper volume: %t\n", v.Redundancy, units.Human(1<<v.BlockShift), v.Hyper)
	return b.String(), nil
}

// vdiJSON is for programs: the same as dog vdi list --json has for the VDI.
func vdiJSON(v admin.Volume) (string, error) {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	err := e.Encode(v)
	return b.String(), err
}

// vdiAccess returns a show function for what dog vdi attachments, or dog vdi blocklist list, prints for
// the disk.
func (t *FS) vdiAccess(name string, view func(admin.Attachments, context.Context, string) ([]admin.Access, error)) func(context.Context) (content, error) {
	return t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
		list, err := view(c.Attachments(), ctx, name)
		if err != nil {
			return "", err
		}
		return listing.Accesses + listing.Access(list[0], t.cfg.Zone), nil
	})
}

// vdiLock returns a show function that says who has the disk locked.
func (t *FS) vdiLock(ref admin.Ref) func(context.Context) (content, error) {
	return t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
		locks, err := c.Attachments().Locks(ctx, admin.LocksRequest{Only: ref})
		switch {
		case len(locks) == 0 || len(locks[0].Owners) == 0:
			return "unlocked\n", err
		case locks[0].Shared:
			return "shared " + strings.Join(locks[0].Owners, " ") + "\n", nil
		}
		return "locked " + locks[0].Owners[0] + "\n", nil
	})
}

// snapshotsDir is the snapshots of a disk, each in a directory.
func (t *FS) snapshotsDir(name string) *dir {
	return t.dir("vdi/"+name+"/snapshots", nil, dirOps{
		find: func(ctx context.Context, label string) (*dir, error) {
			ref, err := snapshotRef(name, label)
			if err != nil {
				return nil, err
			}
			c := t.cluster()
			defer c.Close()
			if _, err := c.Volumes().Lookup(ctx, ref); err != nil {
				return nil, err
			}
			return t.snapshotDir(ref, label), nil
		},
		list: func(ctx context.Context) ([]string, error) {
			family, err := t.catalog.family(ctx, name)
			var labels []string
			for _, l := range family {
				if l.snapshot {
					labels = append(labels, l.label(family))
				}
			}
			return labels, err
		},
		mkdir: func(ctx context.Context, tag string) error { return t.snapshot(ctx, name, tag) },
		rmdir: func(ctx context.Context, label string) error { return t.deleteSnapshot(ctx, name, label) },
	})
}

// snapshotDir is the directory of one snapshot.
func (t *FS) snapshotDir(ref admin.Ref, label string) *dir {
	path := "vdi/" + ref.Name + "/snapshots/" + label
	return t.dir(path, []fixed{
		t.cloneFile(path, ref),
		t.reader(path, "info", t.aboutVDI(ref, t.vdiInfo)),
		t.reader(path, "info.json", t.aboutVDI(ref, vdiJSON)),
		t.labelsFile(path, ref),
		t.reader(path, "objects", t.vdiObjects(ref)),
	}, dirOps{})
}

// snapshot takes a snapshot.
func (t *FS) snapshot(ctx context.Context, name, tag string) error {
	c := t.cluster()
	defer c.Close()
	defer t.catalog.changed()
	_, err := c.Volumes().Snapshot(ctx, admin.SnapshotRequest{Name: name, Tag: tag, Exclusive: true})
	return err
}

// deleteSnapshot deletes a snapshot. A deletion takes a lock, so it cannot use the shared connection.
func (t *FS) deleteSnapshot(ctx context.Context, name, label string) error {
	ref, err := snapshotRef(name, label)
	if err != nil {
		return err
	}
	c := t.clusterAt(t.admin.Server())
	defer c.Close()
	defer t.catalog.changed()
	_, err = c.Volumes().Delete(ctx, admin.DeleteRequest{Ref: ref, MustExist: true})
	return err
}
