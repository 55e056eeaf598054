package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
)

// A Config holds the options of a mount. Only Server is required.
type Config struct {
	Server string // host:port of a sheep

	// Keys are proved to each sheep; nil proves none. The tree reloads them for each
	// connection, so it follows a rotation.
	Keys *auth.Keyring

	// Wait is how long New waits for the sheep. 0 means that New tries once.
	Wait time.Duration

	// Timeout bounds every operation, and so how long a process can hang when
	// the cluster does not answer. 0 means a minute.
	Timeout time.Duration

	PageCache   bool // let the kernel keep the contents of volumes in memory
	ObjectCache bool // volumes use the object cache of the sheep, if that has one

	AllowOther bool   // let other users than the one who mounts use the tree
	Mode       uint32 // permissions that files may have at most; 0 means 0700
	UID, GID   uint32 // who the files belong to

	ReadOnly bool     // mount it so
	Options  []string // more options for the kernel: dev, suid, noexec, …
	Source   string   // what the table of mounts shows; Server if empty

	Zone  *time.Location // of times; the machine's if nil
	Log   *slog.Logger   // nowhere if nil
	Debug bool           // log every request of the kernel
}

func (c Config) withDefaults() Config {
	if c.Timeout <= 0 {
		c.Timeout = time.Minute
	}
	if c.Mode == 0 {
		c.Mode = 0o700
	}
	if c.Source == "" {
		c.Source = c.Server
	}
	if c.Zone == nil {
		c.Zone = time.Local
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// An FS is the tree of one cluster.
type FS struct {
	cfg       Config
	log       *slog.Logger
	admin     *failover.Client // for everything but the contents of volumes
	dialSheep func(context.Context, string) (*rpc.Conn, error)
	catalog   *catalog
	reasons   reasons
	started   time.Time
	volumes   *volumesDir // the directory of volumes; set by New

	ctx   context.Context // ends with the FS
	stop  context.CancelCauseFunc
	slots chan struct{} // has room for contents that are being made
	wg    sync.WaitGroup

	server *fuse.Server // set by Mount
	point  string       // where it is mounted

	settings settings
	space    space
	shown    shown
}

// errStopped is why work ends with the FS.
var errStopped = errors.New("the file system is being unmounted")

// maxComputations is how many contents are made at the same time.
const maxComputations = 8

// New returns the tree of the cluster that the sheep at cfg.Server belongs to.
// It fails if there is no sheep.
func New(ctx context.Context, cfg Config) (*FS, error) {
	cfg = cfg.withDefaults()
	t := &FS{cfg: cfg, log: cfg.Log, slots: make(chan struct{}, maxComputations), started: time.Now()}
	t.ctx, t.stop = context.WithCancelCause(context.Background())
	t.settings.pageCache.Store(cfg.PageCache)
	t.settings.objectCache.Store(cfg.ObjectCache)
	t.catalog, t.dialSheep = newCatalog(t), cfg.dial
	admin, err := connect(ctx, cfg)
	if err != nil {
		t.stop(errStopped)
		return nil, err
	}
	t.admin = admin
	t.volumes = t.newVolumes()
	return t, nil
}

// Close flushes the volumes, releases their locks and disconnects. The FS must not be
// mounted. An error means that writes may be lost.
func (t *FS) Close() error {
	t.stop(errStopped)
	t.wg.Wait()
	return errors.Join(t.volumes.ended, t.admin.Close())
}

// reading returns the context for a read of a process. It ends interruptGrace after an
// interrupt. So a user can abort a slow read, while a routine signal does not fail a
// quick one.
func (t *FS) reading(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), t.cfg.Timeout, errTimeout)
	watch := time.AfterFunc(interruptCheck, func() { // watching a context of go-fuse costs a goroutine
		select {
		case <-ctx.Done():
			time.AfterFunc(interruptGrace, cancel)
		case <-detached.Done():
		}
	})
	return detached, func() { watch.Stop(); cancel() }
}

// changing returns the context for a change by a process. An interrupt does not end it,
// because that could not undo the change.
func (t *FS) changing(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(context.WithoutCancel(ctx), t.cfg.Timeout, errTimeout)
}

// interruptGrace is how long an operation goes on after an interrupt.
const interruptGrace = 2 * time.Second

// interruptCheck is how long a read runs before it looks for an interrupt.
const interruptCheck = 100 * time.Millisecond

var errTimeout = fmt.Errorf("%w: the cluster did not answer in time", sheep.ErrNetwork)

// fetch runs fn when one of the slots is free, or with an expired context.
func (t *FS) fetch(fn func(context.Context)) {
	ctx, cancel := context.WithTimeoutCause(t.ctx, t.cfg.Timeout, errTimeout)
	defer cancel()
	select {
	case t.slots <- struct{}{}:
		defer func() { <-t.slots }()
	case <-ctx.Done():
	}
	fn(ctx)
}

// fill sets what all files and directories have in common.
func (t *FS) fill(a *fuse.Attr, mode uint32) {
	a.Mode = mode & (syscall.S_IFMT | t.cfg.Mode)
	a.Uid, a.Gid = t.cfg.UID, t.cfg.GID
	a.SetTimes(&t.started, &t.started, &t.started)
	a.Nlink = 1
	if mode&syscall.S_IFMT == syscall.S_IFDIR {
		a.Nlink = 2
	}
}
