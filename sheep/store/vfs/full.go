package vfs

import (
	"errors"
	"fmt"
	"syscall"
)

// ErrOvercommitted means that the disk has no room for bytes that a File has accepted and held
// back, as happens on file systems that copy on write. The File keeps them.
var ErrOvercommitted = errors.New("no space for answered writes")

// IsFull reports whether err says that the disk has no room.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// MarkOvercommitted adds ErrOvercommitted to the error of a full disk. Others pass unchanged.
func MarkOvercommitted(err error) error {
	if IsFull(err) {
		return fmt.Errorf("%w: %w", ErrOvercommitted, err)
	}
	return err
}
