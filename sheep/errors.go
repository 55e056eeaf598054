package sheep

import (
	"errors"
	"fmt"
	"slices"
)

// Conditions that more than one part knows. sheep/rpc/proto has the table that
// carries them over the wire.
var (
	ErrNoObject      = errors.New("no object found")
	ErrIO            = errors.New("I/O error")
	ErrInvalid       = errors.New("invalid parameters")
	ErrSystem        = errors.New("system error")
	ErrNoSpace       = errors.New("server has no space for new objects")
	ErrReadOnly      = errors.New("object is read-only")
	ErrHalt          = errors.New("IO has halted as there are not enough living nodes")
	ErrNoVDI         = errors.New("no VDI found")
	ErrNoTag         = errors.New("failed to find requested tag")
	ErrVDIExists     = errors.New("VDI exists already")
	ErrVDILocked     = errors.New("VDI is already locked")
	ErrFullVDI       = errors.New("maximum number of VDIs reached")
	ErrWaitForFormat = errors.New("waiting for cluster to be formatted")
	ErrWaitForJoin   = errors.New("waiting for other nodes to join cluster")
	ErrStartup       = errors.New("system is still booting")
	ErrShutdown      = errors.New("system is shutting down")
	ErrKilled        = errors.New("node is killed")
	ErrNetwork       = errors.New("network error between sheep")
	ErrNotSupported  = errors.New("operation is not supported")
	ErrInvalidated   = errors.New("inode object is invalidated")
	ErrNoMemory      = errors.New("out of memory on server")
	ErrVersion       = errors.New("protocol version mismatch")
	ErrBufferSmall   = errors.New("the buffer is too small")
	ErrAgain         = errors.New("ask to try again")
	ErrCluster       = errors.New("cluster driver error")
	ErrDenied        = errors.New("permission denied")
	ErrNotOwner      = errors.New("this gateway does not own the VDI")
	ErrStaleOwner    = errors.New("the ownership of the VDI has moved on")
	ErrLostWrites    = errors.New("writes that were not flushed are lost")
	ErrStaleCopy     = errors.New("the copy is not yet known to be up to date")

	// ErrProtected refuses a change of a volume that only the cluster may change. It matches ErrVDILocked.
	ErrProtected = fmt.Errorf("%w: it is read-only and belongs to a mirror; see 'dog mirror status'", ErrVDILocked)

	// ErrOvertaken refuses a change on a connection that is older than its client's latest
	// claim elsewhere. The client may have given the change up and written newer data. Only
	// the client knows, so the server closes the connection without an answer.
	ErrOvertaken = errors.New("the client has moved to a newer connection")
)

// A StaleEpochError says that a request was sent in another epoch than its
// receiver's.
type StaleEpochError struct {
	Sent    Epoch // the sender's
	Current Epoch // the receiver's
}

func (e *StaleEpochError) Error() string {
	return fmt.Sprintf("request has epoch %d, this node is at %d", e.Sent, e.Current)
}

// errStaleEpoch stands for every StaleEpochError in the table of retries.
var errStaleEpoch = errors.New("stale epoch")

// Is makes the table of retries match e.
func (e *StaleEpochError) Is(target error) bool { return target == errStaleEpoch }

// A LostWritesError says that deferred writes to a VDI were lost. It matches
// ErrLostWrites. Flushes fail because of them until Acked has been called.
type LostWritesError struct {
	VDI    VDIID
	Why    string
	Forget func() // is called by Acked
}

func (e *LostWritesError) Error() string {
	return fmt.Sprintf("flush VDI %v: %s: %v", e.VDI, e.Why, ErrLostWrites)
}

// Is reports whether target is ErrLostWrites.
func (e *LostWritesError) Is(target error) bool { return target == ErrLostWrites }

// IsAny reports whether err matches one of targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// Acked records that a client has received the write loss in err, or that the cluster log
// has it. Later flushes no longer report that loss. Acked ignores other errors.
func Acked(err error) {
	if e, ok := errors.AsType[*LostWritesError](err); ok {
		e.Forget()
	}
}

// A NotOwnerError says that another gateway owns the VDI. It matches ErrNotOwner.
type NotOwnerError struct {
	VDI   VDIID
	Owner Node
}

func (e *NotOwnerError) Error() string {
	return fmt.Sprintf("VDI %v is owned by %v", e.VDI, e.Owner)
}

// Is reports whether target is ErrNotOwner.
func (e *NotOwnerError) Is(target error) bool { return target == ErrNotOwner }

// ErrUnchanged means that a disk is plugged or unplugged already.
var ErrUnchanged = errors.New("nothing has changed")

// A StallError says that an operation on a disk could not go on. It matches ErrHalt.
type StallError struct {
	Reason string
}

func (e *StallError) Error() string { return e.Reason }

// Is reports whether target is ErrHalt.
func (e *StallError) Is(target error) bool { return target == ErrHalt }
