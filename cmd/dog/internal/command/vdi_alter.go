package command

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// An object has the policy of the VDI that wrote it. So alter-copy takes a snapshot whose
// successor has the new policy, has the successor copy the objects that it shares, and
// deletes the snapshot. The disk is whole after every step, and its map records the progress.

// conversionTag begins the tags of the snapshots that alter-copy takes and deletes.
const conversionTag = "alter-copy."

// A conversion brings one disk to a policy.
type conversion struct {
	s      *session
	target sheep.Policy

	// inspect sets these.
	head    *proto.InodeHeader
	current sheep.Policy // of head
	old     sheep.Policy // of head, or else of an object, that differs from target; or target
	pending []uint32     // indexes of the objects that have another policy than target
}

// vdiAlterCopy changes the policy of a disk, which may be in use. A second call goes on
// where an interrupted one has stopped.
func vdiAlterCopy(ctx context.Context, s *session) error {
	c := conversion{s: s, target: s.opts.policy}
	if !s.opts.hasPolicy {
		s.print("The vdi's redundancy level is not specified, use %d as default.\n", defaultCopies)
		c.target = sheep.Replicated(defaultCopies)
	}
	if err := c.inspect(ctx); err != nil {
		return also(err, "Reading %s's vdi object failure.", s.name())
	}
	ours, err := s.Ours(ctx)
	if err != nil {
		return requestFailed(err)
	}
	if !ours {
		return c.alterInPlace(ctx)
	}
	old := c.old
	if old != c.target {
		if err := c.confirm(); err != nil {
			return err
		}
		if err := c.run(ctx); err != nil {
			return err
		}
		c.printChange(old)
	}
	deleted, err := c.deleteSnapshots(ctx)
	if err == nil && old == c.target && !deleted {
		return c.alreadySet()
	}
	return err
}

func (c *conversion) printChange(old sheep.Policy) {
	c.s.warn("%s's redundancy level is set to %v, the old one was %v.", c.s.name(), c.target, old)
}

func (c *conversion) alreadySet() error {
	return fail(ExitFailure, "%s's redundancy level is already set to %v, nothing changed.", c.s.name(), c.target)
}

// alterInPlace serves C's daemons. They change only the number of whole copies, and only
// of a VDI that shares nothing. Scripts compare the texts of the refusals.
func (c *conversion) alterInPlace(ctx context.Context) error {
	s := c.s
	switch {
	case c.target.Erasure():
		return badUsage(codedTarget)
	case c.current.Erasure():
		return fail(ExitFailure, "%s's copy policy is erasure code, changing it is not supported yet.", s.name())
	case c.current == c.target:
		return c.alreadySet()
	case c.head.Parent != 0:
		return fail(ExitFailure, "Only standalone vdi supports changing redundancy level.").
			and("Please clone %s with -n (--no-share) option first.", s.name())
	}
	if err := c.confirm(); err != nil {
		return err
	}
	if err := s.AlterCopies(ctx, *c.head, uint8(c.target.Width())); err != nil {
		return failed(err, "Failed to change the redundancy level of %s: %s", s.name(), remote.Text(err))
	}
	c.printChange(c.current)
	return nil
}

