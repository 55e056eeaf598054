package farm

import (
	"context"
	"encoding/hex"
	"errors"
	"io/fs"
	"path"
	"slices"
	"syscall"
)

// Prune removes the save with this tag or decimal index, and all blobs that no other save
// needs. It changes nothing if it cannot tell what the others need. The log changes
// first, so a crash leaves only blobs for the next Prune.
func (d *Dir) Prune(ctx context.Context, key string) error {
	if err := d.lock(syscall.LOCK_EX); err != nil {
		return err
	}
	i, err := d.find(key)
	if err != nil {
		return err
	}
	rest := d.log
	rest.saves = slices.Delete(d.Saves(), i, i+1)
	needed, err := d.reachable(ctx, rest.saves)
	if err != nil {
		return err
	}
	if err := d.commit(rest); err != nil {
		return err
	}
	return eachBlobDir(func(dir string) error { return errors.Join(d.sweep(dir, needed), context.Cause(ctx)) })
}

// reachable returns the blobs of the saves.
func (d *Dir) reachable(ctx context.Context, saves []Save) (map[digest]bool, error) {
	blobs := make(map[digest]bool)
	lists := make(map[digest]entry)
	for _, s := range saves {
		t, err := d.trunkOf(s)
		if err != nil {
			return nil, err
		}
		blobs[s.trunk] = true
		for _, e := range t {
			lists[e.list] = e
		}
	}
	for _, e := range lists {
		list, err := d.slicesOf(e)
		if err := errors.Join(err, context.Cause(ctx)); err != nil {
			return nil, err
		}
		for _, g := range append(list, e.list) {
			blobs[g] = true
		}
	}
	return blobs, nil
}

// sweep removes unneeded blobs and temporary files from one subdirectory.
func (d *Dir) sweep(dir string, needed map[digest]bool) error {
	files, err := fs.ReadDir(d.root.FS(), dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a copy of the directory may lack the empty ones
		return err
	}
	for _, f := range files {
		if g, err := hex.DecodeString(path.Base(dir) + f.Name()); err == nil && needed[digest(g)] {
			continue
		}
		if err := d.root.Remove(path.Join(dir, f.Name())); err != nil {
			return err
		}
	}
	return nil
}
