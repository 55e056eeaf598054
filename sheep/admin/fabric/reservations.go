package fabric

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/base/registry"
)

// ReservationKind is the kind of the records that hold a Record.
const ReservationKind = "nvme-reservation"

// ReservationKey returns the key of a volume's Record. A volume of an earlier release has no id,
// and its name has to do.
func ReservationKey(id sheep.DiskID, name string) string {
	if id == 0 {
		return fmt.Sprintf("name %x", sha256.Sum256([]byte(name))) // a name need not be UTF-8
	}
	return fmt.Sprintf("%016x", uint64(id))
}

// A Record has the reservations of one volume. The registry has the JSON names: never rename.
type Record struct {
	nvme.Reservations

	// Unfenced says that changes of a host that is now excluded may still be in flight. No host
	// learns of such a record.
	Unfenced bool `json:"unfenced,omitzero"`
}

// A Reservation describes the registrants of a volume.
type Reservation struct {
	Name        string       `json:"name"`
	Type        string       `json:"type"` // as nvme.Type prints it
	Generation  uint32       `json:"generation"`
	Registrants []Registrant `json:"registrants"`
}

// A Registrant describes a registered host.
type Registrant struct {
	NQN    string `json:"nqn"`
	Key    string `json:"key"` // hexadecimal
	Holder bool   `json:"holder"`
}

func (r Record) describe(name string) Reservation {
	d := Reservation{Name: name, Type: r.Type.String(), Generation: r.Generation, Registrants: []Registrant{}}
	for _, o := range r.Registrants {
		d.Registrants = append(d.Registrants, Registrant{o.Host, fmt.Sprintf("%x", o.Key), r.Holds(o.Host)})
	}
	return d
}

// Reservations are those of the volumes of a cluster.
type Reservations struct{ Client *admin.Client }

func (s Reservations) table() registry.Table[Record] {
	return registry.Table[Record]{Store: s.Client.Registry(), Kind: ReservationKind}
}

// A volume is a volume or a snapshot, with the key of its record.
type volume struct {
	name, key string
	head      bool
}

// volumes returns the volumes and snapshots, or those of a name, in the order of their names.
func (s Reservations) volumes(ctx context.Context, name string) (all []volume, _ error) {
	listed, err := s.Client.Remote().VDIs(ctx, remote.Query{Name: name})
	if err != nil {
		return nil, failed(err, "list the volumes")
	}
	for l := range listed {
		if l.Err != nil {
			return nil, failed(l.Err, "read VDI "+l.VDI.String())
		}
		all = append(all, volume{l.Header.Name, ReservationKey(l.Header.Disk(), l.Header.Name), !l.Header.Snapshot()})
	}
	slices.SortFunc(all, func(a, b volume) int { return strings.Compare(a.name, b.name) })
	return all, nil
}

// heads is volumes without the snapshots. It fails for a name that no volume has.
func (s Reservations) heads(ctx context.Context, name string) ([]volume, error) {
	all, err := s.volumes(ctx, name)
	if all = slices.DeleteFunc(all, func(v volume) bool { return !v.head }); err == nil && name != "" && len(all) == 0 {
		err = admin.Refuse(admin.NotFound, "There is no volume %s: see 'dog vdi list'", name)
	}
	return all, err
}

// List returns the volumes that have registrants. A name selects one volume.
func (s Reservations) List(ctx context.Context, name string) ([]Reservation, error) {
	heads, err := s.heads(ctx, name)
	if err != nil {
		return nil, err
	}
	records, err := s.table().All(ctx)
	list := []Reservation{}
	for _, v := range heads {
		if r := records[v.key]; len(r.Registrants) > 0 {
			list = append(list, r.describe(v.name))
		}
	}
	return list, failed(err, "read the reservations")
}

var errUnreserved = errors.New("the volume has no registrants")

// Clear removes the registrants and the reservation of a volume, and reports whether it had any.
// Every host may write afterwards, also one that its peers have fenced.
func (s Reservations) Clear(ctx context.Context, name string) (existed bool, _ error) {
	if err := admin.CheckName(name); err != nil {
		return false, err
	}
	heads, err := s.heads(ctx, name)
	if err != nil {
		return false, err
	}
	_, err = s.table().Update(ctx, heads[0].key, func(r *Record, _ bool) error {
		if len(r.Registrants) == 0 {
			return errUnreserved
		}
		*r = Record{Reservations: r.Cleared()}
		return nil
	})
	if err == errUnreserved {
		return false, nil
	}
	return err == nil, failed(err, "clear the reservations of "+name)
}

// Prune removes the records of the volumes that are deleted with all their snapshots, and returns
// their number. Such a volume returns from the trash without its reservations.
func (s Reservations) Prune(ctx context.Context) (removed int, _ error) {
	records, err := s.table().All(ctx) // first, or a new volume could pass for a deleted one
	if err != nil {
		return 0, failed(err, "read the reservations")
	}
	volumes, err := s.volumes(ctx, "")
	if err != nil {
		return 0, err
	}
	for _, v := range volumes {
		delete(records, v.key)
	}
	for key := range records {
		if _, err := s.table().Delete(ctx, key); err != nil {
			return removed, failed(err, "remove the reservations of a deleted volume")
		}
		removed++
	}
	return removed, nil
}
