package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

// logLevels returns the names of the levels, by number.
func logLevels() []string {
	return []string{"emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"}
}

// logLevel shows or sets how much the node logs, or lists the levels.
func logLevel(ctx context.Context, s *cli.Session) error {
	switch action := s.Args[0]; {
	case action == "get" && len(s.Args) == 1:
		level, err := s.Nodes().LogLevel(ctx)
		if err != nil {
			return err
		}
		name := "unknown"
		if names := logLevels(); level >= 0 && level < len(names) {
			name = names[level]
		}
		s.Result(map[string]any{"name": name, "level": level})
		s.Print("%s (%d)\n", name, level)
	case action == "list" && len(s.Args) == 1:
		s.Result(logLevels())
		for _, line := range levelList() {
			s.Print("%s", line+"\n")
		}
	case action == "set" && len(s.Args) == 2:
		level := slices.Index(logLevels(), s.Args[1])
		if level < 0 {
			f := cli.Fail(cli.ExitUsage, "invalid loglevel: %s", s.Args[1]).And("available loglevels:")
			f.Lines = append(f.Lines, levelList()...)
			return f
		}
		return s.Nodes().SetLogLevel(ctx, level)
	case action == "set" && len(s.Args) == 1:
		return cli.BadUsage("Please specify the log level")
	default:
		return cli.BadUsage("Invalid command 'node log level %s'", strings.Join(s.Args, " "))
	}
	return nil
}

func levelList() []string {
	var lines []string
	for i, name := range logLevels() {
		lines = append(lines, fmt.Sprintf("%s\t(%d)", name, i))
	}
	return lines
}

// setVNodes sets the number of vnodes of the node.
func setVNodes(ctx context.Context, s *cli.Session) error {
	n, err := strconv.ParseUint(s.Args[0], 10, 16)
	if err != nil || n == 0 {
		return cli.Fail(cli.ExitUsage, "Invalid number of vnodes '%s': must be an integer between 1 and 65535", s.Args[0])
	}
	if err := s.Nodes().SetVNodes(ctx, uint16(n)); err != nil {
		f := cli.Failed(err, "Failed to execute request")
		if f.Status == cli.ExitFailure {
			f.Status = exitRefused
		}
		if f.Status == exitRefused && s.Interactive() {
			f.And("%s", admin.Reason(err))
			if errors.Is(err, admin.ErrAutoVNodes) {
				f.And("The nodes have their vnodes by the sizes of their drives, see '%s cluster reweight'.", s.Env.Program).
					And("Only those of a cluster that was formatted with -V, and of sheep -V, can be set.")
			}
		}
		return f
	}
	return nil
}

// exitRefused is the exit status when a node refuses a number of vnodes. A test of C
// Sheepdog expects this value.
const exitRefused = 255
