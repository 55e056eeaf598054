package sheepfs

import (
	"strconv"
	"syscall"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/volume/blockdev"
)

// maxName is the most bytes of names and tags.
const maxName = admin.MaxName

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// snapshotRef returns what the name of a snapshot's directory stands for: a tag, or
// an id if it is a number.
func snapshotRef(name, label string) (admin.Ref, error) {
	if !admin.IsSnapshotID(label) {
		if len(label) > maxName {
			return admin.Ref{}, refuse(syscall.ENAMETOOLONG, "the tag is longer than %d bytes", maxName)
		}
		return admin.Ref{Name: name, Tag: label}, nil
	}
	n, err := strconv.ParseUint(label, 10, 32)
	if err != nil || n == 0 || decimal(uint32(n)) != label {
		return admin.Ref{}, refuse(syscall.ENOENT, "no snapshot has the id %s", label)
	}
	return admin.Ref{Name: name, SnapshotID: uint32(n)}, nil
}

// words splits a line at its blanks. A backslash makes the next byte a part of
// the word, as in the raw list of VDIs.
func words(line string) ([]string, error) {
	var all []string
	var word []byte
	in := false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\':
			if i++; i == len(line) {
				return nil, refuse(syscall.EINVAL, "nothing follows the last backslash")
			}
			word, in = append(word, line[i]), true
		case c == ' ' || c == '\t':
			if in {
				all = append(all, string(word))
			}
			word, in = nil, false
		default:
			word, in = append(word, c), true
		}
	}
	if in {
		all = append(all, string(word))
	}
	return all, nil
}

func versionOf(sel blockdev.Selection) remote.Version {
	return remote.Version{Tag: sel.Tag, ID: sel.SnapID}
}
