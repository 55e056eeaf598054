package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/powerfs"
)

// failureRows measures whom a failure concerns, and what more nodes cost.
func failureRows() []scaleRow {
	return []scaleRow{
		{run: (*site).pauseAfterKill, lines: []scaleLine{
			{"pause when a holder is killed, and its machine lives", "≤ 1.5 s"},
			{"the same for the owner", "≤ 1.5 s"},
			{"the same for the leader", "≤ 2.5 s"},
		}},
		{run: (*site).pauseOfBystander, lines: []scaleLine{
			{"pause of a volume that has no data on a frozen node", "≤ 1 s"},
			{"the same for a node that is cut off", "≤ 1 s"},
		}},
		{run: (*site).costOfFlush, lines: []scaleLine{
			{"packets for one write and flush, 32 nodes against 4", "≤ 1.25 ×"},
			{"syncs for the same", "≤ 1.25 ×"},
		}},
		{run: (*site).idleLeader, lines: []scaleLine{
			{"the idle leader of 32 nodes, of a core", "≤ 8 %"},
			{"`dog vdi create -c 16:15` right after their format", "works"},
		}},
		{run: (*site).slowDrive, lines: []scaleLine{
			{"one drive at 5 writes a second: health names its node", "≤ 30 s"},
			{"a volume without data on it keeps", "≥ 90 %"},
			{"a volume with data on it keeps, 30 s later", "more than before"},
		}},
	}
}

// manyNodes returns the size of the large cluster.
func (s *site) manyNodes() int { return max(5, int(s.scaled(32))) }

// longestCommit writes and flushes for a while, and returns the longest time that this took.
func (s *site) longestCommit(dev load.Device, during time.Duration) (longest time.Duration) {
	for end := time.Now().Add(during); time.Now().Before(end); {
		began := time.Now()
		s.check(commit(s.t.ctx, dev))
		longest = max(longest, time.Since(began))
	}
	return longest
}

func (s *site) pauseAfterKill() (pauses []string) {
	s.form(3)
	s.dog("cluster", "lock", "off") // the owner's client returns under another name
	for _, role := range []string{"holder", "owner", "leader"} {
		leader, others := s.roles()
		victim := map[string]int{"holder": others[1], "owner": others[0], "leader": leader}[role]
		dev := s.sparse(others[0], role, 1)
		began := s.kill(victim)
		if role == "owner" {
			dev = s.open(others[1], role)
		}
		s.check(commit(s.t.ctx, dev))
		pauses = append(pauses, seconds(time.Since(began)))
		s.Nodes[victim].Start()
		s.WaitRecovered()
		s.awaitVoters()
	}
	return pauses
}

// pauseOfBystander has so many nodes that two of them hold neither the inode nor the only object.
func (s *site) pauseOfBystander() []string {
	s.form(8, smallJournal...)
	leader, others := s.roles()
	dev := s.sparse(leader, "bystander", 1)
	empty := others[slices.IndexFunc(others, func(i int) bool { return s.objects(i) == 0 })]
	s.check(commit(s.t.ctx, dev))
	s.check(s.Nodes[empty].Signal(syscall.SIGSTOP))
	frozen := s.longestCommit(dev, 10*time.Second)
	s.Nodes[empty].Kill()
	s.Nodes[empty].Start()
	s.WaitRecovered()
	s.check(commit(s.t.ctx, dev))
	s.Part(empty)
	return []string{seconds(frozen), seconds(s.longestCommit(dev, 10*time.Second))}
}

// costOfFlush leaves out the packets that the idle cluster sends in the same time.
func (s *site) costOfFlush() []string {
	const commits = 500
	cost := func(nodes int) (packets, syncs float64) {
		defer s.t.finish()
		s.form(nodes, smallJournal...)
		dev := s.sparse(0, "flushed", 1)
		syncsBefore := s.sum(s.syncs)
		first, began := s.sum(s.packets), time.Now()
		for range commits {
			s.check(commit(s.t.ctx, dev))
		}
		second := s.sum(s.packets)
		time.Sleep(time.Since(began))
		idle := s.sum(s.packets) - second
		return float64(second-first-idle) / commits, float64(s.sum(s.syncs)-syncsBefore) / commits
	}
	fewPackets, fewSyncs := cost(4)
	packets, syncs := cost(s.manyNodes())
	return []string{fmt.Sprintf("%.1f : %.1f", packets, fewPackets), fmt.Sprintf("%.1f : %.1f", syncs, fewSyncs)}
}

func (s *site) idleLeader() []string {
	s.form(s.manyNodes(), smallJournal...)
	policy, created := "16:15", "works"
	if len(s.Nodes) < 31 {
		policy = "2:2"
	}
	if r := s.Run(0, nil, "vdi", "create", "-c", policy, "wide", "1G"); r.Code != 0 {
		s.t.Logf("%s", r.Stderr)
		created = "fails"
	}
	time.Sleep(s.cfg.time)
	leader, _ := s.roles()
	before, began := s.cpu(leader), time.Now()
	time.Sleep(5 * s.cfg.time)
	return []string{percent(float64(s.cpu(leader)-before), float64(time.Since(began))), created}
}

// slowDrive puts the store of the last node on a file system that answers five times a second.
func (s *site) slowDrive() []string {
	const slow, limit = 7, 30 * time.Second
	s.build(slow+1, smallJournal...)
	drive := s.mountStore(slow)
	s.start(3)
	with, without := s.volumesBy(slow)
	rate := func(dev load.Device) float64 {
		speed, err := load.Measure(s.t.ctx, load.Job{Write: true, Block: growthBlock, Depth: 4, Flush: 16}, dev, 2*s.cfg.time)
		s.check(err)
		return speed.PerSecond
	}
	withBefore, withoutBefore := rate(with), rate(without)
	ctx, stop := context.WithCancel(s.t.ctx)
	defer stop()
	go func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Microsecond) {
			answer := drive.Hang()
			time.Sleep(time.Second / 5)
			answer()
		}
	}()
	began, named := time.Now(), "no"
	kept := percent(rate(without), withoutBefore)
	for time.Since(began) < limit {
		s.longestCommit(with, time.Second)
		if named == "no" && strings.Contains(s.Run(0, nil, "cluster", "health").Stdout, harness.HostAddr(slow)+":") {
			named = seconds(time.Since(began))
		}
	}
	return []string{named, kept, percent(rate(with), withBefore)}
}

// mountStore gives a node that has never run a drive in memory, with the room of the others.
func (s *site) mountStore(node int) *powerfs.FS {
	var st syscall.Statfs_t
	s.check(syscall.Statfs(s.Dir, &st))
	s.check(os.Mkdir(s.Nodes[node].Dir, 0o700))
	drive, err := powerfs.Mount(s.Nodes[node].Dir)
	s.check(err)
	drive.SetSize(int64(st.Bavail) * st.Bsize)
	s.t.Cleanup(func() {
		s.Nodes[node].Kill()
		drive.Unmount()
	})
	return drive
}

// volumesBy returns a volume of one object that is wholly on a node, and one that is not at all.
func (s *site) volumesBy(node int) (with, without *nbdclient.Client) {
	for i := 0; with == nil || without == nil; i++ {
		before := s.objects(node)
		switch dev := s.sparse(0, fmt.Sprint("volume", i), 1); s.objects(node) - before {
		case 0:
			without = dev
		case 2:
			with = dev
		}
	}
	return with, without
}
