package cli

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// completeTime bounds how long a user waits for names after pressing a key.
const completeTime = 2 * time.Second

// complete returns the completions of the next argument: third words of the command,
// names of VDIs, or what follows such a name.
func (s *Session) complete(leaf *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	second := s.cmd.Second
	if len(s.cmd.Words) > 0 {
		w, rest, ok := s.pick(args)
		if !ok || len(args) == 0 {
			var names []string
			for _, w := range s.cmd.Words {
				names = append(names, w.Name+"\t"+w.About)
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		}
		if w.Local {
			return nil, cobra.ShellCompDirectiveDefault
		}
		args, second = rest, w.Second
	}
	if s.cmd.Local {
		return nil, cobra.ShellCompDirectiveDefault
	}
	if s.cmd.Guess != nil && len(args) == 0 {
		s.Env.Stderr = io.Discard // a prompt is no place for complaints
		ctx, cancel := context.WithTimeout(leaf.Context(), completeTime)
		defer cancel()
		return s.cmd.Guess(ctx, s), cobra.ShellCompDirectiveNoFileComp
	}
	var guesses []string
	switch s.Args = args; {
	case s.group.Names && len(args) == 0:
		guesses = s.askCluster(leaf.Context(), guessNames)
	case second != nil && len(args) == 1:
		guesses = s.askCluster(leaf.Context(), second)
	}
	return guesses, cobra.ShellCompDirectiveNoFileComp
}

// askCluster connects to the cluster for guess, silently and for a short time.
func (s *Session) askCluster(ctx context.Context, guess Guess) []string {
	s.Env.Stderr = io.Discard // a prompt is no place for complaints
	ctx, cancel := context.WithTimeout(ctx, completeTime)
	defer cancel()
	if err := s.environment(); err != nil {
		return nil
	}
	s.connect()
	defer s.Close()
	return guess(ctx, s)
}

// guessNames returns the printable names of the volumes, or nil after any error.
func guessNames(ctx context.Context, s *Session) (names []string) {
	list, _ := s.Volumes().List(ctx, admin.ListRequest{NoSnapshots: true})
	for _, v := range list.Volumes {
		if v.Name == sheep.Printable(v.Name) {
			names = append(names, v.Name)
		}
	}
	return names
}
