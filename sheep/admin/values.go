package admin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// MaxName bounds names, tags and the keys of attributes, in bytes.
const MaxName = 255

// A Ref names a volume, or with SnapshotID or Tag one of its snapshots.
type Ref struct {
	Name       string `json:"name"`
	SnapshotID uint32 `json:"snapshot_id"`
	Tag        string `json:"tag"`
}

// IsSnapshot reports whether r names a snapshot.
func (r Ref) IsSnapshot() bool { return !r.version().Working() }

func (r Ref) version() remote.Version { return remote.Version{ID: r.SnapshotID, Tag: r.Tag} }

// check refuses what the wire would truncate, and so turn into the name of another volume.
func (r Ref) check() error {
	if r.Name == "" {
		return Refuse(Invalid, "The VDI name must not be empty")
	}
	return cmp.Or(checkLabel("VDI name", r.Name), checkLabel("snapshot tag", r.Tag))
}

func checkLabel(what, text string) error {
	switch {
	case len(text) > MaxName:
		return Refuse(Invalid, "The %s is longer than %d bytes", what, MaxName)
	case strings.Contains(text, "\x00"):
		return Refuse(Invalid, "The %s has a byte 0", what)
	}
	return nil
}

// CheckName returns an error unless a volume can have the name.
func CheckName(name string) error { return Ref{Name: name}.check() }

// IsSnapshotID reports whether dog and QEMU take text for the id of a snapshot. Such a text
// cannot be a tag.
func IsSnapshotID(text string) bool {
	_, err := strconv.ParseInt(strings.TrimLeft(text, " \t\n\v\f\r"), 10, 64)
	return !errors.Is(err, strconv.ErrSyntax)
}

// An ID is the number of a VDI. A volume gets a new one with each snapshot, which keeps the old.
// Its text is hexadecimal.
type ID sheep.VDIID

func (id ID) String() string { return sheep.VDIID(id).String() }

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 16, 32)
	*id = ID(n)
	return err
}

// An ObjectID names an object. Its text is hexadecimal.
type ObjectID sheep.ObjectID

func (id ObjectID) String() string { return sheep.ObjectID(id).String() }

// MarshalText implements encoding.TextMarshaler.
func (id ObjectID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ObjectID) UnmarshalText(text []byte) error {
	n, err := sheep.ParseObjectID(string(text))
	*id = ObjectID(n)
	return err
}

func objectIDs(ids []sheep.ObjectID) []ObjectID {
	list := make([]ObjectID, len(ids))
	for i, id := range ids {
		list[i] = ObjectID(id)
	}
	return list
}

// A Duration is a time.Duration that is seconds in JSON.
type Duration time.Duration

// Forever is the Duration without an end. It is -1 in JSON.
const Forever = Duration(proto.Forever)

func (d Duration) String() string { return time.Duration(d).String() }

// Short rounds d to seconds and formats it like 1d12h or 10m.
func (d Duration) Short() string {
	if d == Forever {
		return "ever"
	}
	rest := time.Duration(d).Round(time.Second)
	var b strings.Builder
	if days := rest / (24 * time.Hour); days > 0 {
		fmt.Fprintf(&b, "%dd", days)
		rest %= 24 * time.Hour
	}
	if rest == 0 {
		if b.Len() == 0 {
			return "0s"
		}
		return b.String()
	}
	text := rest.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return b.String() + text
}

// MarshalJSON implements json.Marshaler.
func (d Duration) MarshalJSON() ([]byte, error) {
	if d == Forever {
		return []byte("-1"), nil
	}
	return json.Marshal(time.Duration(d).Seconds())
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *Duration) UnmarshalJSON(text []byte) error {
	var seconds float64
	err := json.Unmarshal(text, &seconds)
	if *d = Forever; seconds >= 0 && seconds < proto.Forever.Seconds() {
		*d = Duration(math.Round(seconds * float64(time.Second)))
	}
	return err
}

// Stamp returns t as all results have it: in UTC, and in whole seconds.
func Stamp(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// unixStamp is stamp for seconds since 1970. It returns the zero time for 0.
func unixStamp(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return Stamp(time.Unix(seconds, 0))
}

func wireStamp(t uint64) time.Time { return Stamp(proto.TimeFromWire(t)) }

// A Progress learns how much of a long call is done, in bytes unless the call says otherwise.
// Its calls do not overlap. It may be nil.
type Progress func(done, total uint64)

// A meter sums up the work for a Progress.
type meter struct {
	report      Progress
	done, total uint64
}

func (p Progress) meter(total uint64) *meter { return &meter{report: p, total: total} }

func (m *meter) add(n uint64) { m.set(m.done + n) }

func (m *meter) set(n uint64) {
	if m.done = min(n, m.total); m.report != nil {
		m.report(m.done, m.total)
	}
}
