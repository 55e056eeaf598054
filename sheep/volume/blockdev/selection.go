package blockdev

import (
	"strconv"
	"strings"
)

// A Selection names a disk or, with Tag or SnapID, one of its snapshots.
type Selection struct {
	Name   string
	Tag    string
	SnapID uint32
}

// Selections returns the possible meanings of NAME, NAME@TAG or NAME:ID. The first one
// that exists is meant. Names and tags may contain any byte, so the whole text comes
// first, and each @ may be the separator.
func Selections(text string) []Selection {
	all := []Selection{{Name: text}}
	for i := strings.LastIndexByte(text, '@'); i > 0; i = strings.LastIndexByte(text[:i], '@') {
		if i+1 < len(text) {
			all = append(all, Selection{Name: text[:i], Tag: text[i+1:]})
		}
	}
	if i := strings.LastIndexByte(text, ':'); i > 0 {
		if id, err := strconv.ParseUint(text[i+1:], 10, 32); err == nil && id != 0 {
			all = append(all, Selection{Name: text[:i], SnapID: uint32(id)})
		}
	}
	return all
}
