package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// An object has the policy of the VDI that wrote it. So a conversion takes a snapshot whose
// successor has the new policy, has the successor copy the objects that it shares, and deletes
// the snapshot. The volume is whole after every step, and its map records the progress.

// conversionTag begins the tags of the snapshots that a conversion takes and deletes.
const conversionTag = "alter-copy."

// A Conversion changes the redundancy or the class of a volume, which may be in use. A new Conversion
// continues where an interrupted one has stopped.
type Conversion struct {
	s       *session
	name    string
	tag     string                                  // begins the tags of its snapshots
	aim     func(current sheep.Policy) sheep.Policy // returns target
	inPlace bool                                    // the daemons are C's

	// inspect sets these.
	target  sheep.Policy // set once
	head    *proto.InodeHeader
	current sheep.Policy // of head
	old     sheep.Policy // of head, or else of an object, that differs from target; or target
	pending []uint32     // indexes of the objects that have another policy than target
}

// PrepareConversion refuses a conversion that cannot work. It changes nothing.
func (s Volumes) PrepareConversion(ctx context.Context, name string, to sheep.Policy) (*Conversion, error) {
	if err := cmp.Or(CheckName(name), checkLayout(to, 0)); err != nil {
		return nil, err
	}
	if to.Width() == 0 {
		return nil, Refuse(Invalid, "Please specify the redundancy")
	}
	c := &Conversion{s: s.session, name: name, tag: conversionTag, aim: func(p sheep.Policy) sheep.Policy { return to.On(p.Class) }}
	if err := c.inspect(ctx); err != nil {
		return nil, also(err, "Reading %s's vdi object failure.", name)
	}
	m, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	ours, err := s.rc.Ours(ctx)
	c.inPlace = !ours
	switch have := zones(m.Nodes); {
	case err != nil:
		return nil, requestFailed(err)
	case c.inPlace:
		return c, c.checkInPlace()
	case c.Needed() && to.Erasure() && have < to.Width():
		return nil, Refuse(Failed, "The code %v needs %d zones, and there are %d.", to, to.Width(), have)
	}
	return c, nil
}

// PrepareMove prepares the conversion that moves the data of a volume to the drives of a class. No
// class means all drives. Without force it refuses a class that seems to lack the room, because the
// volume's clients would write there too. It changes nothing.
func (s Volumes) PrepareMove(ctx context.Context, name string, to sheep.Class, force bool) (*Conversion, error) {
	if err := cmp.Or(CheckName(name), checkClass(to)); err != nil {
		return nil, err
	}
	c := &Conversion{s: s.session, name: name, tag: conversionTag, aim: func(p sheep.Policy) sheep.Policy { return p.On(to) }}
	if err := c.inspect(ctx); err != nil || force || to == "" {
		return c, err
	}
	room, known := s.roomOn(ctx, c.target)
	if need := uint64(len(c.pending)) << c.head.BlockShift; known && need > room {
		return nil, Refuse(NoSpace, "%s has up to %s to move, and the class %v has room for %s (-f moves it anyway)", name, units.Human(need), to, units.Human(room))
	}
	return c, nil
}

// checkInPlace serves C's daemons. They change only the number of whole copies, and only of a VDI
// that shares nothing. Scripts compare the texts of the refusals.
func (c *Conversion) checkInPlace() error {
	switch {
	case c.target.Erasure():
		return codedTarget()
	case c.current.Erasure():
		return Refuse(Unsupported, "%s's copy policy is erasure code, changing it is not supported yet.", c.name)
	case c.Needed() && c.head.Parent != 0:
		return Refuse(Unsupported, "Only standalone vdi supports changing redundancy level.").and("Please clone %s with -n (--no-share) option first.", c.name)
	}
	return nil
}

func codedTarget() error {
	return Refuse(Invalid, "Changing redundancy level of erasure coded vdi is not supported yet.")
}

// Needed reports whether Run has anything to convert.
func (c *Conversion) Needed() bool { return c.old != c.target }

