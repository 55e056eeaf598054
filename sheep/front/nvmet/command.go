package nvmet

import (
	"bytes"
	"context"
	"errors"
	"syscall"

	"sheepdog/sheep/base/nvme"
)

// A command is an entry of a submission queue.
//
//	offset  size  field
//	     0     1  opcode
//	     1     1  flags; the low two bits fuse commands
//	     2     2  id
//	     4     4  namespace; of a fabrics command, its type
//	    24     8  offset of the data in the capsule
//	    32     4  length of the data
//	    39     1  where the data is
//	    40    24  words 10 to 15, laid out by the opcode
type command [64]byte

// The opcodes: never renumber.
const (
	opFlush       = 0x00
	opWrite       = 0x01
	opRead        = 0x02
	opWriteZeroes = 0x08
	opDataset     = 0x09
	opRegister    = 0x0d
	opReport      = 0x0e
	opAcquire     = 0x11
	opRelease     = 0x15

	opGetLog      = 0x02
	opIdentify    = 0x06
	opAbort       = 0x08
	opSetFeatures = 0x09
	opGetFeatures = 0x0a
	opEvent       = 0x0c
	opKeepAlive   = 0x18

	opFabrics      = 0x7f
	fabricsSet     = 0x00
	fabricsConnect = 0x01
	fabricsGet     = 0x04
	fabricsSend    = 0x05
	fabricsFetch   = 0x06
)

// Where the data of a command is: never renumber.
const (
	inCapsule   = 0x01
	inTransport = 0x5a
)

// allNamespaces stands for the id of each namespace.
const allNamespaces = 0xffffffff

func (c *command) opcode() byte      { return c[0] }
func (c *command) id() uint16        { return le.Uint16(c[2:]) }
func (c *command) namespace() uint32 { return le.Uint32(c[4:]) }
func (c *command) length() uint64    { return uint64(le.Uint32(c[32:])) }
func (c *command) word(n int) uint32 { return le.Uint32(c[4*n:]) }

// flag reports whether a bit of word n is set.
func (c *command) flag(n, bit int) bool { return c.word(n)>>bit&1 != 0 }

// blocks returns the first block and the number of blocks of a read, a write or a write of zeroes.
func (c *command) blocks() (first, n uint64) { return le.Uint64(c[40:]), uint64(le.Uint16(c[48:])) + 1 }

// durable reports whether the command forces unit access.
func (c *command) durable() bool { return c.flag(12, 30) }

// A status is the outcome of a command: its type in the high byte, and its code in the low one.
type status uint16

// The statuses: never renumber.
const (
	success          status = 0x000
	invalidOpcode    status = 0x001
	invalidField     status = 0x002
	internalError    status = 0x006
	invalidNamespace status = 0x00b
	outOfSequence    status = 0x00c
	invalidLength    status = 0x00f
	invalidDataKind  status = 0x011
	invalidOffset    status = 0x016
	hostIDFormat     status = 0x018
	writeProtected   status = 0x020
	transportError   status = 0x022
	outOfRange       status = 0x080
	noCapacity       status = 0x081
	conflict         status = 0x083 // with a reservation
	tooManyEvents    status = 0x105
	invalidLog       status = 0x109
	notSaveable      status = 0x10d
	notChangeable    status = 0x10e
	connectFormat    status = 0x180
	connectBusy      status = 0x181
	connectParameter status = 0x182
	connectHost      status = 0x184
	unproven         status = 0x191
	accessDenied     status = 0x286
	pathChanges      status = 0x303 // asymmetric access transition
)

// These outcomes are not sent.
const (
	parked    status = 0xfffe // somebody else completes the command later
	abandoned status = 0xffff // the controller ends, and the host repeats the command elsewhere
)

// field returns s as a completion has it. A host repeats a failed command unless the field forbids
// that. The repetition of a flush would succeed, and hide that writes are lost.
func (s status) field() uint16 {
	const doNotRetry = 1 << 15
	switch s {
	case success, transportError, connectBusy, pathChanges:
		return uint16(s) << 1
	}
	return uint16(s)<<1 | doNotRetry
}

// statusOf returns the outcome for the error of a device.
func statusOf(err error) status {
	switch {
	case err == nil:
		return success
	case errors.Is(err, errYields):
		return pathChanges
	case errors.Is(err, syscall.ESHUTDOWN), errors.Is(err, errStopped), errors.Is(err, context.Canceled):
		return abandoned
	case errors.Is(err, nvme.ErrConflict):
		return conflict
	case errors.Is(err, nvme.ErrField):
		return invalidField
	case errors.Is(err, syscall.ENOSPC):
		return noCapacity
	case errors.Is(err, syscall.EPERM):
		return accessDenied
	case errors.Is(err, syscall.ENOENT):
		return invalidNamespace
	}
	return internalError
}

// text returns the string in a field that is padded with NULs.
func text(field []byte) string {
	before, _, _ := bytes.Cut(field, []byte{0})
	return string(before)
}

// putASCII fills a field that is padded with spaces.
func putASCII(field []byte, s string) {
	for i := copy(field, s); i < len(field); i++ {
		field[i] = ' '
	}
}
