package sheep

import (
	"errors"
	"time"
)

// A VDI is what every node knows of a virtual disk, without reading its inode.
type VDI struct {
	ID         VDIID
	Name       string
	SnapID     uint32
	Parent     VDIID
	Policy     Policy
	BlockShift uint8
	Hyper      bool // a hyper volume: its inode holds a B-tree
	Snapshot   bool // frozen: its data objects are read-only
	Deleted    bool // its number stays taken; its inode is empty
}

// Ref returns the policy and size of object id of v. Data and saved VM state have the
// VDI's policy. Metadata is always replicated: under an erasure code it has as many copies
// as the code has strips.
func (v VDI) Ref(id ObjectID) Ref {
	ref := Ref{ID: id, Policy: v.Policy, Size: id.Size(v.BlockShift)}
	if id.Metadata() {
		ref.Policy = Replicated(uint8(v.Policy.Width()))
	}
	return ref
}

// Defaults are what new VDIs are made of unless the client says otherwise.
type Defaults struct {
	Copies     uint8
	CopyPolicy uint8
	BlockShift uint8
	Recycle    bool // numbers of deleted families are used again
}

// A Lock is the state of the VDI lock of the wire protocol. It belongs to the
// gateways that asked, for their clients, and is not the ownership that orders
// writes.
type Lock struct {
	State        LockState
	Owner        Node        // if exclusive
	Life         Incarnation // of the owner, if the lock ends with it; else 0
	Session      uint64      // of that life, if the lock ends with that, too; else 0
	Holder       Holder      // if exclusive
	Participants []Participant
}

// A Tenure is an unbroken series of locks of a disk by one client. It outlasts the
// client's changes of gateway, and ends when another client locks the disk. The zero
// Tenure says that the cluster remembers no lock.
type Tenure struct {
	Writer uint64 `json:"writer"` // random number of the client; 0 if it has stated none
	Since  int64  `json:"since"`  // its first lock, in nanoseconds since 1970; 0 if locks were switched off since
}

// A Holder is the client that a gateway has taken a lock for. It is zero if that
// is not known: the gateway answers for the lock.
type Holder struct {
	Client Client
	Since  time.Time
}

// A LockState says how a VDI is locked. The numbers are the wire's: never renumber.
type LockState uint32

// The lock states.
const (
	Unlocked  LockState = 1
	Exclusive LockState = 2
	Shared    LockState = 3
)

// A Participant is one gateway that shares a VDI's lock.
type Participant struct {
	Node   Node
	State  ShareState
	Holder Holder
}

// A ShareState says what a participant's cached inode is worth. The numbers
// are the wire's: never renumber.
type ShareState uint32

// The states of a participant.
const (
	ShareModified    ShareState = 1
	ShareShared      ShareState = 2
	ShareInvalidated ShareState = 3
)

// A Ticket names a period in which the owner of a VDI holds back writes in its object
// cache. It is a random number other than 0. The cluster log ties it to a generation.
type Ticket uint64

// ErrNoTicket says that the cluster log knows no ticket of a VDI. It never crosses the wire.
var ErrNoTicket = errors.New("the cluster log knows of no cached writes")
