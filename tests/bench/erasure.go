package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/nbdclient"
)

// runErasure compares a 4:2 disk with three copies on six nodes, and returns a table.
func runErasure(t *bench, cfg config) string {
	head := "| per second | 3 copies | 4:2 |"
	doors := map[string][]load.Device{}
	for i, s := range cfg.subject {
		c := harness.New(t, harness.Config{Nodes: 6, Sheep: s.sheep, Dog: s.dog})
		policies, socket := []string{"3", "4:2"}, "unix:"+filepath.Join(c.Nodes[0].Dir, "nbd.sock")
		if i == 0 {
			c.Nodes[0].Args = slices.Concat(c.Nodes[0].Args, []string{"--nbd", socket})
		} else {
			policies, head = policies[1:], head+" "+s.name+", 4:2 |"
		}
		for _, n := range c.Nodes {
			n.Start()
			c.WaitJoined()
		}
		c.Format(3)
		for k, policy := range policies {
			disk := func(door string, open func(name string) (load.Device, error)) {
				name := fmt.Sprint(door, k)
				c.Dog("vdi", "create", "-c", policy, name, fmt.Sprint(cfg.size))
				d, err := open(name)
				if err != nil {
					t.Fatal(err)
				}
				fill(t, d, cfg.size, 1<<20)
				doors[door] = append(doors[door], d)
			}
			disk("native", func(name string) (load.Device, error) {
				return native.Open(t.ctx, native.Config{Servers: c.Addrs(0)[:1], WriteBack: true}, name)
			})
			if i == 0 {
				disk("NBD", func(name string) (load.Device, error) { return nbdclient.Dial(t.ctx, socket, name) })
			}
		}
	}
	rows := []string{head + "\n" + strings.Repeat("|---", len(doors["native"])+1) + "|\n"}
	for _, door := range []string{"native", "NBD"} {
		for _, j := range []job{
			{"1 MiB sequential write, depth 4", true, 1 << 20, 4, 64},
			{"4 KiB random write, depth 16", true, 4 << 10, 16, 64},
			{"1 MiB sequential read, depth 4", false, 1 << 20, 4, 0},
			{"4 KiB random read, depth 16", false, 4 << 10, 16, 0},
		} {
			rows = append(rows, deviceRow(t, cfg, door+", "+j.name, doors[door], func(d load.Device) float64 {
				f, _ := measure(t, cfg, j, d)
				return f.perSecond
			}))
		}
	}
	return strings.Join(rows, "")
}
