package store

import (
	"errors"
	"fmt"
	"os"
)

// scrubFile holds the progress of the background scrub. The store does not interpret it.
const scrubFile = "scrub.state"

// ScrubState returns the bytes of the last SetScrubState, or nil.
func (r *Records) ScrubState() ([]byte, error) {
	b, err := readFile(r.fs, scrubFile, 1<<20)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("state of the scrub: %w", err)
	}
	return b, nil
}

// SetScrubState keeps b, durably.
func (r *Records) SetScrubState(b []byte) error { return r.keep(scrubFile, b) }

// keep replaces a file that the store does not interpret.
func (r *Records) keep(name string, b []byte) error {
	if err := r.enter(); err != nil {
		return err
	}
	defer r.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.replaceFile(name, b); err != nil {
		return fmt.Errorf("write the file %s: %w", name, err)
	}
	return nil
}
