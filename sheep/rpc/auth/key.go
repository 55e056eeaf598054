package auth

import (
	"cmp"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// The bounds of a key's text, in bytes.
const (
	minKey = 16
	maxKey = 1024
)

// noKey is the text of None, in a key file and in place of a file's name.
const noKey = "none"

// A Key is a secret of a cluster. It prints as its fingerprint. The zero Key is None.
type Key struct{ secret string }

// None returns the key of an open cluster. Everybody knows it.
func None() Key { return Key{} }

// NewKey returns a key of 256 random bits.
func NewKey() Key {
	var b [32]byte
	rand.Read(b[:])
	return Key{base64.StdEncoding.EncodeToString(b[:])}
}

// parseKey parses a line of a key file. Its errors do not quote the line.
func parseKey(text string) (Key, error) {
	switch {
	case text == noKey:
		return None(), nil
	case len(text) < minKey || len(text) > maxKey:
		return Key{}, fmt.Errorf("a key has %d to %d characters, not %d", minKey, maxKey, len(text))
	case strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }):
		return Key{}, errors.New("a key consists of printable ASCII characters")
	case strings.TrimSpace(text) != text || text[0] == '#':
		return Key{}, errors.New("a key neither begins with # nor has blanks at its ends")
	}
	return Key{text}, nil
}

// text is the inverse of parseKey.
func (k Key) text() string { return cmp.Or(k.secret, noKey) }

// String returns the fingerprint of k, which is public.
func (k Key) String() string {
	if k == None() {
		return noKey
	}
	return hex.EncodeToString(k.derive("fingerprint")[:8])
}

// derive returns the 32 bytes of k for one purpose.
func (k Key) derive(purpose string) []byte {
	return must(hkdf.Key(sha256.New, []byte(k.text()), nil, "sheepdog 1 "+purpose, 32))
}

// must is for functions of package crypto that fail only on arguments of a wrong size.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