// A Converted is the result of a Conversion.
type Converted struct {
	From      string      `json:"from"` // equals To if the redundancy has not changed
	To        string      `json:"to"`
	FromClass sheep.Class `json:"from_class,omitempty"`
	ToClass   sheep.Class `json:"to_class,omitempty"`
	Freed     bool        `json:"freed"` // the old objects are deleted

	// Kept has the tags of the snapshots with the old objects, which a native client may still
	// read. Locks says that the cluster locks; otherwise it cannot tell, and always keeps them.
	Kept  []string `json:"kept_snapshots,omitempty"`
	Locks bool     `json:"locks"`
}

// Run converts the volume, and frees the old objects if no client needs them. progress starts anew
// for each pass.
func (c *Conversion) Run(ctx context.Context, progress Progress) (Converted, error) {
	from, result := c.old, Converted{From: c.target.String(), To: c.target.String(), FromClass: c.target.Class, ToClass: c.target.Class}
	if err := c.convert(ctx, progress); err != nil {
		return result, err
	}
	if result.From, result.FromClass = from.String(), from.Class; c.inPlace {
		return result, nil
	}
	err := c.deleteSnapshots(ctx, &result)
	return result, err
}

// inspect finds the working VDI, and what is left to do.
func (c *Conversion) inspect(ctx context.Context) (err error) {
	if c.head, err = c.s.open(ctx, c.name, remote.Version{}); err != nil {
		return err
	}
	policies, err := c.s.rc.Policies(ctx)
	if err != nil {
		return requestFailed(err)
	}
	c.current = policies.Of(sheep.DataObject(c.head.VDI, 0), c.head)
	if c.target == (sheep.Policy{}) {
		c.target = c.aim(c.current)
	}
	c.old, c.pending = c.current, nil
	for o, err := range c.s.rc.Objects(ctx, c.head) {
		if err != nil {
			return requestFailed(err)
		}
		p := policies.Of(sheep.DataObject(o.VDI, o.Index), c.head)
		if p != c.target {
			c.pending = append(c.pending, o.Index)
		}
		if c.old == c.target {
			c.old = p
		}
	}
	return nil
}

// convert converts until inspect finds nothing left. Each pass takes a snapshot of its own,
// which keeps every object that the pass replaces.
func (c *Conversion) convert(ctx context.Context, progress Progress) error {
	if c.inPlace && c.Needed() {
		if err := c.s.rc.AlterCopies(ctx, *c.head, uint8(c.target.Width())); err != nil {
			return failed(err, "Failed to change the redundancy level of %s", c.name)
		}
		return nil
	}
	for c.old != c.target {
		head, err := c.newHead(ctx)
		if err != nil {
			return err
		}
		// ErrReadOnly means that somebody has taken a snapshot, or has rolled the disk back.
		if err := c.copyPending(ctx, head, progress); err != nil && !errors.Is(err, sheep.ErrReadOnly) {
			f := failed(err, "Failed to copy an object of %s", c.name)
			if ctx.Err() != nil {
				f = interrupted()
			}
			return f.and("%s is intact and partly converted: the same command continues from here.", c.name)
		}
		if err := c.inspect(ctx); err != nil {
			return err
		}
		if c.current.Class != c.target.Class {
			return Refuse(Failed, "A rollback or another command has set %s's class to %v.", c.name, c.current.Class)
		}
		if c.current != c.target {
			return Refuse(Failed, "A rollback or another alter-copy has set %s's redundancy level to %v.", c.name, c.current)
		}
	}
	return nil
}

// tagOf returns the tag of the snapshot of a pass. It ends with a checksum, so no tag that a user has
// chosen passes for it. Unlike the number of a VDI, that survives a rename.
func (c *Conversion) tagOf(snapID uint32) string {
	tag := fmt.Sprint(c.tag, snapID)
	return fmt.Sprintf("%s.%08x", tag, crc32.ChecksumIEEE([]byte(tag)))
}

// isOwn reports whether a tag comes from tagOf.
func (c *Conversion) isOwn(tag string) bool {
	var snapID uint32
	_, err := fmt.Sscanf(tag, c.tag+"%d", &snapID)
	return err == nil && tag == c.tagOf(snapID)
}

