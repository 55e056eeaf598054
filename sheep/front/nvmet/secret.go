package nvmet

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"strings"
)

// hashes are the functions of DH-HMAC-CHAP by their ids: never renumber.
var hashes = [...]func() hash.Hash{1: sha256.New, 2: sha512.New384, 3: sha512.New}

// A secret is what nvme gen-dhchap-key prints: DHHC-1:0T:KEY:, where T is the id of a hash or 0, and
// KEY is the base64 of the key and its CRC-32.
type secret struct {
	key       []byte
	transform byte // binds the key to an NQN; 0 if the key is used as it is
}

var errSecret = errors.New("this is no secret of nvme gen-dhchap-key")

func parseSecret(s string) (secret, error) {
	fields := strings.Split(s, ":")
	if len(fields) != 4 || fields[0] != "DHHC-1" || len(fields[1]) != 2 || fields[1] < "00" || fields[1] > "03" || fields[3] != "" {
		return secret{}, errSecret
	}
	b, err := base64.StdEncoding.DecodeString(fields[2])
	n := len(b) - crc32.Size
	if err != nil || n != 32 && n != 48 && n != 64 || le.Uint32(b[n:]) != crc32.ChecksumIEEE(b[:n]) {
		return secret{}, errSecret
	}
	return secret{b[:n], fields[1][1] - '0'}, nil
}

// keyOf returns the key with which the owner of an NQN proves the secret.
func (s secret) keyOf(nqn string) []byte {
	if s.transform == 0 {
		return s.key
	}
	mac := hmac.New(hashes[s.transform], s.key)
	mac.Write([]byte(nqn + "NVMe-over-Fabrics"))
	return mac.Sum(nil)
}

// A Keyring holds the secrets of the hosts that may connect. Its zero value has none.
type Keyring struct {
	hosts map[string]secrets // by NQN
}

// secrets are what a host proves, and what the target proves to it. The second may be zero.
type secrets struct{ host, target secret }

// ParseKeyring parses lines with the NQN of a host, its secret, and perhaps a secret that the target
// proves to that host. Empty lines and those that begin with # are comments. An error names the
// line, and never a secret.
func ParseKeyring(text string) (Keyring, error) {
	ring, number := Keyring{make(map[string]secrets)}, 0
	for line := range strings.Lines(text) {
		number++
		if fields := strings.Fields(line); len(fields) > 0 && !strings.HasPrefix(fields[0], "#") {
			if err := ring.add(fields); err != nil {
				return Keyring{}, fmt.Errorf("line %d: %w", number, err)
			}
		}
	}
	return ring, nil
}

func (k Keyring) add(fields []string) (err error) {
	if len(fields) < 2 || len(fields) > 3 || !ValidNQN(fields[0]) {
		return errors.New("it must have the NQN of a host, its secret, and at most one more secret")
	}
	if _, twice := k.hosts[fields[0]]; twice {
		return errors.New("an earlier line has the same host")
	}
	var s secrets
	if s.host, err = parseSecret(fields[1]); err == nil && len(fields) == 3 {
		s.target, err = parseSecret(fields[2])
	}
	k.hosts[fields[0]] = s
	return err
}
