package command

import (
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// nodeMDPlug adds disks to the entry node. The node moves objects to them in the background.
func nodeMDPlug(ctx context.Context, s *session) error {
	warning := "Caution! The directories to be plugged will be purged."
	if ours, _ := s.Ours(ctx); ours {
		warning = "Caution! Objects will move to the plugged directories."
	}
	return s.changeDisks(ctx, proto.OpMDPlug, warning)
}

// nodeMDUnplug removes disks from the entry node, and returns when they may be unmounted.
func nodeMDUnplug(ctx context.Context, s *session) error {
	if err := s.changeDisks(ctx, proto.OpMDUnplug, "Caution! Recovery will be triggered after unplugging."); err != nil {
		return err
	}
	if ours, err := s.Ours(ctx); err == nil && !ours { // C's daemon drops the disks at once
		return nil
	}
	for name := range strings.SplitSeq(s.args[0], ",") {
		if err := s.followUnplug(ctx, path.Clean(name)); ctx.Err() != nil {
			return fail(ExitSystem, "Interrupted. The node goes on: a disk may be removed when 'dog node md info' no longer lists it")
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (s *session) changeDisks(ctx context.Context, op proto.Opcode, warning string) error {
	s.warnOfLostObjects(ctx, op)
	if !s.opts.force {
		if err := s.confirm(caution(warning, sure)); err != nil {
			return err
		}
	}
	reason, err := s.ChangeDisks(ctx, op, s.args[0])
	switch result := remote.Result(err); {
	case err == nil:
		return nil
	case result != proto.ResultUnknown && result != proto.ResultInvalid:
		return requestFailed(err)
	case reason != "" && (result == proto.ResultInvalid || s.interactive()): // scripts repeat a plug, and compare the output
		s.warn("Node %s refuses: %s", s.entryName(), reason)
	}
	return failed(err, "Failed to execute request, look for sheep.log for more information")
}

// warnOfLostObjects counts the objects that depend on the failed disks that op may give up.
func (s *session) warnOfLostObjects(ctx context.Context, op proto.Opcode) {
	effect := "Unplugging gives the disk up."
	if op == proto.OpMDPlug {
		effect = "If the directory is empty, plugging it gives the disk up."
	}
	disks, _ := remote.Report[report.Disks](ctx, s.Cluster, "") // C's daemons have none
	for name := range strings.SplitSeq(s.args[0], ",") {
		for _, d := range disks {
			if d.Lost > 0 && d.Path == path.Clean(name) {
				s.warn("%d objects of the failed disk %s are still unreadable on node %s.", d.Lost, d.Path, s.entryName())
				s.warn("%s Keep its files: they may be the only copies, and plug takes them back.", effect)
			}
		}
	}
}

// followUnplug waits until the entry node no longer has the disk.
func (s *session) followUnplug(ctx context.Context, name string) error {
	var bar *progress
	defer func() { bar.finish() }()
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		disks, err := remote.Report[report.Disks](ctx, s.Cluster, "")
		if err != nil {
			return failed(err, "Disk %s of node %s may still hold objects: %s", name, s.entryName(), remote.Text(err))
		}
		i := slices.IndexFunc(disks, func(d report.Disk) bool { return d.Path == name })
		if i < 0 {
			return nil
		}
		switch d := disks[i]; {
		case d.State == report.DiskActive:
			return fail(ExitFailure, "Disk %s of node %s was plugged again", name, s.entryName())
		case d.State == report.DiskFailed:
			return fail(ExitFailure, "Disk %s of node %s has failed (%s): unplug it again to give it up", name, s.entryName(), d.Problem)
		case d.Problem != "":
			return fail(ExitFailure, "Disk %s of node %s still holds objects (%s). The node keeps trying: see dog node md info", name, s.entryName(), d.Problem)
		case bar == nil:
			bar = s.newProgress(s.out, s.app.env.StdoutWidth, d.Used, units.Human)
		default:
			bar.set(bar.total - min(bar.total, d.Used))
		}
		if err := s.app.env.Pause(ctx, pause); err != nil {
			return err
		}
	}
}
