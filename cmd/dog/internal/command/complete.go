package command

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
)

// completeTime bounds how long a user waits for names after pressing a key.
const completeTime = 2 * time.Second

// complete returns the completions of the next argument: third words of the command,
// names of VDIs, or what follows such a name.
func (s *session) complete(leaf *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	second := s.cmd.second
	if len(s.cmd.words) > 0 {
		w, rest, ok := s.pick(args)
		if !ok || len(args) == 0 {
			var names []string
			for _, w := range s.cmd.words {
				names = append(names, w.name+"\t"+w.about)
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		}
		if w.file {
			return nil, cobra.ShellCompDirectiveDefault
		}
		args, second = rest, w.second
	}
	if s.cmd.local {
		return nil, cobra.ShellCompDirectiveDefault
	}
	if s.cmd.guess != nil && len(args) == 0 {
		s.app.env.Stderr = io.Discard // a prompt is no place for complaints
		ctx, cancel := context.WithTimeout(leaf.Context(), completeTime)
		defer cancel()
		return s.cmd.guess(ctx, s), cobra.ShellCompDirectiveNoFileComp
	}
	var guesses []string
	switch s.args = args; {
	case s.group.names && len(args) == 0:
		guesses = s.askCluster(leaf.Context(), guessNames)
	case second != nil && len(args) == 1:
		guesses = s.askCluster(leaf.Context(), second)
	}
	return guesses, cobra.ShellCompDirectiveNoFileComp
}

// askCluster connects to the cluster for guess, silently and for a short time.
func (s *session) askCluster(ctx context.Context, guess func(context.Context, *session) []string) []string {
	s.app.env.Stderr = io.Discard // a prompt is no place for complaints
	ctx, cancel := context.WithTimeout(ctx, completeTime)
	defer cancel()
	if err := s.environment(); err != nil {
		return nil
	}
	s.connect(ctx)
	defer s.Close()
	return guess(ctx, s)
}

// guessNames returns the printable names of the working VDIs, or nil after any error.
func guessNames(ctx context.Context, s *session) []string {
	vdis, err := s.VDIs(ctx, remote.Query{})
	if err != nil {
		return nil
	}
	var names []string
	for v := range vdis {
		if v.Err == nil && !v.Header.Snapshot() && v.Header.Name == sheep.Printable(v.Header.Name) {
			names = append(names, v.Header.Name)
		}
	}
	return names
}
