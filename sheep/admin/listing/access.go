package listing

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
)

// The states of a Holder that is a whole machine. A client has a sheep.AttachmentState.
const (
	Allowed = "allowed"
	Blocked = "blocked"
)

// Accesses is the header of the table of attachments, and of the blocklist.
const Accesses = "Name             Access     Holder                            State      Since                Node\n"

// An Access is the part of the table Accesses for one disk. Its JSON form is fixed.
type Access struct {
	Name    string   `json:"name"`
	Shared  bool     `json:"shared"`
	Holders []Holder `json:"holders"` // the clients, then the machines
}

// A Holder is a client of a disk, or a machine. Its JSON form is fixed.
type Holder struct {
	Holder  string     `json:"holder"`        // the word that dog vdi detach takes
	Kind    string     `json:"kind,omitzero"` // of a client
	Machine netip.Addr `json:"machine"`
	State   string     `json:"state"`
	Since   time.Time  `json:"since"`         // RFC 3339
	Node    string     `json:"node,omitzero"` // host:port of a client's gateway
}

// Attachments returns the clients that have a disk, and the machines that are allowed.
func Attachments(name string, a sheep.DiskAccess) Access { return newAccess(name, a, false) }

// Blocklist returns the clients and the machines that are on the blocklist of a disk.
func Blocklist(name string, a sheep.DiskAccess) Access { return newAccess(name, a, true) }

func newAccess(name string, a sheep.DiskAccess, blocked bool) Access {
	access := Access{Name: name, Shared: a.Shared, Holders: []Holder{}}
	for _, c := range a.Attachments {
		if c.State.Blocked() == blocked {
			access.Holders = append(access.Holders, ClientHolder(c))
		}
	}
	state := Allowed
	if blocked {
		state = Blocked
	}
	for _, m := range a.Machines {
		if m.Allowed != blocked {
			access.Holders = append(access.Holders, Holder{Holder: m.Machine.String(), Machine: m.Machine, State: state, Since: wholeSeconds(m.Since)})
		}
	}
	return access
}

// ClientHolder returns the Holder that is the client of an attachment.
func ClientHolder(a sheep.Attachment) Holder {
	return Holder{
		Holder: a.Client.String(), Kind: a.Client.Kind, Machine: a.Client.Machine,
		State: string(a.State), Since: wholeSeconds(a.Since), Node: sheep.FormatAddr(a.Gateway),
	}
}

// Is reports whether word names the holder, or its machine.
func (h Holder) Is(word string) bool { return h.Holder == word || h.Machine.String() == word }

func wholeSeconds(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// Words returns the words of the holders, in alphabetical order.
func (a Access) Words() []string {
	var words []string
	for _, h := range a.Holders {
		words = append(words, h.Holder)
	}
	slices.Sort(words)
	return slices.Compact(words)
}

// Mode returns "shared" or "exclusive".
func (a Access) Mode() string {
	if a.Shared {
		return "shared"
	}
	return "exclusive"
}

// Lines returns a line of the table Accesses for each holder. A disk without holders has
// one line with dashes.
func (a Access) Lines(zone *time.Location) string {
	const layout = "%-16s %-10s %-33s %-10s %-20s %s\n"
	name := sheep.Printable(a.Name)
	if len(a.Holders) == 0 {
		return fmt.Sprintf(layout, name, a.Mode(), "-", "-", "-", "-")
	}
	var b strings.Builder
	for _, h := range a.Holders {
		fmt.Fprintf(&b, layout, name, a.Mode(), sheep.Printable(h.Holder), h.State, h.Since.In(zone).Format(time.DateTime), cmp.Or(h.Node, "-"))
	}
	return b.String()
}
