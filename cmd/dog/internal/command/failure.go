package command

import (
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
)

// A failure is the error that ends a run. It carries the exit status and the lines for
// standard error, and may ask for the usage on standard output. Commands add lines on
// the way up instead of wrapping it, because scripts match the exact texts.
type failure struct {
	status int
	lines  []string
	usage  bool
}

func (f *failure) Error() string {
	if len(f.lines) == 0 {
		return fmt.Sprintf("exit status %d", f.status)
	}
	return f.lines[0]
}

// fail returns a failure with one line.
func fail(status int, format string, args ...any) *failure {
	return &failure{status: status, lines: []string{sprintf(format, args...)}}
}

// quiet returns a failure without text, for a command that has printed the cause
// already.
func quiet(status int) *failure { return &failure{status: status} }

// badUsage returns a failure with one line and the usage of the command.
func badUsage(format string, args ...any) *failure {
	return fail(ExitUsage, format, args...).withUsage()
}

// and adds a line.
func (f *failure) and(format string, args ...any) *failure {
	f.lines = append(f.lines, sprintf(format, args...))
	return f
}

// withUsage makes dog print the usage after the lines.
func (f *failure) withUsage() *failure {
	f.usage = true
	return f
}

// unreachable reports whether err means that no daemon answered. A daemon's own report
// of a network error is an answer, although it matches sheep.ErrNetwork.
func unreachable(err error) bool {
	if _, ok := errors.AsType[*remote.ResultError](err); ok {
		return false
	}
	if _, ok := errors.AsType[*remote.ConnectError](err); ok {
		return true
	}
	return errors.Is(err, sheep.ErrNetwork)
}

// failed returns a failure with one line. err decides the exit status: ExitSystem if
// no daemon answered, otherwise ExitFailure.
func failed(err error, format string, args ...any) *failure {
	status := ExitFailure
	if unreachable(err) {
		status = ExitSystem
	}
	return fail(status, format, args...)
}

// openFailed returns the failure of looking a VDI up.
func openFailed(name string, v remote.Version, err error) *failure {
	return failed(err, "Failed to open VDI %s (snapshot id: %d snapshot tag: %s): %s", name, v.ID, v.Tag, remote.Text(err))
}

// requestFailed returns the failure of a request to one node.
func requestFailed(err error) *failure {
	if unreachable(err) {
		return failed(err, "Failed to execute request")
	}
	return failed(err, "Failed to execute request: %s", remote.Text(err))
}

// outputFailed turns an error of writing the output into a failure. It returns nil for
// nil.
func outputFailed(err error) error {
	if err == nil {
		return nil
	}
	return fail(ExitSystem, "Failed to write the output: %v", err)
}

// interrupted returns the failure of a command that the user has ended.
func interrupted() *failure { return fail(ExitSystem, "Interrupted") }
