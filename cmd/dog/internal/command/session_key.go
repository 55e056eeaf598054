package command

import (
	"cmp"
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// keyFile returns the name of the file with the cluster key.
func (s *session) keyFile() string { return cmp.Or(s.opts.keyFile, s.app.env.KeyFile, auth.NoFile) }

// dial connects to a daemon, as an administrator if the user can read a key. It reads the
// key file each time, so commands that need no daemon need no key.
func (s *session) dial(ctx context.Context, addr string) (remote.Conn, error) {
	keys, err := auth.LoadForClient(s.opts.keyFile, s.app.env.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", sheep.ErrDenied, err) // an errno would pass for that of the socket
	}
	return s.app.env.Dial(ctx, addr, auth.Credentials{Keys: keys, Role: sheep.RoleAdmin})
}

// explainDenial prints, once, what the user lacks.
func (s *session) explainDenial(addr string) {
	s.denied.Do(func() {
		file := s.keyFile()
		if file == auth.NoFile {
			file = auth.DefaultFile
		}
		s.warn("Permission denied by %s: this needs the cluster key; copy the key file of a node to %s, and run %s as its owner",
			addr, file, s.app.env.Program)
	})
}

// checkRole refuses a command at its start if a denial would leave it half done, or would
// look like damage.
func (s *session) checkRole(ctx context.Context) error {
	switch join(s.group.name, s.cmd.name) {
	case "vdi delete", "vdi rollback", "vdi restore", "vdi alter-copy", "vdi check", "cluster check":
	default:
		return nil
	}
	probe := remote.New(s.dial, s.entry(), func(*remote.ConnectError) {}) // the command reports other errors
	defer probe.Close()
	ctx, cancel := context.WithTimeout(ctx, noticeDelay)
	defer cancel()
	_, _, err := probe.Do(ctx, remote.Request{Op: proto.OpGetLogLevel, Into: make([]byte, 4)}) // harmless, and for administrators
	if remote.Result(err) == proto.ResultDenied {
		s.explainDenial(s.entry())
		return quiet(ExitFailure)
	}
	return nil
}
