package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
)

// A site is the cluster of one experiment of make bench-scale. Each node has a network namespace of
// its own, so the kernel counts its traffic. The driver is gossip, and clients use NBD.
type site struct {
	*harness.Hosts
	t   *bench
	cfg config // its only subject is the one to measure
}

// smallJournal lets many nodes share one drive.
var smallJournal = []string{"--journal-size", "16M"}

// scaled returns a size or a count of the full experiment, as -shrink reduces it.
func (s *site) scaled(n int64) int64 { return max(1, n/s.cfg.shrink) }

// build makes the machines of a cluster. Each sheep gets args.
func (s *site) build(nodes int, args ...string) {
	p := harness.Programs{Sheep: s.cfg.subject[0].sheep, Dog: s.cfg.subject[0].dog}
	s.Hosts = harness.NewHostsOf(s.t, p, nodes, func(i int) []string {
		return slices.Concat([]string{"-c", "gossip:" + harness.HostAddr(0), "--metrics", metricsAddr}, args)
	})
	for i, n := range s.Nodes {
		n.Args = append(n.Args, "--nbd", "unix:"+s.socket(i))
	}
}

func (s *site) socket(i int) string { return filepath.Join(s.Dir, fmt.Sprint("nbd", i)) }

// start starts the machines of build, and formats their cluster.
func (s *site) start(copies int) {
	first := s.Nodes[0]
	args := first.Args
	first.Args = append(slices.Clone(args), "-c", "gossip", "--new-cluster")
	for _, n := range s.Nodes {
		n.Start()
	}
	first.Args = append(args, "-c", "gossip")
	s.WaitMembers(s.Up(), s.Up())
	s.awaitVoters()
	s.dog("cluster", "format", "-c", fmt.Sprint(copies))
	s.WaitRecovered()
}

// form is build and start for three copies.
func (s *site) form(nodes int, args ...string) {
	s.build(nodes, args...)
	s.start(3)
}

// awaitVoters waits until the cluster survives the death of any node.
func (s *site) awaitVoters() {
	besideLeader := min(4, (len(s.Nodes)-1)/2*2)
	s.Until("the voters", func(context.Context) error {
		if got := s.dog("cluster", "members", "-r"); strings.Count(got, " voter ") != besideLeader {
			return errors.New(got)
		}
		return nil
	})
}

// roles returns the leader of the cluster's log, and the other running nodes.
func (s *site) roles() (leader int, others []int) {
	for line := range strings.Lines(s.dog("cluster", "members", "-r")) {
		for _, i := range s.Up() {
			if strings.Contains(line, " leader ") && strings.Contains(line, harness.HostAddr(i)+":") {
				return i, slices.DeleteFunc(s.Up(), func(k int) bool { return k == i })
			}
		}
	}
	s.t.Fatal("dog cluster members names no leader")
	return 0, nil
}

func (s *site) dog(args ...string) string { return s.Dog(s.Up()[0], nil, args...) }

// check ends the experiment after an error.
func (s *site) check(err error) {
	if err != nil {
		s.t.Fatal(err)
	}
}

// create makes a volume of so many objects, and opens it at a node.
func (s *site) create(node int, name string, objects int64, args ...string) *nbdclient.Client {
	s.dog(slices.Concat([]string{"vdi", "create"}, args, []string{name, fmt.Sprint(objects * objectSize)})...)
	return s.open(node, name)
}

// open connects to a volume as soon as the node exports it.
func (s *site) open(node int, name string) (c *nbdclient.Client) {
	s.Until("the export "+name, func(ctx context.Context) (err error) {
		c, err = nbdclient.Dial(ctx, "unix:"+s.socket(node), name)
		return err
	})
	s.t.Cleanup(func() { c.Drop() })
	return c
}

// writeEach writes 4 KiB into each object of dev, depth at a time. It returns how long that took.
func (s *site) writeEach(dev load.Device, depth int) time.Duration {
	var writers errgroup.Group
	writers.SetLimit(depth)
	block, began := load.Noise(growthBlock), time.Now()
	for off := int64(0); off < dev.Size() && s.t.ctx.Err() == nil; off += objectSize {
		writers.Go(func() error { return dev.WriteAt(s.t.ctx, block, off) })
	}
	s.check(writers.Wait())
	return time.Since(began)
}

// sparse makes a flushed volume whose objects have one block each.
func (s *site) sparse(node int, name string, objects int64) *nbdclient.Client {
	c := s.create(node, name, objects)
	s.writeEach(c, 64)
	s.check(c.Flush(s.t.ctx))
	return c
}

// dense makes a flushed volume without holes.
func (s *site) dense(node int, name string, objects int64, args ...string) *nbdclient.Client {
	c := s.create(node, name, objects, args...)
	fill(s.t, c, c.Size(), 1<<20)
	return c
}

// restart stops a node in order, and starts it again. It returns when the cluster is healthy.
func (s *site) restart(node int, meanwhile func()) {
	s.Nodes[node].Stop()
	s.WaitMembers(s.Up(), s.Up())
	meanwhile()
	s.Nodes[node].Start()
	s.WaitRecovered()
}

// shutDown stops the whole cluster in order.
func (s *site) shutDown() {
	s.dog("cluster", "shutdown")
	for _, n := range s.Nodes {
		_, err := n.Wait(3 * time.Minute)
		s.check(err)
	}
}

// startAgain starts the nodes after shutDown, and waits until the cluster is healthy.
func (s *site) startAgain() {
	for _, n := range s.Nodes {
		n.Start()
	}
	s.WaitRecovered()
}

// age makes all objects look as if nobody had written them lately: it empties the intent logs, and
// removes the versions.
func (s *site) age() {
	s.shutDown()
	for _, n := range s.Nodes {
		s.check(os.RemoveAll(filepath.Join(n.Dir, "intents.list")))
		s.check(os.RemoveAll(filepath.Join(n.Dir, "versions")))
	}
	s.startAgain()
	s.awaitVoters()
}

// commit writes one block and flushes it.
func commit(ctx context.Context, dev load.Device) error {
	if err := dev.WriteAt(ctx, load.Noise(growthBlock), 0); err != nil {
		return err
	}
	return dev.Flush(ctx)
}
