package packaging_test

import (
	"context"
	"fmt"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestTheStatusPageInABrowser takes a cluster through its states. With go test -artifacts,
// the screenshots stay.
func TestTheStatusPageInABrowser(t *testing.T) {
	tier.NightlyOnly(t)
	harness.Need(t, "chromium", "fio")
	c, addrs := monitoredCluster(t, 5, "-R", "max=1,interval=2000")
	for _, command := range []string{
		"create debian 20G", "snapshot -s bookworm debian", "clone -s bookworm debian web-1", "clone -s bookworm debian web-2",
		"create -c 2:1 archive 2T", "create postgres 200G", "snapshot -s nightly postgres", "limit web-1 --iops 50",
	} {
		c.Dog(strings.Fields("vdi " + command)...)
	}
	disk, err := os.MkdirTemp(c.Dir, "disk")
	if err != nil {
		t.Fatal(err)
	}
	c.Dog("node", "md", "plug", "-f", disk)
	for i, name := range []string{"postgres", "web-1"} {
		rig.SpawnUntilCleanup(t, "fio", "--name=guest", "--thread", "--ioengine=nbd", "--uri="+rig.NBDURI(c.Nodes[i], name), "--rw=randrw", "--bs=16k",
			"--size=128M", "--rate_iops=60", "--rate_process=poisson", "--time_based", "--runtime=1h")
	}
	pages := make(map[string][]byte)
	pages["healthy"] = awaitWebPage(c, addrs[0], "<b>Healthy</b>", `the last ([3-5]\ds|\dm)`)
	if err := c.Nodes[4].Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	pages["hung"] = awaitWebPage(c, addrs[0], "4 of 5 up")
	c.Nodes[4].Kill()
	pages["degraded"] = awaitWebPage(c, addrs[0], "<b>Degraded</b>", "recovery waits", ">absent<")
	c.Dog("cluster", "recover", "delay", "0")
	pages["recovering"] = awaitWebPage(c, addrs[0], "<b>Recovering</b>", "<h2>Recovery")
	for _, n := range c.Nodes[1:4] {
		n.Kill()
	}
	pages["stopped"] = awaitWebPage(c, addrs[0], "<b>Stopped</b>", "<h2>Waiting")
	c.Kill()
	for state, page := range pages {
		screenshot(t, state, page)
	}
}

// screens shows a page as a desktop and a phone do, with its scripts switched off. Frames
// stand in for the screens, because Chromium has no window narrower than 500 pixels.
const screens = `<!doctype html><meta charset="utf-8">
<body style="margin: 0; display: flex; gap: 20px; background: gray" onload="document.title = 'overflow: ' + Array.from(frames, f =>
	[...f.document.querySelectorAll('html, .card')].filter(e => e.scrollWidth > e.clientWidth).length)">
<iframe sandbox="allow-same-origin" frameborder="0" width="1200" height="1500" srcdoc="%[1]s"></iframe>
<iframe sandbox="allow-same-origin" frameborder="0" width="360" height="1500" srcdoc="%[1]s"></iframe>`

// screenshot renders a page, and fails the test if a part of it is too wide for a screen.
func screenshot(t *testing.T, name string, page []byte) {
	t.Helper()
	file := filepath.Join(t.ArtifactDir(), name)
	if err := os.WriteFile(file+".html", fmt.Appendf(nil, screens, html.EscapeString(string(page))), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dom, err := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--hide-scrollbars", "--user-data-dir="+t.TempDir(),
		"--window-size=1580,1500", "--screenshot="+file+".png", "--dump-dom", "file://"+file+".html").Output()
	if got := regexp.MustCompile(`overflow: \d+,\d+`).Find(dom); err != nil || string(got) != "overflow: 0,0" {
		t.Errorf("%s: got %q, %v; want no element that is too wide", name, got, err)
	}
}
