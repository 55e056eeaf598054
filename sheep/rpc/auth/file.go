package auth

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"sheepdog/sheep/base/atomicfile"
)

// DefaultFile is where all programs look for the cluster key.
const DefaultFile = "/etc/sheepdog/cluster.key"

// FileVariable is the environment variable that replaces DefaultFile.
const FileVariable = "SHEEPDOG_CLUSTER_KEY"

// NoFile is the file name that makes a program work without a key.
const NoFile = noKey

// maxFile bounds a key file, in bytes.
const maxFile = 64 << 10

// Create writes a new key to file, and creates the directory if necessary. If the file
// exists, Create leaves it alone and returns fs.ErrExist.
func Create(file string) error {
	err := os.MkdirAll(filepath.Dir(file), 0o755)
	if err == nil {
		err = writeKeys(file, []Key{NewKey()}, atomicfile.Create)
	}
	return fileError("create", file, err)
}

// CopyAdvice returns the sentence that tells an operator what to do with a new key file.
func CopyAdvice(file string) string {
	return fmt.Sprintf("Copy it to each other machine before you start sheep there: scp -p %s HOST:%s/", file, filepath.Dir(file))
}

// fileError names the key file in err, in place of any temporary one.
func fileError(verb, file string, err error) error {
	if err == nil {
		return nil
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return fmt.Errorf("%s the cluster key %s: %w", verb, file, err)
}

// readKeys returns at least one key. It refuses a file that all users can access, or that
// a group can change.
func readKeys(file string) ([]Key, error) {
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block
	if err != nil {
		return nil, err
	}
	defer f.Close()
	switch info, err := f.Stat(); {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular() || info.Size() > maxFile:
		return nil, fmt.Errorf("it is no regular file of at most %d bytes", maxFile)
	case info.Mode().Perm()&0o037 != 0:
		return nil, fmt.Errorf("other users have access to it (mode %04o); make it 0600, or 0640 for its group", info.Mode().Perm())
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err != nil {
		return nil, err
	}
	return parseKeys(string(text))
}

func parseKeys(text string) (keys []Key, err error) {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := parseKey(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("it holds no key; remove it, and make one with 'dog key new'")
	}
	return keys, nil
}

// replaceKeys writes keys to file, or to the target if file is a symbolic link.
func replaceKeys(file string, keys []Key) error {
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return writeKeys(file, keys, atomicfile.Replace)
}

// writeKeys writes keys to a temporary file, and lets publish give it its name. A crash
// leaves either the old keys or the new ones.
func writeKeys(file string, keys []Key, publish func(*os.File, string) error) error {
	var text []byte
	for _, k := range keys {
		text = fmt.Appendln(text, k.text())
	}
	if len(text) > maxFile {
		return errors.New("it would hold too many keys")
	}
	f, err := os.CreateTemp(filepath.Dir(file), ".cluster.key.*")
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(text)
	if err := cmp.Or(err, inheritOwner(f, file), inheritReaders(f, file)); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return publish(f, file)
}

// inheritOwner gives f to the owner of file, or of its directory. So the daemon's user can
// read a key that root has written.
func inheritOwner(f *os.File, file string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		info, err = os.Stat(filepath.Dir(file))
	}
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	return f.Chown(int(owner.Uid), int(owner.Gid))
}

// inheritReaders gives f the group and the mode of file, if that lets its group read. If this
// process may not use that group, f stays private.
func inheritReaders(f *os.File, file string) error {
	info, err := os.Stat(file)
	if err != nil || info.Mode()&0o040 == 0 || f.Chown(-1, int(info.Sys().(*syscall.Stat_t).Gid)) != nil {
		return nil
	}
	return f.Chmod(info.Mode() & 0o640)
}
