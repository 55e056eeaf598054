package main

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep/rpc/auth"
)

// chooseLocal keeps a test independent of its machine.
func chooseLocal(config) choice { return choice{arg: driverLocal} }

func parse(args []string, cwd func() (string, error)) (config, error) {
	return parseCommandLine(args, cwd, chooseLocal)
}

// machineWith returns a machine of which the facts are true.
func machineWith(facts ...string) machine {
	has := func(fact string) func() bool { return func() bool { return slices.Contains(facts, fact) } }
	addr := netip.MustParseAddr("10.0.0.1")
	if has("offline")() {
		addr = netip.MustParseAddr("127.0.0.1")
	}
	return machine{has("corosync"), has("local"), func() netip.Addr { return addr }}
}

func TestTheDriverOfACommandLineThatNamesNone(t *testing.T) {
	for _, tt := range []struct{ name, args, facts, files, want, advice string }{
		{"a new machine", "", "", "", "gossip", "-c gossip:ADDRESS"},
		{"the word for it", "-c local -c auto", "", "", "gossip", "same key"},
		{"Corosync runs", "", "corosync", "", "corosync", "Corosync runs"},
		{"the operator decides", "-c local", "corosync", "driver=gossip", "local", ""},
		{"a store keeps its driver", "", "corosync", "driver=zookeeper:a:1/b", "zookeeper:a:1/b", ""},
		{"also before Corosync has started", "", "", "driver=corosync", "corosync", ""},
		{"also that of one machine", "", "corosync", "driver=local epoch/00000001", "local", ""},
		{"unless it is empty", "", "", "driver=local", "gossip", "same key"},
		{"the previous release with gossip", "", "corosync", "gossip/raft.db identity epoch/00000001", "gossip", ""},
		{"the previous release without -c", "", "corosync", "identity epoch/00000001", "local", ""},
		{"C's store with Corosync", "", "corosync", "epoch/00000001", "corosync", "Corosync runs"},
		{"C's store without it", "", "", "epoch/00000001", "local", "Corosync does not run"},
		{"one more sheep of this machine", "", "local", "", "local", "runs here"},
		{"on the loopback", "-y 127.0.0.1", "", "", "local", ""},
		{"no network", "", "offline", "", "local", "no network"},
		{"no key is wanted", "--insecure", "", "", "local", "-c gossip:ADDRESS"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv(auth.FileVariable, filepath.Join(dir, "etc/key"))
			for file := range strings.FieldsSeq(tt.files) {
				name, content, _ := strings.Cut(file, "=")
				os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700)
				if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			cfg, err := parseCommandLine(append(strings.Fields(tt.args), dir), here, machineWith(tt.facts).choose)
			if got := clusterArgument(cfg); err != nil || got != tt.want {
				t.Errorf("got %q, %v, want %q", got, err, tt.want)
			}
			if !strings.Contains(cfg.advice, tt.advice) || tt.advice == "" && cfg.advice != "" {
				t.Errorf("the advice is %q, want %q in it", cfg.advice, tt.advice)
			}
		})
	}
}

func TestAStartWithoutADriverRepeatsTheLastOne(t *testing.T) {
	dir := t.TempDir()
	for _, arg := range []string{"local:/a", "gossip", "gossip:10.0.0.2,[fd00::1]:9", "corosync", "corosync:b", "accord:10.0.0.2", "zookeeper:10.0.0.2,10.0.0.3:1/a/b,timeout=9000"} {
		want, err := parse([]string{"-y", "10.0.0.1", "-c", arg, dir}, here)
		if err == nil {
			err = recordDriver(want)
		}
		if err != nil {
			t.Fatal(err)
		}
		got, err := parseCommandLine([]string{"-y", "10.0.0.1", dir}, here, machineWith("corosync").choose)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("after -c %s: got %+v, %v, want %+v", arg, got, err, want)
		}
	}
}

func TestPlainSizesOfOlderGuidesAreMegabytes(t *testing.T) {
	for arg, want := range map[string]int64{"256": 256 << 20, "256M": 256 << 20, "268435456": 256 << 20} {
		cfg, err := parse([]string{"-w", "size=" + arg, "-j", "dir=/j,size=" + arg}, here)
		if err != nil || cfg.cache.Size != want || cfg.journalSize != want {
			t.Errorf("size=%s: got a cache of %d and a journal of %d, %v, want %d", arg, cfg.cache.Size, cfg.journalSize, err, want)
		}
	}
}
