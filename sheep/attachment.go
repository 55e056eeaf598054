package sheep

import (
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// The kinds of clients, as logs and reports have them: never rename.
const (
	KindNative    = "native"
	KindNBD       = "nbd"
	KindNVMe      = "nvme"
	KindVhostUser = "vhost-user"
	KindSheepfs   = "sheepfs"
	KindLibrary   = "library"
	KindCommand   = "dog"
)

// An Initiator is the identity of a client. It outlasts the client's connections. Each front
// door fills in what it can find out.
type Initiator struct {
	Kind    string     `json:"kind"`
	Machine netip.Addr `json:"machine"`
	Name    string     `json:"name,omitzero"`    // stated by the client, or by its certificate; of NVMe, the NQN
	Token   uint64     `json:"token,omitzero"`   // random number of a mount or a command
	Process Process    `json:"process,omitzero"` // known only if a sheep runs on the machine; with a Name, only Boot
}

// A Process identifies a program on the machine of a sheep, even after its number is reused.
type Process struct {
	Boot      uint64 `json:"boot"`      // a part of the kernel's boot id
	Namespace uint64 `json:"namespace"` // inode of the name space in which PID counts
	PID       uint32 `json:"pid"`       // 0 if the gateway sees only the control group
	Start     uint64 `json:"start"`     // clock ticks since the boot, or 0; without PID, the id of the control group
}

// Is reports whether i and other may be the same client. A token decides alone. Otherwise the
// kinds and the names must be equal, and so must the processes. Only a sheep on the client's
// machine sees a process, so an unknown one matches every process of its machine. The paths of an
// NVMe host may come from several addresses, so its NQN is all that counts.
func (i Initiator) Is(other Initiator) bool {
	switch {
	case i.Token != 0 || other.Token != 0:
		return i.Token == other.Token
	case i.Kind != other.Kind || i.Name != other.Name:
		return false
	case i.Kind == KindNVMe:
		return true
	case i.Process.Boot != 0 && other.Process.Boot != 0:
		return i.Process == other.Process
	}
	return i.Machine == other.Machine
}

// Resembles reports whether only the machine speaks for Is: a sheep has seen the process of one of
// the two, and none that of the other. Native clients are exempt, because only their locks name them.
func (i Initiator) Resembles(other Initiator) bool {
	return i.Process != other.Process && i.Token == 0 && i.Name == "" && i.Kind != KindNative && i.Is(other)
}

// FailsOver reports whether the client uses package failover. It keeps its map in memory, and
// closes a connection whenever it changes its sheep.
func (i Initiator) FailsOver() bool { return i.Kind == KindSheepfs || i.Kind == KindLibrary }

// Exact reports whether no other client of the machine can have this identity.
func (i Initiator) Exact() bool { return i.Token != 0 || i.Name != "" || i.Process.PID != 0 }

// String returns the word by which an operator names the client, such as nbd@10.0.0.9,
// nbd:web1@10.0.0.9 or vhost-user:pid4711@10.0.0.1.
func (i Initiator) String() string {
	var detail string
	switch {
	case i.Token != 0:
		detail = fmt.Sprintf(":%08x", i.Token>>32)
	case i.Name != "":
		detail = ":" + i.Name
	case i.Process.PID != 0:
		detail = fmt.Sprintf(":pid%d", i.Process.PID)
	case i.Process.Start != 0:
		detail = fmt.Sprintf(":cgroup%d", i.Process.Start)
	}
	return fmt.Sprintf("%s%s@%v", i.Kind, detail, i.Machine)
}

// MaxClientName bounds the name of an NBD client, in bytes.
const MaxClientName = 64

// ValidClientName reports whether name has 1 to MaxClientName letters, digits, dots, dashes
// and underscores.
func ValidClientName(name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
	return name != "" && len(name) <= MaxClientName && strings.Trim(name, allowed) == ""
}

// An AttachmentState says how a client stands to a disk. The words are those of reports:
// never rename.
type AttachmentState string

// The states of an attachment. A client in one of the last three is on the blocklist.
const (
	Attached  AttachmentState = "attached"  // it may change the disk
	Away      AttachmentState = "away"      // attached, but its connections have broken
	Detached  AttachmentState = "detached"  // an operator has ended its attachment
	Displaced AttachmentState = "displaced" // another client took the disk while it stayed away
	Refused   AttachmentState = "refused"   // it tried to write while another client had the disk
)

// Holds reports whether the client has the disk.
func (s AttachmentState) Holds() bool { return s == Attached || s == Away }

// Blocked reports whether the client is on the blocklist.
func (s AttachmentState) Blocked() bool { return s == Detached || s == Displaced || s == Refused }

// An Attachment is the entry of the cluster log for one client of a disk.
type Attachment struct {
	Client  Initiator       `json:"client"`
	State   AttachmentState `json:"state"`
	Gateway netip.AddrPort  `json:"gateway"` // the last one that the client has used
	Since   time.Time       `json:"since"`   // it attached then, or came on the blocklist
}

// A MachineRule is an operator's decision on all clients of one machine.
type MachineRule struct {
	Machine netip.Addr `json:"machine"`
	Allowed bool       `json:"allowed"` // false puts the machine on the blocklist
	Since   time.Time  `json:"since"`
}

// A DiskAccess says who has a disk, and who may have it. If a disk has allowed machines, no other
// machine may open it.
type DiskAccess struct {
	Shared      bool          `json:"shared"`      // several clients may write at once
	Attachments []Attachment  `json:"attachments"` // with the clients on the blocklist; the newest first
	Machines    []MachineRule `json:"machines"`
	ReadOnly    bool          `json:"read_only,omitempty"` // no client may write; the copy of a mirror is so
}

// An AccessOrder is what an operator does to the DiskAccess. The numbers are the wire's:
// never renumber.
type AccessOrder uint8

// The orders. A holder is the address of a machine, or Initiator.String of a client.
const (
	OrderAllow     AccessOrder = 1 // allows the machine, and takes it and its clients off the blocklist
	OrderDetach    AccessOrder = 2 // ends the attachments of the holder, and puts it on the blocklist
	OrderUnblock   AccessOrder = 3 // takes the holder off the blocklist; without a holder, everybody
	OrderShare     AccessOrder = 4 // lets several clients write at once; it has no holder
	OrderUnshare   AccessOrder = 5 // the opposite
	OrderProtect   AccessOrder = 6 // lets no client write; it has no holder, and fails while a client has the disk
	OrderUnprotect AccessOrder = 7 // the opposite
)

func (o AccessOrder) String() string {
	if names := [...]string{1: "allow", "detach", "unblock", "share", "unshare", "protect", "unprotect"}; o > 0 && int(o) < len(names) {
		return names[o]
	}
	return fmt.Sprintf("order %d", uint8(o))
}
