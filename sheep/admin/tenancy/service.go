package tenancy

import (
	"context"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
)

// A Config holds the options of a Service. Its zero value works.
type Config struct {
	// Archive is where backups go: a directory, or s3://BUCKET[/PREFIX]. Without it the calls on
	// backups fail with Unsupported.
	Archive    string
	ArchiveKey string // the file of the key that encrypts the backups; may be empty

	// Store is the registry. The default is that of the client, which audits each claim on a quota.
	Store registry.Store

	Node  Node        // nil means one that never dies, and whose changes end with their calls
	Audit func(Event) // receives each change and each refused one, perhaps concurrently; may be nil
}

// A Node is the member of the cluster in which a Service runs. The claims on quotas live as long as it does.
type Node interface {
	// Life returns the incarnation of the node.
	Life() sheep.Incarnation

	// Alive reports whether an incarnation is a member. It knows at least what the last read of the
	// registry knew.
	Alive(sheep.Incarnation) bool

	// Settle returns when the operations have ended that the cluster log has for a volume.
	Settle(ctx context.Context, name string) error
}

type immortal struct{}

func (immortal) Life() sheep.Incarnation              { return 0 }
func (immortal) Alive(sheep.Incarnation) bool         { return true }
func (immortal) Settle(context.Context, string) error { return nil }

// An Event says that a principal has asked for a change.
type Event struct {
	Principal
	From    string // as given to As
	Action  string
	Volume  string // its full name; empty for a change of the cluster
	Details []any  // keys and values
	Err     error
}

// A Service makes the scopes of a cluster. It is safe for concurrent use, and so are they.
type Service struct {
	client *admin.Client
	cfg    Config
	chores chores

	turns    sync.Map // by tenant, a channel of one place; see takeTurn
	archives sync.Map // by tenant, a semaphore; see withArchive
	trims    sync.Map // by tenant, an *atomic.Int64; see trimTrash
}

// New returns a service that works through client, which needs the cluster key. Quotas are exact only
// if the client enters through cfg.Node, and has admin.Config.AwaitGrowth.
func New(client *admin.Client, cfg Config) *Service {
	if cfg.Audit == nil {
		cfg.Audit = func(Event) {}
	}
	if cfg.Node == nil {
		cfg.Node = immortal{}
	}
	if cfg.Store == nil {
		cfg.Store = client.Registry()
	}
	s := &Service{client: client, cfg: cfg}
	s.chores.life, s.chores.end = context.WithCancel(context.Background())
	return s
}

// Close ends the work that calls have left behind, and waits for it.
func (s *Service) Close() {
	s.chores.mu.Lock()
	s.chores.end()
	s.chores.mu.Unlock()
	s.chores.all.Wait()
}

// chores are the work that outlasts its call.
type chores struct {
	life context.Context
	end  context.CancelFunc

	mu  sync.Mutex // orders start and end
	all sync.WaitGroup
}

func (c *chores) start(work func(context.Context)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life.Err() == nil {
		c.all.Go(func() { work(c.life) })
	}
}
