package gossip

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"sheepdog/sheep"
)

// errKey ends the search of a new node that cannot get into a cluster with the key that it
// has. A node that knows its cluster goes on asking: a refusal is not authenticated, and
// the operator can mend the key file while the node runs.
var errKey = errors.New("this node needs the right cluster key")

// checkKey returns errKey if this node, whose seeds name no cluster, waits in vain.
func (d *Driver) checkKey(seeds []seed) error {
	founder := len(seeds) == 0
	for _, s := range seeds {
		if errors.Is(s.err, sheep.ErrDenied) {
			return fmt.Errorf("%w: seed %s: %w", errKey, s.addr, d.cfg.Keys.Refused())
		}
		founder = founder || s.status.Life == d.inc.String()
	}
	if founder && d.cfg.NoOpenFounding && d.cfg.Keys.Open() {
		return fmt.Errorf("%w: run 'dog key new' on one machine and copy %s to the others, or say --insecure", errKey, d.cfg.Keys.File())
	}
	return nil
}

// maxKeylessRequest bounds what a closed node reads of a plain stream, in bytes.
const maxKeylessRequest = 4 << 10

// askForKey answers a control request without TLS, so that its sender can tell its operator
// what is missing. The first byte of the preamble has been read.
func askForKey(conn net.Conn) {
	in := bufio.NewReader(io.LimitReader(conn, maxKeylessRequest))
	rest := make([]byte, preambleSize-1)
	if _, err := io.ReadFull(in, rest); err != nil || rest[len(preambleMagic)-1] != streamControl {
		return
	}
	if req, err := http.ReadRequest(in); err == nil {
		req.Body.Close() // reads the rest: a close with unread bytes would reset the stream
		refusal := http.Response{StatusCode: http.StatusUnauthorized, ProtoMajor: 1, ProtoMinor: 1, Close: true}
		_ = refusal.Write(conn) // fails only if the sender has gone
	}
}
