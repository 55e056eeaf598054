package command

import (
	"cmp"
	"context"
	"fmt"

	"sheepdog/sheep"
)

// codedTarget refuses -c D:P in the words that scripts know.
const codedTarget = "Changing redundancy level of erasure coded vdi is not supported yet."

// clusterAlterCopy sets the default number of copies. Existing VDIs keep theirs.
func clusterAlterCopy(ctx context.Context, s *session) error {
	policy := sheep.Replicated(defaultCopies)
	switch {
	case !s.opts.hasPolicy:
		s.print("The cluster's redundancy level is not specified, use %d as default.\n", defaultCopies)
	case s.opts.policy.Erasure():
		return badUsage(codedTarget)
	default:
		policy = s.opts.policy
	}
	copies := policy.Width()
	if err := s.confirmCopies(copies); err != nil {
		return err
	}
	epochs, state, err := s.Epochs(ctx, 1, len(s.nodes.Nodes))
	if err = cmp.Or(err, state); err != nil {
		return s.recoverResult(err)
	}
	if len(epochs) == 0 {
		return fail(ExitFailure, "The daemon knows of no epoch")
	}
	old := int(epochs[0].Copies)
	switch {
	case epochs[0].CopyPolicy != 0:
		return fail(ExitFailure, "The cluster's copy policy is erasure code, changing it is not supported yet.")
	case old == copies:
		return fail(ExitFailure, "The cluster's redundancy level is already set to %d, nothing changed.", old)
	}
	if !s.opts.force {
		if err := s.confirm(caution("Caution! Changing cluster's redundancy level will affect", "all the VDIs to be created later.", sure)); err != nil {
			return err
		}
	}
	if err := s.AlterClusterCopies(ctx, uint8(copies)); err != nil {
		return s.recoverResult(err)
	}
	s.warn("The cluster's redundancy level is set to %d, the old one was %d.", copies, old)
	return nil
}

// confirmCopies asks before it allows more copies than there are nodes.
func (s *session) confirmCopies(copies int) error {
	if have := len(s.nodes.Nodes); copies > have && !s.opts.force {
		return s.confirm(fmt.Sprintf("Number of copies (%d) is larger than number of nodes (%d).\n%s", copies, have, sure))
	}
	return nil
}
