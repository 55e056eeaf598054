package cli

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep/admin"
)

// A Failure is the error that ends a run. It carries the exit status and the lines for
// standard error, and may ask for the usage on standard output. Commands add lines on
// the way up instead of wrapping it, because scripts match the exact texts.
type Failure struct {
	Status int
	Lines  []string
	usage  bool
}

func (f *Failure) Error() string {
	if len(f.Lines) == 0 {
		return fmt.Sprintf("exit status %d", f.Status)
	}
	return f.Lines[0]
}

// Fail returns a failure with one line.
func Fail(status int, format string, args ...any) *Failure {
	return &Failure{Status: status, Lines: []string{Sprintf(format, args...)}}
}

// Quiet returns a failure without text, for a command that has printed the cause
// already.
func Quiet(status int) *Failure { return &Failure{Status: status} }

// BadUsage returns a failure with one line and the usage of the command.
func BadUsage(format string, args ...any) *Failure {
	return Fail(ExitUsage, format, args...).withUsage()
}

// And adds a line.
func (f *Failure) And(format string, args ...any) *Failure {
	f.Lines = append(f.Lines, Sprintf(format, args...))
	return f
}

// withUsage makes dog print the usage after the lines.
func (f *Failure) withUsage() *Failure {
	f.usage = true
	return f
}

// OutputFailed turns an error of writing the output into a failure. It returns nil for
// nil.
func OutputFailed(err error) error {
	if err == nil {
		return nil
	}
	return Fail(ExitSystem, "Failed to write the output: %v", err)
}

// interrupted returns the failure of a command that the user has ended.
func interrupted() *Failure { return Fail(ExitSystem, "Interrupted") }

// FailureOf words an error, which must not be nil. A bare error of a connection gets no line: the
// session warns of each failed dial.
func FailureOf(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	e, ok := errors.AsType[*admin.Error](err)
	switch {
	case !ok && admin.CodeOf(err) == admin.Unreachable:
		return Quiet(ExitSystem)
	case !ok:
		return Fail(ExitFailure, "%v", admin.Reason(err))
	}
	f := Failed(err, "%v", e.Message)
	for _, note := range e.Notes {
		f.And("%v", note)
	}
	if e.Code == admin.Invalid {
		f.Status, f.usage = ExitUsage, true
	}
	return f
}

func worded(err error) bool {
	_, ours := errors.AsType[*Failure](err)
	_, theirs := errors.AsType[*admin.Error](err)
	return ours || theirs
}

// Failed returns a failure with one line, for a command that has words of its own for err. The
// status is ExitSystem if no daemon answered or the local system failed, otherwise ExitFailure.
func Failed(err error, format string, args ...any) *Failure {
	switch admin.CodeOf(err) {
	case admin.Unreachable, admin.Interrupted, admin.External:
		return Fail(ExitSystem, format, args...)
	}
	return Fail(ExitFailure, format, args...)
}

// Status gives an error with one of the codes another exit status, and no usage. It returns any other
// error unchanged.
func Status(err error, status int, codes ...admin.Code) error {
	if !slices.Contains(codes, admin.CodeOf(err)) {
		return err
	}
	return &Failure{Status: status, Lines: FailureOf(err).Lines}
}
