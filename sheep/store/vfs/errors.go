package vfs

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// IsMissing tells a missing file from a failure of the drive.
func IsMissing(err error) bool { return errors.Is(err, os.ErrNotExist) }

// IgnoreMissing returns err, unless it says that a file is missing.
func IgnoreMissing(err error) error {
	if IsMissing(err) {
		return nil
	}
	return err
}

// IsShort reports whether err says that the process or the machine lacks
// descriptors or memory.
func IsShort(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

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