// newHead takes the snapshot of a pass, and returns its successor, which has the target policy.
func (c *Conversion) newHead(ctx context.Context) (head sheep.VDIID, err error) {
	tag := c.tagOf(c.head.SnapID)
	if c.current.Class != c.target.Class {
		if head, err = remote.SetClass(ctx, c.s.rc, c.name, tag, c.target); err != nil {
			return 0, orderFailed(err, "Failed to change the class of %s", c.name)
		}
	} else if head, err = c.s.rc.SetPolicy(ctx, c.name, tag, c.target); err != nil {
		return 0, failed(err, "Failed to change the redundancy level of %s", c.name)
	}
	return head, nil
}

// copyPending has head copy one object at a time.
func (c *Conversion) copyPending(ctx context.Context, head sheep.VDIID, progress Progress) error {
	s, objectSize := c.s, uint64(1)<<c.head.BlockShift
	bar := progress.meter(uint64(len(c.pending)) * objectSize)
	for _, index := range c.pending {
		began := time.Now()
		if err := s.rc.Unshare(ctx, head, index); err != nil {
			return err
		}
		bar.add(objectSize)
		if err := c.throttle(ctx, began, objectSize); err != nil {
			return err
		}
	}
	return nil
}

// throttle waits until n bytes since began keep to the entry's rate of recovery. It asks
// for the rate each time, so that an operator can change it during a conversion.
func (c *Conversion) throttle(ctx context.Context, began time.Time, n uint64) error {
	h, err := remote.Report[report.Healing](ctx, c.s.rc, "")
	if err != nil || h.Limit == 0 {
		return err
	}
	return c.s.cfg.Pause(ctx, time.Duration(n*uint64(time.Second)/h.Limit)-time.Since(began))
}

// snapshots returns the tags of the snapshots that this and earlier conversions have taken,
// and the numbers of all snapshots of the disk.
func (c *Conversion) snapshots(ctx context.Context) (tags []string, ids []sheep.VDIID, err error) {
	all, err := c.s.headers(ctx, c.name)
	if err != nil {
		return nil, nil, err
	}
	for _, h := range all {
		if h.SnapID >= c.head.SnapID {
			continue
		}
		ids = append(ids, h.VDI)
		if c.isOwn(h.Tag) {
			tags = append(tags, h.Tag)
		}
	}
	return tags, ids, nil
}

// mayHaveNativeClient reports whether a holder of the lock may still use a map from before
// the conversion. NBD, sheepfs and dog bind their locks to a connection, and these clients
// follow the map. The lock of an idle tgt stays at one of the snapshots.
func (c *Conversion) mayHaveNativeClient(ctx context.Context, snapshots []sheep.VDIID) bool {
	for _, id := range append(snapshots, c.head.VDI) {
		if status, err := c.s.rc.Status(ctx, id); err != nil || len(status.Holders) > 0 && !status.Bound {
			return true
		}
	}
	head, err := c.s.rc.Lookup(ctx, c.head.Name, remote.Version{})
	return err != nil || head != c.head.VDI // a snapshot has moved the lock
}

// deleteSnapshots frees the old objects, or notes in result why they stay.
func (c *Conversion) deleteSnapshots(ctx context.Context, result *Converted) error {
	tags, older, err := c.snapshots(ctx)
	if err != nil || len(tags) == 0 {
		return err
	}
	info, err := c.s.rc.Info(ctx, "")
	result.Locks = err != nil || info.Flags&proto.ClusterLock != 0
	if err != nil || !result.Locks || c.mayHaveNativeClient(ctx, older) {
		result.Kept = tags
		return nil
	}
	for _, tag := range tags {
		if err := c.s.rc.DeleteVDI(ctx, c.name, remote.Version{Tag: tag}); err != nil {
			return failed(err, "Failed to delete the snapshot %s of %s", tag, c.name)
		}
	}
	result.Freed = true
	return nil
}

// headers returns the headers of the VDIs of a name, or with an empty name of all. It warns of an
// unreadable inode and omits it.
func (s *session) headers(ctx context.Context, name string) ([]*proto.InodeHeader, error) {
	vdis, err := s.rc.VDIs(ctx, remote.Query{Name: name})
	if err != nil {
		return nil, err
	}
	var all []*proto.InodeHeader
	for v := range vdis {
		if v.Err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(v.VDI), Reason(v.Err))
			s.warn("Failed to read inode header")
			continue
		}
		all = append(all, v.Header)
	}
	return all, nil
}
