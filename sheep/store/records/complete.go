package records

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// The layout of the file "complete". Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     4  the last epoch for which all copies were up to date
//	    16     4  the latest epoch when this was written
//	    20     4  the last epoch for which all copies of all nodes were up to date
//	    24     4  the last epoch that was forced
const (
	completeMagic = "SHEEPCUR"
	completeSize  = 28
)

// openComplete reads the file "complete". If the epoch has changed since a clean stop, C
// has run on the store. All copies then count as up to date, as they do for C.
func (r *Records) openComplete(last storedir.LastUse) error {
	b, err := vfs.ReadFile(r.dir.FS, storedir.CompleteFile, 1<<10)
	if errors.Is(err, os.ErrNotExist) {
		if last != storedir.UsedByC || r.latest == 0 {
			return nil
		}
		r.state = copyState{complete: r.latest, healed: r.latest}
		return r.saveState(r.state)
	}
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	if len(b) != completeSize || string(b[:8]) != completeMagic || le.Uint32(b[8:]) != storedir.Sum(b[12:]) {
		return fmt.Errorf("%s is damaged: remove it, and all copies of this node count as out of date", storedir.CompleteFile)
	}
	r.state = copyState{
		complete: sheep.Epoch(le.Uint32(b[12:])),
		healed:   sheep.Epoch(le.Uint32(b[20:])),
		forced:   sheep.Epoch(le.Uint32(b[24:])),
	}
	if last != storedir.Crashed && sheep.Epoch(le.Uint32(b[16:])) != r.latest {
		r.state = copyState{complete: r.latest, healed: r.latest}
		return r.saveState(r.state)
	}
	return nil
}

// A copyState is what the file "complete" says.
type copyState struct{ complete, healed, forced sheep.Epoch }

// Complete returns the last epoch in which all copies of this store were known to be up to
// date.
func (r *Records) Complete() sheep.Epoch {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.complete
}

// SetComplete durably records that all copies of this store are up to date in epoch e. The
// caller must have made these copies durable.
func (r *Records) SetComplete(e sheep.Epoch) error {
	return r.setState(func(c *copyState) { c.complete = e })
}

// Healed returns the last epoch in which all nodes were complete, and the last epoch that
// an operator forced.
func (r *Records) Healed() (healed, forced sheep.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.healed, r.state.forced
}

// SetHealed durably records the epochs that Healed returns.
func (r *Records) SetHealed(healed, forced sheep.Epoch) error {
	return r.setState(func(c *copyState) { c.healed, c.forced = healed, forced })
}

func (r *Records) setState(change func(*copyState)) error {
	if err := r.dir.Enter(); err != nil {
		return err
	}
	defer r.dir.Leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.state
	change(&state)
	if err := r.saveState(state); err != nil {
		return fmt.Errorf("record which epochs are complete: %w", err)
	}
	r.state = state
	return nil
}

func (r *Records) saveState(c copyState) error {
	le := binary.LittleEndian
	b := make([]byte, 12, completeSize)
	copy(b, completeMagic)
	for _, e := range []sheep.Epoch{c.complete, r.latest, c.healed, c.forced} {
		b = le.AppendUint32(b, uint32(e))
	}
	le.PutUint32(b[8:], storedir.Sum(b[12:]))
	return r.dir.ReplaceFile(storedir.CompleteFile, b)
}
