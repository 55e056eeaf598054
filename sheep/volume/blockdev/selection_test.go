package blockdev_test

import (
	"slices"
	"testing"

	"sheepdog/sheep/volume/blockdev"
)

func TestSelections(t *testing.T) {
	for name, want := range map[string][]blockdev.Selection{
		"disk":       {{Name: "disk"}},
		"disk@tag":   {{Name: "disk@tag"}, {Name: "disk", Tag: "tag"}},
		"disk@a@b":   {{Name: "disk@a@b"}, {Name: "disk@a", Tag: "b"}, {Name: "disk", Tag: "a@b"}},
		"disk:3":     {{Name: "disk:3"}, {Name: "disk", SnapID: 3}},
		"disk@tag:3": {{Name: "disk@tag:3"}, {Name: "disk", Tag: "tag:3"}, {Name: "disk@tag", SnapID: 3}},
		"disk:x":     {{Name: "disk:x"}},
		"disk@":      {{Name: "disk@"}},
		"@":          {{Name: "@"}},
		"disk:0":     {{Name: "disk:0"}},
	} {
		if got := blockdev.Selections(name); !slices.Equal(got, want) {
			t.Errorf("%q stands for %+v, want %+v", name, got, want)
		}
	}
}
