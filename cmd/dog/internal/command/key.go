package command

import (
	"context"
	"errors"
	"io/fs"

	"sheepdog/sheep/rpc/auth"
)

func keyOptions() []option {
	return []option{toggle("f", "force", "go on although nodes are absent", func(o *options) *bool { return &o.force })}
}

// keyNew creates the key file. It never replaces one.
func keyNew(_ context.Context, s *session) error {
	file := s.keyFile()
	if file == auth.NoFile {
		return errNoKeyFile()
	}
	switch err := auth.Create(file); {
	case errors.Is(err, fs.ErrExist):
		return fail(ExitFailure, "%s exists: '%s key rotate' replaces the key of a running cluster", file, s.app.env.Program)
	case err != nil:
		return fail(ExitSystem, "Failed to %v", err)
	}
	s.print("Created a cluster key. %s\n", auth.CopyAdvice(file))
	return nil
}

func errNoKeyFile() error { return fail(ExitUsage, "Please name the key file with --cluster-key") }

// keyRotate replaces the key of a closed cluster.
func keyRotate(ctx context.Context, s *session) error {
	r, err := newRotation(s)
	if err != nil {
		return err
	}
	if r.keys.Open() {
		return fail(ExitFailure, "%s has no key of a closed cluster: copy it from a node, or close the cluster with '%s cluster secure'",
			r.keys.File(), s.app.env.Program)
	}
	return r.run(ctx, auth.NewKey())
}

// clusterSecure closes an open cluster, with the key of the key file or else a new one.
// On a closed cluster it changes nothing but to finish an interrupted run.
func clusterSecure(ctx context.Context, s *session) error {
	r, err := newRotation(s)
	if err != nil {
		return err
	}
	key := r.keys.Secret()
	if key == auth.None() {
		key = auth.NewKey()
	} else if _, err := r.members(ctx); errors.Is(err, auth.ErrOpen) {
		r.keys = r.keys.Opened()
	}
	return r.run(ctx, key)
}
