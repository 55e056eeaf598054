package store

import (
	"errors"
	"fmt"
	"os"
)

// scrubFile is where the background scrub keeps how far it has come. What is in
// it is the scrub's own business.
const scrubFile = "scrub.state"

// ScrubState returns what SetScrubState has kept, nil if nothing.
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
func (r *Records) SetScrubState(b []byte) error {
	if err := r.enter(); err != nil {
		return err
	}
	defer r.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.replaceFile(scrubFile, b); err != nil {
		return fmt.Errorf("state of the scrub: %w", err)
	}
	return nil
}
