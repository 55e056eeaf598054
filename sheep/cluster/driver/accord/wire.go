package accord

import (
	"encoding/binary"
	"errors"
	"io"
)

var le = binary.LittleEndian

// Numbers of Accord's protocol: never renumber.
const (
	headerSize = 32

	kindReply = 1
	kindEvent = 2

	opWrite = 0
	opWatch = 9

	flagCreate = 2    // a write replaces the whole file
	watchAll   = 0xff // the mask of all changes of a file

	eventCreated = 0x001 // a write with flagCreate: path, data
	eventJoined  = 0x100 // a new connection: its id, the ids of all
)

// maxBody bounds the body of a frame, in bytes. No sheep writes more.
const maxBody = 1 << 20

var errMalformed = errors.New("the server does not speak Accord's protocol")

// A frame is a reply or an event. Requests have the same layout. Integers are
// little-endian.
//
//	offset  size  field
//	     0     1  version: 0
//	     1     1  kind: 0 for a request
//	     4     4  length of the body
//	     8     8  offset in the file
//	    16     4  id of the request or the watch
//	    20     2  operation, result or event
//	    22     2  flags
//	    24     4  length of the data to write
//	    32        body: arguments, each after four bytes of length
type frame struct {
	kind uint8
	code uint16
	args [][]byte
}

// is reports whether f is the event, with its two arguments.
func (f frame) is(event uint16) bool {
	return f.kind == kindEvent && f.code == event && len(f.args) == 2
}

func readFrame(r io.Reader) (frame, error) {
	var h [headerSize]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return frame{}, err
	}
	if h[0] != 0 || le.Uint32(h[4:]) > maxBody {
		return frame{}, errMalformed
	}
	body := make([]byte, le.Uint32(h[4:]))
	if _, err := io.ReadFull(r, body); err != nil {
		return frame{}, err
	}
	f := frame{kind: h[1], code: le.Uint16(h[20:])}
	for len(body) > 0 {
		if len(body) < 4 || le.Uint32(body) > uint32(len(body)-4) {
			return frame{}, errMalformed
		}
		end := 4 + le.Uint32(body)
		f.args, body = append(f.args, body[4:end]), body[end:]
	}
	return f, nil
}

func writeRequest(id uint32, path string, data []byte) []byte {
	b := request(id, opWrite, path, data)
	le.PutUint16(b[22:], flagCreate)
	le.PutUint32(b[24:], uint32(len(data)))
	return b
}

func watchRequest(id uint32, path string, mask uint32) []byte {
	return request(id, opWatch, path, le.AppendUint32(nil, mask))
}

// request encodes a request with a path and one more argument. The server checks nothing,
// so a wrong length here would end the service for all clients.
func request(id uint32, op uint8, path string, arg []byte) []byte {
	b := make([]byte, headerSize)
	for _, a := range [][]byte{[]byte(path + "\x00"), arg} {
		b = append(le.AppendUint32(b, uint32(len(a))), a...)
	}
	le.PutUint32(b[4:], uint32(len(b)-headerSize))
	le.PutUint32(b[16:], id)
	b[20] = op
	return b
}
