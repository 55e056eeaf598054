package command

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// clusterRecoverForce makes the cluster run without the members that are
// missing.
func clusterRecoverForce(ctx context.Context, s *session) error {
	lost, stopped := errors.AsType[*remote.LostMajority](s.Majority(ctx))
	var fork string
	if stopped {
		if service, _ := remote.Report[report.Service](ctx, s.Cluster, ""); service.Forked != "" {
			fork = service.Forked
			s.warn("Caution: %s", report.ForkWarning(fork))
		}
	}
	if !s.opts.force {
		question := forceQuestion
		if stopped {
			question += majorityWarning(lost)
		}
		if err := s.confirm(question + sure); err != nil {
			return err
		}
	}
	err := s.ForceRecover(ctx)
	if fork != "" && errors.Is(err, sheep.ErrInvalid) {
		return fail(ExitFailure, "The other side still runs: stop %s and the nodes of its cluster first", fork)
	}
	if err := s.forceResult(err); err != nil || !stopped {
		return err
	}
	return s.awaitSurvivors(ctx, lost)
}

const forceQuestion = "Caution! Please try starting all the cluster nodes normally before\n" +
	"forcing a recovery: what only the missing nodes have will be lost.\n\n" +
	"It is meant for three cases:\n" +
	"  - nodes of the last epoch are gone for good;\n" +
	"  - objects wait for a disk that is gone for good (see dog node recovery waiting); or\n" +
	"  - nodes refuse to start after a shutdown.\n\n"

// forceResult returns the failure of a request to force recovery.
func (s *session) forceResult(err error) error {
	if remote.Result(err) == proto.ResultForceRecover {
		return fail(ExitFailure, "failed to execute request, %s", remote.Text(err))
	}
	return s.recoverResult(err)
}

// recoverResult returns the failure of a request that controls recovery.
func (s *session) recoverResult(err error) error {
	if err == nil || unreachable(err) {
		return err
	}
	return fail(ExitFailure, "Response's result: %s", remote.Text(err))
}

// clusterRecoverEnable switches automatic recovery on.
func clusterRecoverEnable(ctx context.Context, s *session) error {
	if err := s.Simple(ctx, proto.OpEnableRecover, ""); err != nil {
		return s.recoverResult(err)
	}
	s.print("Cluster recovery: enable\n")
	return nil
}

// clusterRecoverDisable switches automatic recovery off.
func clusterRecoverDisable(ctx context.Context, s *session) error {
	if err := s.Simple(ctx, proto.OpDisableRecover, ""); err != nil {
		return s.recoverResult(err)
	}
	s.print("Cluster recovery: disable\n")
	return nil
}
