package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// A Code classifies an error. An API maps it to a status, and dog to an exit status.
type Code string

// The codes.
const (
	Invalid     Code = "invalid"   // the request is wrong; nothing has changed
	NotFound    Code = "not-found" // a volume, a snapshot, an attribute, a backup or a node does not exist
	Exists      Code = "exists"    // the name or the tag is taken
	InUse       Code = "in-use"    // a client has the volume
	Denied      Code = "denied"    // the caller lacks the cluster key
	NoSpace     Code = "no-space"
	Unformatted Code = "unformatted" // the cluster waits for its format
	Unsupported Code = "unsupported" // the nodes lack the feature
	Unreachable Code = "unreachable" // no node has answered, so the request may have taken effect
	Interrupted Code = "interrupted" // the context has ended
	External    Code = "external"    // an archive, a local file or a stream has failed
	Failed      Code = "failed"      // any other refusal or failure
)

// An Error is the failure of a call. errors.Is also matches it with the errors of package sheep.
// Its texts may contain names, and so any byte.
type Error struct {
	Code    Code     `json:"code"`
	Message string   `json:"message"`
	Notes   []string `json:"notes,omitempty"` // the state that remains, and the next step
	Err     error    `json:"-"`               // the cause; may be nil
}

// Error returns the message and the notes in one line.
func (e *Error) Error() string { return strings.Join(append([]string{e.Message}, e.Notes...), "; ") }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// CodeOf classifies an error of this package. It returns "" for nil.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	switch {
	case err == nil:
		return ""
	case unreachable(err):
		return Unreachable
	case errors.Is(err, context.Canceled):
		return Interrupted
	case sheep.IsAny(err, sheep.ErrNoVDI, sheep.ErrNoTag):
		return NotFound
	case errors.Is(err, sheep.ErrVDIExists):
		return Exists
	case errors.Is(err, sheep.ErrVDILocked):
		return InUse
	case errors.Is(err, sheep.ErrDenied):
		return Denied
	case sheep.IsAny(err, sheep.ErrNoSpace, sheep.ErrFullVDI):
		return NoSpace
	case errors.Is(err, sheep.ErrWaitForFormat):
		return Unformatted
	case sheep.IsAny(err, sheep.ErrNotSupported, sheep.ErrVersion):
		return Unsupported
	}
	return Failed
}

// Reason returns the cause of an error without its context, in the words of C Sheepdog.
func Reason(err error) string {
	if e, ok := errors.AsType[*Error](err); ok && e.Err != nil {
		return Reason(e.Err)
	}
	return remote.Text(err)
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

func notFound(err error) bool { return CodeOf(err) == NotFound }

// Refuse returns an error that has no cause.
func Refuse(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// failed returns the error of a step that err has stopped. It appends the reason to the message.
func failed(err error, format string, args ...any) *Error {
	return Refuse(CodeOf(err), "%s: %s", fmt.Sprintf(format, args...), Reason(err)).because(err)
}

func (e *Error) because(err error) *Error {
	e.Err = err
	return e
}

// and adds a note.
func (e *Error) and(format string, args ...any) *Error {
	e.Notes = append(e.Notes, fmt.Sprintf(format, args...))
	return e
}

// also adds a note to an *Error. It returns any other error unchanged.
func also(err error, format string, args ...any) error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.and(format, args...)
	}
	return err
}

// Scripts know the texts of the following errors from C's dog.

func openFailed(name string, v remote.Version, err error) *Error {
	return failed(err, "Failed to open VDI %s (snapshot id: %d snapshot tag: %s)", name, v.ID, v.Tag)
}

func readFailed(id sheep.ObjectID, err error) *Error {
	return Refuse(CodeOf(err), "Failed to read object %v %s", id, Reason(err)).because(err)
}

func writeFailed(id sheep.ObjectID, err error) *Error {
	return failed(err, "Failed to write object %v", id)
}

// requestFailed words the error of a single request. It returns nil for nil.
func requestFailed(err error) error {
	switch {
	case err == nil:
		return nil
	case unreachable(err):
		return Refuse(Unreachable, "Failed to execute request").because(err)
	}
	return failed(err, "Failed to execute request")
}

func interrupted() *Error { return Refuse(Interrupted, "Interrupted").because(context.Canceled) }

// diskFailed words the error of a block device. word is readFailed or writeFailed. If err names
// no object, the message names the inode of h.
func diskFailed(err error, h *proto.InodeHeader, word func(sheep.ObjectID, error) *Error) *Error {
	if e, ok := errors.AsType[*blockdev.Error](err); ok {
		return word(cmp.Or(e.Object, sheep.InodeObject(h.VDI)), e.Err)
	}
	return word(sheep.InodeObject(h.VDI), err)
}
