// Package mirror keeps a copy of a group of volumes in another cluster.
//
// Each of the two clusters has a Mirror in its registry, with the same id. The primary takes a
// point: snapshots of all volumes at one instant. A round sends the blocks in which that differs from
// a point that both sites have. The secondary writes them into staging volumes, which no client
// can write (sheep.Internal). Then it gives its read-only volumes the new content in one step. So these
// always are one whole point.
//
// Points have random ids, and no clock orders anything. The secondary accepts a round only if it
// starts from its own latest point, and if its volumes still equal that point. Anything else is a
// divergence, which only a person's Resync resolves.
//
// Every request may be lost, repeated or late, and any node may die between two steps. So a step
// first records its intent with a compare-and-swap, and names the VDI numbers that it may change.
// Once the mirror has moved on, these are snapshots, and a late step fails. tests/model/mirror.pml
// checks the switch of the roles.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
)

// Kind is the kind of the records of mirrors in the registry.
const Kind = "mirror"

// A Role says what a site does with a mirror. The registry has the words: never rename.
type Role string

// The roles.
const (
	Primary   Role = "primary"   // clients write the volumes, and the site sends the changes
	Secondary Role = "secondary" // the volumes are read-only
	Removed   Role = "removed"   // a removal has yet to clean up
)

// A Mirror is the record of one site.
type Mirror struct {
	Name    string   `json:"name"`
	ID      string   `json:"id"`
	Peer    string   `json:"peer"` // the id of the other site
	Role    Role     `json:"role"`
	Volumes []volume `json:"volumes"` // in the same order at both sites
	Pace

	Points   []point   `json:"points,omitempty"` // the oldest first; the other site has one of them
	AsOf     time.Time `json:"as_of,omitzero"`   // the secondary has all that was written until then
	Diverged bool      `json:"diverged,omitempty"`

	// Of a primary.
	Acked string `json:"acked,omitempty"` // the point that the secondary is known to have
	Sent  uint64 `json:"sent,omitempty"`  // bytes on the link, in the attempt that has ended the last round

	// Of a secondary.
	Term    uint64        `json:"term,omitempty"`    // grows when the other site may have become the primary
	Discard bool          `json:"discard,omitempty"` // a person has given this site's content up
	Round   *round        `json:"round,omitempty"`
	Pending *publication  `json:"pending,omitempty"`
	Clean   []sheep.VDIID `json:"clean,omitempty"` // staging volumes that no round has written since the latest point
}

// A Pace says how often and how fast a mirror sends.
type Pace struct {
	Every admin.Duration `json:"every_seconds"`
	Rate  uint64         `json:"rate,omitempty"` // bytes per second on the link; 0 is unlimited
}

// A volume is a member of a mirror.
type volume struct {
	Name string       `json:"name"`
	Disk sheep.DiskID `json:"id,omitempty"`
	Made bool         `json:"made,omitempty"` // false until a secondary has created it
}

// A point is one state of all volumes, as snapshots with one tag.
type point struct {
	ID   string    `json:"id"`   // the same at both sites
	Time time.Time `json:"time"` // by the clock of the site that has taken it

	Tag     string `json:"tag"`
	Staged  bool   `json:"staged,omitempty"`  // the snapshots are those of the staging volumes
	Instant uint64 `json:"instant,omitempty"` // their SnapTime; 0 until they are known to exist
}

// A round is a point that is arriving.
type round struct {
	Point  point         `json:"point"`
	Base   string        `json:"base,omitempty"`
	Heads  []sheep.VDIID `json:"heads"` // of the staging volumes
	Cursor cursor        `json:"cursor"`
}

// A cursor is a position in a round. All changes before it are durable at the secondary.
type cursor struct {
	Volume int    `json:"volume"`
	Offset uint64 `json:"offset"`
}

func (c cursor) before(other cursor) bool {
	return c.Volume < other.Volume || c.Volume == other.Volume && c.Offset < other.Offset
}

// A publication is the intent to give the volumes the content of the latest point.
type publication struct {
	Heads []sheep.VDIID `json:"heads"`          // of the volumes before
	Tag   string        `json:"tag"`            // of the snapshots that these become
	Keep  bool          `json:"keep,omitempty"` // the snapshots stay, for a person
}

// last returns the latest point, or the zero point.
func (m Mirror) last() point {
	if len(m.Points) == 0 {
		return point{}
	}
	return m.Points[len(m.Points)-1]
}

// index returns the position of a point, or -1.
func (m Mirror) index(id string) int {
	return slices.IndexFunc(m.Points, func(p point) bool { return p.ID == id })
}

func newID() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// validID reports whether newID may have returned id. Ids become parts of tags and labels.
func validID(id string) bool { return len(id) == 16 && strings.Trim(id, "0123456789abcdef") == "" }

// prefix begins the tags of the mirror's snapshots, and the names of its staging volumes.
func (m Mirror) prefix() string { return "mirror." + m.ID + "." }

func (m Mirror) newTag() string { return m.prefix() + newID() }

// staging returns the names of the staging volumes.
func (m Mirror) staging() (names []string) {
	for i := range m.Volumes {
		names = append(names, fmt.Sprint(m.prefix(), i))
	}
	return names
}

// A Config holds the options of Calls. Its zero value works.
type Config struct {
	Store     registry.Store    // nil means the registry as the client reaches it
	Transport http.RoundTripper // replaces the network to other sites
}

// Calls administers the mirrors and the sites of a cluster. It follows the rules of package admin.
type Calls struct {
	client    *admin.Client
	transport http.RoundTripper
	mirrors   registry.Table[Mirror]
	sites     registry.Table[site]
}

// New returns the calls on the mirrors of c's cluster.
func New(c *admin.Client, cfg Config) Calls {
	if cfg.Store == nil {
		cfg.Store = c.Registry()
	}
	return Calls{c, cfg.Transport, registry.Table[Mirror]{Store: cfg.Store, Kind: Kind}, registry.Table[site]{Store: cfg.Store, Kind: siteKind}}
}

func (c Calls) get(ctx context.Context, name string) (Mirror, error) {
	m, exists, err := c.mirrors.Get(ctx, name)
	if err == nil && !exists {
		err = admin.Refuse(admin.NotFound, "No mirror has the name %s: see 'dog mirror status'", name)
	}
	return m, err
}

// errOvertaken says that another call has changed what a step relies on.
var errOvertaken = errors.New("the mirror has changed meanwhile: try again")

// update changes the record of m, if that is still the same mirror in the same role. The function
// change reports whether its other conditions hold. After a success m is the new record.
func (c Calls) update(ctx context.Context, m *Mirror, change func(*Mirror) bool) error {
	changed, err := c.mirrors.Update(ctx, m.Name, func(stored *Mirror, _ bool) error {
		if stored.ID != m.ID || stored.Role != m.Role || !change(stored) {
			return fmt.Errorf("%s: %w", m.Name, errOvertaken)
		}
		return nil
	})
	if err == nil {
		*m = changed
	}
	return err
}

// advise adds the next step to an error.
func advise(err error, format string, args ...any) error {
	return &admin.Error{Code: admin.CodeOf(err), Message: err.Error(), Notes: []string{fmt.Sprintf(format, args...)}, Err: err}
}
