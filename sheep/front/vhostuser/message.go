package vhostuser

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

var le = binary.LittleEndian

// The requests of a front end: never renumber.
const (
	reqGetFeatures         = 1
	reqSetFeatures         = 2
	reqSetOwner            = 3
	reqResetOwner          = 4
	reqSetMemTable         = 5
	reqSetLogBase          = 6
	reqSetLogFD            = 7
	reqSetVringNum         = 8
	reqSetVringAddr        = 9
	reqSetVringBase        = 10
	reqGetVringBase        = 11
	reqSetVringKick        = 12
	reqSetVringCall        = 13
	reqSetVringErr         = 14
	reqGetProtocolFeatures = 15
	reqSetProtocolFeatures = 16
	reqGetQueueNum         = 17
	reqSetVringEnable      = 18
	reqSetBackendFD        = 21
	reqGetConfig           = 24
	reqSetConfig           = 25
	reqGetInflightFD       = 31
	reqSetInflightFD       = 32
	reqGetMaxMemSlots      = 36
	reqAddMemRegion        = 37
	reqRemoveMemRegion     = 38
)

// backendConfigChanged is the only request that the server sends to a front end.
const backendConfigChanged = 2

// The flags of a message: never renumber.
const (
	flagVersion   = 1
	versionMask   = 3
	flagReply     = 4
	flagNeedReply = 8
)

// The features of the protocol: never renumber.
const (
	protocolMultiQueue = 1 << 0
	protocolSharedLog  = 1 << 1
	protocolReplyAck   = 1 << 3
	protocolBackendReq = 1 << 5
	protocolConfig     = 1 << 9
	protocolInflight   = 1 << 12
	protocolMemSlots   = 1 << 15

	offeredProtocol = protocolMultiQueue | protocolSharedLog | protocolReplyAck | protocolBackendReq |
		protocolConfig | protocolInflight | protocolMemSlots
)

const (
	headerSize = 12
	maxPayload = 4096
	maxFDs     = 8
	noFD       = -1
)

var errProtocol = errors.New("the front end breaks the protocol")

// A message is a request or a reply. File descriptors come with it as ancillary data.
//
//	offset  size  field
//	     0     4  request
//	     4     4  flags
//	     8     4  length of the payload, which follows
type message struct {
	request, flags uint32
	payload        []byte
	fds            []int // the message owns them until takeFD or close
}

// readMessage reads the next message. The caller closes it.
func readMessage(socket *net.UnixConn) (*message, error) {
	m := new(message)
	header, err := m.read(socket, headerSize)
	if err == nil {
		m.request, m.flags = le.Uint32(header), le.Uint32(header[4:])
		if n := le.Uint32(header[8:]); m.flags&versionMask == flagVersion && n <= maxPayload {
			m.payload, err = m.read(socket, int(n))
		} else {
			err = fmt.Errorf("%w: header %x", errProtocol, header)
		}
	}
	if err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

// read reads n bytes, and adds the descriptors that come with them to m.
func (m *message) read(socket *net.UnixConn, n int) ([]byte, error) {
	p, oob := make([]byte, n), make([]byte, unix.CmsgSpace(4*maxFDs))
	for rest := p; len(rest) > 0; {
		got, oobLen, flags, _, err := socket.ReadMsgUnix(rest, oob)
		if err != nil {
			return nil, err
		}
		controls, _ := unix.ParseSocketControlMessage(oob[:oobLen]) // the kernel has written them
		for _, c := range controls {
			if fds, err := unix.ParseUnixRights(&c); err == nil {
				m.fds = append(m.fds, fds...)
			}
		}
		if len(m.fds) > maxFDs || flags&unix.MSG_CTRUNC != 0 {
			return nil, fmt.Errorf("%w: too many file descriptors", errProtocol)
		}
		rest = rest[got:]
	}
	return p, nil
}

// encode returns the header and the payload.
func (m *message) encode() []byte {
	b := le.AppendUint32(nil, m.request)
	b = le.AppendUint32(b, m.flags|flagVersion)
	b = le.AppendUint32(b, uint32(len(m.payload)))
	return append(b, m.payload...)
}

func (m *message) write(socket *net.UnixConn) error {
	var oob []byte
	if len(m.fds) > 0 {
		oob = unix.UnixRights(m.fds...)
	}
	_, _, err := socket.WriteMsgUnix(m.encode(), oob, nil)
	return err
}

func (m *message) u32(off int) uint32 { return le.Uint32(m.payload[off:]) }
func (m *message) u64(off int) uint64 { return le.Uint64(m.payload[off:]) }

// takeFD passes the first descriptor to the caller. It returns noFD if there is none.
func (m *message) takeFD() int {
	if len(m.fds) == 0 {
		return noFD
	}
	fd := m.fds[0]
	m.fds = m.fds[1:]
	return fd
}

func (m *message) close() {
	for _, fd := range m.fds {
		closeFD(fd)
	}
	m.fds = nil
}

func closeFD(fd int) {
	if fd != noFD {
		unix.Close(fd)
	}
}
