package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// A refusal is an error with the number that a process is to get for it.
type refusal struct {
	errno syscall.Errno
	text  string
}

func (r *refusal) Error() string { return r.text }

// Unwrap returns the error number.
func (r *refusal) Unwrap() error { return r.errno }

// refuse returns an error with a number and words for people.
func refuse(errno syscall.Errno, format string, args ...any) error {
	return &refusal{errno, fmt.Sprintf(format, args...)}
}

// errnoOf returns the error number that a process gets for err. The table comes first: a
// network error wraps the errno of a socket, which would mislead the process.
func errnoOf(err error) syscall.Errno {
	if err == nil {
		return 0
	}
	if errno, ok := map[admin.Code]syscall.Errno{
		admin.Invalid: syscall.EINVAL, admin.Exists: syscall.EEXIST, admin.InUse: syscall.EBUSY, admin.Unsupported: syscall.EOPNOTSUPP, admin.Unreachable: syscall.EIO,
	}[admin.CodeOf(err)]; ok {
		return errno
	}
	for _, e := range []struct {
		err   error
		errno syscall.Errno
	}{
		{sheep.ErrNoVDI, syscall.ENOENT},
		{sheep.ErrNoTag, syscall.ENOENT},
		{sheep.ErrNoSpace, syscall.ENOSPC},
		{sheep.ErrFullVDI, syscall.ENOSPC},
		{sheep.ErrDenied, syscall.EACCES},
		{sheep.ErrReadOnly, syscall.EROFS},
		{sheep.ErrInvalid, syscall.EINVAL},
		{units.ErrInvalid, syscall.EINVAL},
		{sheep.ErrNoMemory, syscall.ENOMEM},
		{context.Canceled, syscall.EINTR},
		{os.ErrClosed, syscall.EIO},
		{sheep.ErrNetwork, syscall.EIO},
	} {
		if errors.Is(err, e.err) {
			return e.errno
		}
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return syscall.EIO
}
