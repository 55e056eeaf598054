package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"sheepdog/sheep/admin"
)

// maxTransfer is how much one request of the kernel reads or writes.
const maxTransfer = 1 << 20

// Mount mounts the tree on a directory and serves it from then on. The process
// must not touch the mount itself.
func (t *FS) Mount(dir string) error {
	if info, err := os.Stat(dir); err != nil {
		return fmt.Errorf("mount on %s: %w", dir, err)
	} else if !info.IsDir() {
		return fmt.Errorf("mount on %s: %w", dir, syscall.ENOTDIR)
	}
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("mount on %s: %w", dir, err) // clearer than what fusermount says
	}
	f.Close()
	none := time.Duration(0)
	server, err := mount(dir, t.root(), &fs.Options{
		MountOptions: fuse.MountOptions{
			FsName:             t.cfg.Source,
			Name:               "sheepfs",
			AllowOther:         t.cfg.AllowOther,
			Options:            t.kernelOptions(),
			DirectMountStrict:  os.Geteuid() == 0,
			DirectMountFlags:   t.mountFlags(),
			MaxWrite:           maxTransfer,
			MaxBackground:      64,
			DisableSplice:      true, // nothing here comes from a file
			DisableXAttrs:      true,
			DisableReadDirPlus: true, // to list names should not cost a request for each
			Debug:              t.cfg.Debug,
			Logger:             t.stdLog(slog.LevelDebug),
			ExtraCapabilities:  t.capabilities(),
		},
		EntryTimeout:    &none, // fixed children set their own
		AttrTimeout:     &none,
		NegativeTimeout: &none,
		NullPermissions: true,
		UID:             t.cfg.UID,
		GID:             t.cfg.GID,
		Logger:          t.stdLog(slog.LevelWarn),
	})
	if err != nil {
		return fmt.Errorf("mount on %s: %w", dir, err)
	}
	t.server, t.point = server, dir
	return nil
}

// capabilities returns what the tree asks of the kernel beyond go-fuse's defaults.
func (t *FS) capabilities() uint64 {
	const always = fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_ASYNC_DIO
	if t.cfg.PageCache {
		return always | fuse.CAP_WRITEBACK_CACHE
	}
	return always
}

// mount is serve with a better error. Without root, fusermount3 mounts, and prints
// its reason only to the standard error of this process.
func mount(dir string, root fs.InodeEmbedder, o *fs.Options) (*fuse.Server, error) {
	if os.Geteuid() == 0 {
		return serve(dir, root, o)
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	stderr := os.Stderr
	os.Stderr = w
	server, err := serve(dir, root, o)
	os.Stderr = stderr
	w.Close()
	if err != nil {
		if said, _ := io.ReadAll(io.LimitReader(r, 4<<10)); len(said) > 0 {
			err = errors.New(strings.TrimSpace(string(said)))
		}
	}
	return server, err
}

// Remount changes the flags of a mount as cfg says. Everything else stays as it is.
func Remount(dir string, cfg Config) error {
	t := FS{cfg: cfg}
	if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT|t.mountFlags(), ""); err != nil {
		return fmt.Errorf("remount %s: %w", dir, err)
	}
	return nil
}

// stdLog adapts the log for go-fuse.
func (t *FS) stdLog(level slog.Level) *log.Logger {
	return slog.NewLogLogger(t.log.Handler(), level)
}

// kernelOptions returns the options for the mount itself. The tree checks no permissions
// itself, so the kernel must do that for other users.
func (t *FS) kernelOptions() []string {
	options := slices.Clone(t.cfg.Options)
	if t.cfg.AllowOther {
		options = append(options, "default_permissions")
	}
	return options
}

// mountFlags returns the flags of a mount that root makes.
func (t *FS) mountFlags() uintptr {
	flags := uintptr(syscall.MS_NOSUID | syscall.MS_NODEV)
	if t.cfg.ReadOnly {
		flags |= syscall.MS_RDONLY
	}
	for _, o := range t.cfg.Options {
		switch o {
		case "dev":
			flags &^= syscall.MS_NODEV
		case "suid":
			flags &^= syscall.MS_NOSUID
		case "noexec":
			flags |= syscall.MS_NOEXEC
		case "sync":
			flags |= syscall.MS_SYNCHRONOUS
		}
	}
	return flags
}

// Wait returns when the tree is no longer mounted.
func (t *FS) Wait() { t.server.Wait() }

// unmountTimeout is how long processes that still use the tree have to finish.
const unmountTimeout = 5 * time.Second

// Unmount unmounts the tree. If the tree is busy, root detaches it and gives its users
// five seconds; any other user gets an error.
func (t *FS) Unmount() error {
	gone := make(chan struct{})
	go func() {
		t.server.Wait()
		close(gone)
	}()
	err := t.server.Unmount()
	if err == nil {
		<-gone
		return nil
	}
	if os.Geteuid() != 0 {
		return fmt.Errorf("unmount %s: %w", t.point, err)
	}
	if e := syscall.Unmount(t.point, syscall.MNT_DETACH); e != nil {
		return fmt.Errorf("unmount %s: %w", t.point, errors.Join(err, e))
	}
	t.log.Warn("unmounted while it was in use", "dir", t.point)
	select {
	case <-gone:
	case <-time.After(unmountTimeout):
		t.volumes.writeBack()
	}
	return nil
}

// space caches the figures that df shows.
type space struct {
	mu    sync.Mutex
	all   admin.Space // guarded by mu
	asked time.Time   // guarded by mu
}

// spaceAge is how long that cache is valid.
const spaceAge = 10 * time.Second

// Statfs reports the raw space of all nodes, which counts every copy.
func (d *dir) Statfs(ctx context.Context, out *fuse.StatfsOut) syscall.Errno {
	s := d.tree.space.of(ctx, d.tree)
	const block = 4096
	out.Bsize, out.Frsize, out.NameLen = block, block, maxName
	out.Blocks, out.Bfree, out.Bavail = s.Size/block, s.Free/block, s.Free/block
	return 0
}

// of returns the cached space, or asks the nodes. It never fails and has a short
// timeout, because df visits every mount of the machine.
func (s *space) of(ctx context.Context, t *FS) admin.Space {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.asked) < spaceAge {
		return s.all
	}
	s.asked = time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), spaceTimeout)
	defer cancel()
	c := t.cluster()
	defer c.Close()
	if all, err := c.Nodes().Space(ctx); err == nil {
		s.all = all.Space
	}
	return s.all
}

// spaceTimeout bounds what df waits for.
const spaceTimeout = 2 * time.Second
