package nbd_test

import (
	"context"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/admin/mirror"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

const north, south = 0, 1

// sites are two clusters of one machine each, which know each other.
type sites struct {
	*harness.Hosts
	t *testing.T
}

func newSites(t *testing.T) sites {
	certs := newAuthority(t, "ours").issue("server", x509.ExtKeyUsageServerAuth)
	s := sites{t: t, Hosts: harness.NewHosts(t, 2, func(i int) []string {
		return []string{
			"-c", "gossip", "--new-cluster", "--api", harness.HostAddr(i) + ":9701",
			"--api-tls-cert", filepath.Join(certs, "server-cert.pem"), "--api-tls-key", filepath.Join(certs, "server-key.pem"),
		}
	})}
	s.RemoveKeys(north, south)
	rig.WithNBD(s.Nodes)
	for i, n := range s.Nodes {
		s.Dog(i, nil, "key", "new")
		n.Start()
		s.WaitMembers([]int{i}, []int{i})
		s.dog(i, "cluster format -c 1")
		rig.AwaitService(s.Hosts, []int{i})
	}
	for i := range s.Nodes {
		add := []string{"site", "add", "other", "https://" + harness.HostAddr(1-i) + ":9701", "--ca", filepath.Join(certs, "ca-cert.pem")}
		if r := s.Run(i, []byte(s.dog(1-i, "token create --role viewer guest")), add...); !strings.Contains(r.Stderr, "role operator") {
			t.Fatalf("a site with the token of a viewer: %+v", r)
		}
		s.Dog(i, []byte(s.dog(1-i, "token create --role operator other")), add...)
	}
	return s
}

func (s sites) dog(i int, line string) string {
	s.t.Helper()
	return s.Dog(i, nil, strings.Fields(line)...)
}

// await waits until the status of a site passes a test.
func (s sites) await(i int, what string, ok func(mirror.Status) bool) (status mirror.Status) {
	s.t.Helper()
	s.Until(what, func(context.Context) error {
		r := s.Run(i, nil, "mirror", "status", "shop", "--json")
		if err := json.Unmarshal([]byte(r.Stdout), &status); err != nil || !ok(status) {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	return status
}

// transact commits transactions until its site fails: each goes into the log, and then into the
// database. It returns when each was answered.
func (s sites) transact() (stop func() []time.Time) {
	log, db := rig.DialNBD(s.t, s.Nodes[north], "log/client=guest"), rig.DialNBD(s.t, s.Nodes[north], "db/client=guest")
	var answered []time.Time
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx := s.t.Context(); ; time.Sleep(20 * time.Millisecond) {
			number := binary.LittleEndian.AppendUint64(make([]byte, 0, 512), uint64(len(answered)+1))[:512]
			if log.WriteAt(ctx, number, 0) != nil || db.WriteAt(ctx, number, 0) != nil {
				return
			}
			answered = append(answered, time.Now())
		}
	})
	return func() []time.Time {
		wg.Wait()
		return answered
	}
}

func (s sites) transaction(i int, volume string) int {
	return int(binary.LittleEndian.Uint64([]byte(s.dog(i, "vdi read "+volume+" 0 512"))))
}

// mirrorThroughACut mirrors db and log, and returns when south has a point from after a cut of the link.
func (s sites) mirrorThroughACut() {
	s.dog(north, "mirror add shop --volume db --volume log --to other --every 10s --rate 10M")
	s.await(south, "the first round", func(m mirror.Status) bool { return m.Lag != nil })
	s.Part(south)
	s.await(north, "a failure", func(m mirror.Status) bool { return m.State == "failing" })
	s.Heal()
	mended := time.Now()
	s.await(south, "a new point", func(m mirror.Status) bool { return m.AsOf.After(mended) })
}

// promoteSouth returns the time until which south promises all writes.
func (s sites) promoteSouth() time.Time {
	s.t.Log(s.dog(south, "mirror promote --force shop"))
	return s.await(south, "the status", func(m mirror.Status) bool { return m.Role == mirror.Primary }).AsOf
}

// resyncNorth starts the lost site, and makes it the secondary.
func (s sites) resyncNorth() {
	s.Nodes[north].Start()
	for i := range s.Nodes {
		s.await(i, "the divergence", func(m mirror.Status) bool { return m.State == "diverged" })
	}
	for _, volume := range []string{"db", "log"} {
		s.dog(north, "vdi detach "+volume+" nbd:guest@"+harness.HostAddr(north))
		s.dog(north, "vdi blocklist clear "+volume)
	}
	s.dog(north, "mirror resync shop")
	s.Until("the way back", func(context.Context) error {
		if r := s.Run(south, nil, "mirror", "sync", "shop"); r.Code != 0 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

// TestASiteIsLostAndReturns follows docs/guides/mirror.md, over a link that is slow and breaks.
func TestASiteIsLostAndReturns(t *testing.T) {
	tier.NightlyOnly(t)
	t.Parallel()
	qemuIO := harness.Need(t, "qemu-io")[0]
	s := newSites(t)
	s.SetLinkFaults(south, harness.LinkFaults{Delay: 20 * time.Millisecond, Loss: 0.01})
	s.dog(north, "vdi create db 1G")
	s.dog(north, "vdi create log 1G")
	rig.QEMUIO(t, qemuIO, rig.NBDURI(s.Nodes[north], "db"), "write -P 1 500M 16M")
	stop := s.transact()
	s.mirrorThroughACut()

	s.Nodes[north].Kill()
	answered := stop()
	asOf := s.promoteSouth()
	log, db := s.transaction(south, "log"), s.transaction(south, "db")
	if db == 0 || db != log && db != log-1 || db < len(answered) && answered[db].Before(asOf) {
		t.Fatalf("the copy as of %v has transaction %d in its log and %d in its database, of %d", asOf, log, db, len(answered))
	}
	rig.QEMUIO(t, qemuIO, rig.NBDURI(s.Nodes[south], "db"), "read -P 1 500M 16M", "write -P 2 504M 4k", "write -z -u 508M 4M")

	s.resyncNorth()
	if back := s.await(south, "the status", func(mirror.Status) bool { return true }); back.Sent > 64<<10 {
		t.Errorf("the way back has sent %d bytes", back.Sent)
	}
	s.dog(south, "mirror demote shop")
	t.Log(s.dog(north, "mirror promote shop"), s.dog(north, "vdi list"), s.dog(north, "schedule show mirror:shop"))
	rig.QEMUIO(t, qemuIO, rig.NBDURI(s.Nodes[north], "db"), "read -P 1 500M 4M", "read -P 2 504M 4k", "read -P 0 508M 4M", "write 0 4k")
}
