package access

import (
	"fmt"
	"net/netip"
	"time"

	"sheepdog/sheep"
)

// A Reason says why a client may not have a disk.
type Reason uint8

// The reasons.
const (
	InUse          Reason = iota // another client has the disk
	Blocked                      // the client is on the blocklist
	MachineBlocked               // its machine is
	Reserved                     // only other machines are allowed
	Evicted                      // it was on the blocklist after this connection had begun
	ReadOnly                     // no client may write
)

// A Refusal keeps a client off a disk. It matches sheep.ErrVDILocked. Its text names who stands
// in the way, and the command that changes that.
type Refusal struct {
	Disk   string
	Client sheep.Initiator
	Reason Reason

	Other   sheep.Attachment // of InUse: the holder; of Blocked and MachineBlocked: the entry
	Left    uint64           // of InUse: the log index at which the holder went away
	Allowed []netip.Addr     // of Reserved
}

func (r *Refusal) Error() string {
	disk, other, since := sheep.Printable(r.Disk), r.Other, r.Other.Since.UTC().Format(time.DateTime)+" UTC"
	switch r.Reason {
	case InUse:
		return fmt.Sprintf("%s is in use by %v through sheep %v since %s; 'dog vdi detach %s %v' ends that",
			disk, other.Client, other.Gateway, since, disk, other.Client)
	case Blocked:
		return fmt.Sprintf("%v is on the blocklist of %s, %s at %s; 'dog vdi blocklist clear %s %v' admits it again",
			other.Client, disk, other.State, since, disk, other.Client)
	case MachineBlocked:
		return fmt.Sprintf("machine %v is on the blocklist of %s since %s; 'dog vdi blocklist clear %s %v' admits it again",
			r.Client.Machine, disk, since, disk, r.Client.Machine)
	case Reserved:
		return fmt.Sprintf("%s is allowed only to the machines %v; 'dog vdi attach %s %v' adds this one",
			disk, r.Allowed, disk, r.Client.Machine)
	case ReadOnly:
		return fmt.Sprintf("%s is read-only and belongs to a mirror; see 'dog mirror status'", disk)
	}
	return fmt.Sprintf("%v has lost %s since this connection began; open the volume anew", r.Client, disk)
}

// Unwrap returns sheep.ErrProtected for ReadOnly, and otherwise sheep.ErrVDILocked.
func (r *Refusal) Unwrap() error {
	if r.Reason == ReadOnly {
		return sheep.ErrProtected
	}
	return sheep.ErrVDILocked
}

// about enters the name of the disk into err, if that is a *Refusal.
func about(disk string, err error) error {
	if r, ok := err.(*Refusal); ok {
		r.Disk = disk
	}
	return err
}