// inspect finds the working VDI, and what is left to do.
func (c *conversion) inspect(ctx context.Context) (err error) {
	if c.head, err = c.s.open(ctx, c.s.name(), remote.Version{}); err != nil {
		return err
	}
	policies, err := c.s.Policies(ctx)
	if err != nil {
		return requestFailed(err)
	}
	c.current = policies.Of(sheep.DataObject(c.head.VDI, 0), c.head)
	c.old, c.pending = c.current, nil
	for o, err := range c.s.Objects(ctx, c.head) {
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

// confirm refuses what cannot work, and asks the user.
func (c *conversion) confirm() error {
	s := c.s
	if have := zones(s.nodes.Nodes); c.target.Erasure() && have < c.target.Width() {
		return fail(ExitFailure, "The code %v needs %d zones, and there are %d.", c.target, c.target.Width(), have)
	}
	if err := s.confirmCopies(c.target.Width()); err != nil || s.opts.force {
		return err
	}
	return s.confirm(caution("Caution! Changing VDI's redundancy level will affect", "the VDI itself only and trigger recovery.", sure))
}

// run converts until inspect finds nothing left. Each pass takes a snapshot of its own,
// which keeps every object that the pass replaces.
func (c *conversion) run(ctx context.Context) error {
	for s := c.s; c.old != c.target; {
		head, err := s.SetPolicy(ctx, s.name(), fmt.Sprint(conversionTag, c.head.SnapID), c.target)
		if err != nil {
			return failed(err, "Failed to change the redundancy level of %s: %s", s.name(), remote.Text(err))
		}
		// ErrReadOnly means that somebody has taken a snapshot, or has rolled the disk back.
		if err := c.copyPending(ctx, head); err != nil && !errors.Is(err, sheep.ErrReadOnly) {
			f := failed(err, "Failed to copy an object of %s: %s", s.name(), remote.Text(err))
			if ctx.Err() != nil {
				f = interrupted()
			}
			return f.and("%s is intact and partly converted: the same command goes on from here.", s.name())
		}
		if err := c.inspect(ctx); err != nil {
			return err
		}
		if c.current != c.target {
			return fail(ExitFailure, "A rollback or another alter-copy has set %s's redundancy level to %v.", s.name(), c.current)
		}
	}
	return nil
}

// copyPending has head copy one object at a time.
func (c *conversion) copyPending(ctx context.Context, head sheep.VDIID) error {
	s, objectSize := c.s, uint64(1)<<c.head.BlockShift
	bar := s.newProgress(s.out, s.app.env.StdoutWidth, uint64(len(c.pending))*objectSize, units.Human)
	defer bar.finish()
	for _, index := range c.pending {
		began := time.Now()
		if err := s.Unshare(ctx, head, index); err != nil {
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
func (c *conversion) throttle(ctx context.Context, began time.Time, n uint64) error {
	h, err := remote.Report[report.Healing](ctx, c.s.Cluster, "")
	if err != nil || h.Limit == 0 {
		return err
	}
	return c.s.app.env.Pause(ctx, time.Duration(n*uint64(time.Second)/h.Limit)-time.Since(began))
}

// snapshots returns the tags of the snapshots that this and earlier conversions have taken,
// and the numbers of all snapshots of the disk.
func (c *conversion) snapshots(ctx context.Context) (tags []string, ids []sheep.VDIID, err error) {
	all, err := c.s.headers(ctx)
	if err != nil {
		return nil, nil, c.s.listFailed(err)
	}
	for _, h := range all {
		if h.Name != c.head.Name || h.SnapID >= c.head.SnapID {
			continue
		}
		ids = append(ids, h.VDI)
		if strings.HasPrefix(h.Tag, conversionTag) {
			tags = append(tags, h.Tag)
		}
	}
	return tags, ids, nil
}

// deleteSnapshots frees the old objects, or tells the user when and how to do that. In a
// cluster without locks that advice follows every conversion, so scripts do not get it.
func (c *conversion) deleteSnapshots(ctx context.Context) (deleted bool, err error) {
	s := c.s
	tags, older, err := c.snapshots(ctx)
	if err != nil || len(tags) == 0 {
		return false, err
	}
	switch info, err := s.Info(ctx, ""); {
	case err == nil && info.Flags&proto.ClusterLock == 0:
		s.hint("%s", c.advice(tags))
		return false, nil
	case err != nil, c.mayHaveNativeClient(ctx, older):
		s.warn("%s", c.advice(tags))
		return false, nil
	}
	for _, tag := range tags {
		if err := s.DeleteVDI(ctx, s.name(), remote.Version{Tag: tag}); err != nil {
			return false, failed(err, "Failed to delete the snapshot %s of %s: %s", tag, s.name(), remote.Text(err))
		}
	}
	return true, nil
}

// advice says why the snapshots with these tags stay, and how to delete them.
func (c *conversion) advice(tags []string) string {
	lines := []string{
		sprintf("A native client (QEMU, tgt) may have %s open, and would still read the old objects.", c.s.name()),
		"If none has, or when it has closed the disk once, free their space:",
	}
	for _, tag := range tags {
		lines = append(lines, sprintf("  %s vdi delete -f -s %s %s", c.s.app.env.Program, tag, c.s.name()))
	}
	return strings.Join(lines, "\n")
}

// mayHaveNativeClient reports whether a holder of the lock may still use a map from before
// the conversion. NBD, sheepfs and dog bind their locks to a connection, and these clients
// follow the map. The lock of an idle tgt stays at one of the snapshots.
func (c *conversion) mayHaveNativeClient(ctx context.Context, snapshots []sheep.VDIID) bool {
	for _, id := range append(snapshots, c.head.VDI) {
		if status, err := c.s.Status(ctx, id); err != nil || len(status.Holders) > 0 && !status.Bound {
			return true
		}
	}
	head, err := c.s.Lookup(ctx, c.head.Name, remote.Version{})
	return err != nil || head != c.head.VDI // a snapshot has moved the lock
}
