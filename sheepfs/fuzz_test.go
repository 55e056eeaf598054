package sheepfs

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"sheepdog/sheep"
)

// FuzzControlLines writes arbitrary bytes to the control files. Each write must consume
// something or fail, and a failure must leave one printable line as its reason.
func FuzzControlLines(f *testing.F) {
	for _, seed := range []string{"a\\ b 1G 2:1\n", "disk@old\ndisk:1", "6M\n", "0x1\n", "[::1]:7000", "\x1b[2J \xff\\"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		_, volumes := volumeTree(t)
		tree := volumes.tree
		for name, execute := range map[string]func(context.Context, string) error{
			"create":     tree.createVDI,
			"mount":      tree.mountVolume,
			"unmount":    tree.unmountVolume,
			"page_cache": flagFile(&tree.settings.pageCache).execute,
			"size":       func(ctx context.Context, line string) error { return tree.resize(ctx, "disk", line) },
			"sheep_info": func(_ context.Context, line string) error { _, err := hostPort(line); return err }, // moveTo would dial
		} {
			h := &controlHandle{file: tree.control(name, control{execute: execute})}
			errno := writeAll(t, h, input)
			reason := strings.TrimSuffix(tree.reasons.of(name), "\n")
			if (errno == 0) != (reason == "") || reason != sheep.Printable(reason) {
				t.Errorf("%s: %v, with the reason %q", name, errno, reason)
			}
		}
	})
}

func writeAll(t *testing.T, h *controlHandle, p []byte) syscall.Errno {
	for len(p) > 0 {
		n, errno := h.Write(t.Context(), p, 0)
		if errno != 0 {
			return errno
		}
		if n == 0 {
			t.Fatalf("%s consumes nothing of %q", h.file.path, p)
		}
		p = p[n:]
	}
	return h.Flush(t.Context())
}
