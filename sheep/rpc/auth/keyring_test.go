package auth_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/tests/lib/tier"
)

const first, second = "the first key of a test", "the second key of a test"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// ring returns the ring of a file with the given lines.
func ring(t *testing.T, lines ...string) *auth.Keyring {
	t.Helper()
	r := authtest.OpenKeyring(t)
	check(t, rewrite(r, lines...))
	return r
}

func rewrite(r *auth.Keyring, lines ...string) error {
	return errors.Join(os.WriteFile(r.File(), []byte(strings.Join(lines, "\n")), 0o600), r.Reload())
}

func TestAGroupMayReadTheKeyFileAlsoAfterARotation(t *testing.T) {
	for _, mode := range []fs.FileMode{0o600, 0o640, 0o440} {
		r := ring(t, first)
		check(t, os.Chmod(r.File(), mode))
		check(t, r.Reload())
		authtest.Rotate(t, r)
		if info, err := os.Stat(r.File()); err != nil || info.Mode() != mode {
			t.Errorf("a file of mode %v has become %v, %v", mode, info.Mode(), err)
		}
	}
}

func TestADamagedKeyFileChangesNothing(t *testing.T) {
	write := func(text string) func(string) error {
		return func(file string) error { return os.WriteFile(file, []byte(text), 0o600) }
	}
	for want, damage := range map[string]func(file string) error{
		"no such file":    os.Remove,
		"holds no key":    write("# a comment\n\n"),
		"line 2":          write(second + "\nshort"),
		"printable ASCII": write(second + "\x1b"),
		"(mode 0644)":     func(file string) error { return os.Chmod(file, 0o644) },
		"(mode 0660)":     func(file string) error { return os.Chmod(file, 0o660) },
		"no regular file": func(file string) error { return errors.Join(os.Remove(file), syscall.Mkfifo(file, 0o600)) },
	} {
		r := ring(t, first)
		before := r.String()
		check(t, damage(r.File()))
		got := fmt.Sprint(r.Reload())
		if !strings.Contains(got, want) || !strings.Contains(got, r.File()) || strings.Contains(got, second) || r.String() != before {
			t.Errorf("got %q and the keys %v, want %q and %v", got, r, want, before)
		}
	}
}

func TestCreateKeepsAnExistingKey(t *testing.T) {
	r := ring(t, first)
	err := auth.Create(r.File())
	if text, _ := os.ReadFile(r.File()); !errors.Is(err, fs.ErrExist) || string(text) != first {
		t.Errorf("got %v and the file %q", err, text)
	}
}

func TestAChangeKeepsTheOwnerOfTheFile(t *testing.T) {
	r := ring(t, first)
	if err := os.Chown(r.File(), 1234, 1234); err != nil {
		tier.Skip(t, tier.Root, "only root gives files away: %v", err)
	}
	authtest.Rotate(t, r)
	info, err := os.Stat(r.File())
	check(t, err)
	if uid := info.Sys().(*syscall.Stat_t).Uid; uid != 1234 || info.Mode() != 0o600 {
		t.Errorf("the file has the owner %d and the mode %v", uid, info.Mode())
	}
}

func TestAKeyIsAcceptedBeforeOthersRetire(t *testing.T) {
	if err := ring(t, first).Apply(auth.Change{Step: auth.Retire, Key: auth.NewKey()}); !errors.Is(err, sheep.ErrInvalid) {
		t.Errorf("got %v, want %v", err, sheep.ErrInvalid)
	}
}

// FuzzChange checks that no request opens a node, or leaves a file that reads otherwise.
func FuzzChange(f *testing.F) {
	for _, key := range []string{first, "none", first + "\nnone", "          none          ", "#" + first} {
		f.Add([]byte("\x01" + key))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := auth.DecodeChange(b)
		if err != nil {
			return
		}
		r := ring(t, second)
		_ = r.Apply(c) // it may have missed a step
		again, err := auth.Load(r.File())
		if err != nil || again.Open() || again.String() != r.String() || !bytes.Equal(c.Append(nil), b) {
			t.Errorf("the ring has %v, its file %v (%v)", r, again, err)
		}
	})
}
