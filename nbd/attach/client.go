package attach

import (
	"crypto/rand"
	"strings"
)

const (
	// clientSuffix precedes the name of a client in the name of an export.
	clientSuffix = "/client="

	// clientFragment precedes that name in the URI that the kernel keeps for a device.
	clientFragment = "#client="
)

// newClient returns a name for a new device. By that name a cluster recognizes the device at
// each sheep, whichever process has made the connection.
func newClient() string { return "dev-" + strings.ToLower(rand.Text()[:10]) }

// withClient returns the name under which a client opens an export. An export that names a
// client already stays as it is.
func withClient(export, client string) string {
	if client == "" || strings.Contains(export, clientSuffix) {
		return export
	}
	return export + clientSuffix + client
}

// open chooses the export, under the name of the client if the server takes such names. A
// sheep that announces Grows does. open asks first and makes one attempt: a second attempt
// without the name would take a fenced device past the blocklist.
func (t negotiation) open(export, client string) (Info, error) {
	info, err := t.ask(optInfo, export)
	if err != nil {
		return Info{}, err
	}
	if info.Grows {
		export = withClient(export, client)
	}
	return t.ask(optGo, export)
}
