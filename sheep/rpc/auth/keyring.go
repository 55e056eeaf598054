package auth

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"sheepdog/sheep"
)

// A Keyring holds the keys of a key file. It uses the first key and accepts all. It is safe
// for concurrent use. A nil Keyring has no file and holds only None.
type Keyring struct {
	file string // set once

	changing sync.Mutex // held from the read of the keys to the installation of the new ones

	mu      sync.Mutex
	keys    []Key               // guarded by mu; never empty, and never changed in place
	watches map[*watch]struct{} // guarded by mu
}

// A watch waits for the retirement of a key.
type watch struct {
	key     Key
	retired func()
	once    sync.Once // spent by the call of retired, or by the end of the wait
}

// Load reads a key file. If the file does not exist, the ring holds only None. For the
// name NoFile or an empty one, Load returns the nil Keyring.
func Load(file string) (*Keyring, error) {
	if file == NoFile || file == "" {
		return nil, nil
	}
	file, err := filepath.Abs(file)
	if err != nil {
		return nil, err
	}
	r := newKeyring(file, []Key{None()})
	if err := r.Reload(); err != nil {
		return nil, err
	}
	return r, nil
}

// LoadForClient loads the file that the user has named, which must exist. If named is empty
// it loads the usual file. A user who may not read that one gets a ring with only None.
func LoadForClient(named, usual string) (*Keyring, error) {
	r, err := Load(cmp.Or(named, usual))
	switch {
	case named == "" && errors.Is(err, fs.ErrPermission):
		return newKeyring(usual, []Key{None()}), nil
	case named != "" && r != nil && r.Secret() == None():
		return nil, fileError("read", named, syscall.ENOENT)
	}
	return r, err
}

func newKeyring(file string, keys []Key) *Keyring {
	return &Keyring{file: file, keys: keys, watches: make(map[*watch]struct{})}
}

// Reload reads the file again. After an error the ring keeps its keys, so the loss of the
// file never opens a node.
func (r *Keyring) Reload() error {
	if r == nil {
		return nil
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	keys, err := readKeys(r.file)
	if errors.Is(err, fs.ErrNotExist) && r.Secret() == None() {
		return nil
	}
	if err != nil {
		return fileError("read", r.file, err)
	}
	r.install(keys)
	return nil
}

// install replaces the keys, and runs the watches of those that have left.
func (r *Keyring) install(keys []Key) {
	var due []*watch
	r.mu.Lock()
	r.keys = keys
	for w := range r.watches {
		if !slices.Contains(keys, w.key) {
			due = append(due, w)
			delete(r.watches, w)
		}
	}
	r.mu.Unlock()
	for _, w := range due {
		w.once.Do(w.retired)
	}
}

// OnRetire calls retired once, when k leaves the ring. If k is not in the ring, the call
// comes before OnRetire returns. retired does not run after stop has returned. It must
// neither call stop nor change the ring.
func (r *Keyring) OnRetire(k Key, retired func()) (stop func()) {
	if r == nil {
		return func() {}
	}
	w := &watch{key: k, retired: retired}
	r.mu.Lock()
	accepted := slices.Contains(r.keys, k)
	if accepted {
		r.watches[w] = struct{}{}
	}
	r.mu.Unlock()
	if !accepted {
		retired()
	}
	return func() {
		w.once.Do(func() {})
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.watches, w)
	}
}

// File returns the path of the key file, which may not exist yet. It is empty for nil.
func (r *Keyring) File() string {
	if r == nil {
		return ""
	}
	return r.file
}

// Open reports whether the ring accepts None.
func (r *Keyring) Open() bool { return slices.Contains(r.all(), None()) }

// Secret returns the first key other than None, or None if there is no such key.
func (r *Keyring) Secret() Key { return cmp.Or(r.all()...) }

// Opened returns another ring of the same file, which uses None and also accepts the keys
// of r. It does not write the file.
func (r *Keyring) Opened() *Keyring { return newKeyring(r.file, moveFirst(r.all(), None())) }

// String returns the fingerprints of the keys.
func (r *Keyring) String() string { return fmt.Sprint(r.all()) }

// Refused returns the error of a side whose key a node has not accepted. It matches
// sheep.ErrDenied, and names the file and the next step.
func (r *Keyring) Refused() error {
	file := cmp.Or(r.File(), DefaultFile)
	if r.primary() == None() {
		return fmt.Errorf("%w: the cluster asks for its key; copy the key file of a node to %s", sheep.ErrDenied, file)
	}
	return fmt.Errorf("%w: the key in %s is not the cluster's; copy the key file of a node there, or remove it if the cluster has none", sheep.ErrDenied, file)
}

func (r *Keyring) primary() Key { return r.all()[0] }

func (r *Keyring) all() []Key {
	if r == nil {
		return []Key{None()}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys
}

// find returns the first accepted key for which match is true.
func (r *Keyring) find(match func(Key) bool) (Key, bool) {
	for _, k := range r.all() {
		if match(k) {
			return k, true
		}
	}
	return Key{}, false
}
