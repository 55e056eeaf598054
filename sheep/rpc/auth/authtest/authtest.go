// Package authtest makes cluster keys for tests. Each key has its file in a temporary
// directory. So no test touches the key file of the machine.
package authtest

import (
	"errors"
	"path/filepath"
	"testing"

	"sheepdog/sheep/rpc/auth"
)

// NewKeyring returns a ring with a new key.
func NewKeyring(t testing.TB) *auth.Keyring {
	t.Helper()
	keys := OpenKeyring(t)
	if err := errors.Join(auth.Create(keys.File()), keys.Reload()); err != nil {
		t.Fatal(err)
	}
	return keys
}

// OpenKeyring returns a ring whose file does not exist yet.
func OpenKeyring(t testing.TB) *auth.Keyring {
	t.Helper()
	keys, err := auth.Load(filepath.Join(t.TempDir(), "cluster.key"))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// Rotate gives all rings the same new key, and retires their others.
func Rotate(t testing.TB, rings ...*auth.Keyring) {
	t.Helper()
	key := auth.NewKey()
	for step := auth.Accept; step <= auth.Retire; step++ {
		for _, r := range rings {
			if err := r.Apply(auth.Change{Step: step, Key: key}); err != nil {
				t.Fatal(err)
			}
		}
	}
}
