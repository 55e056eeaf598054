package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"sheepdog/tests/lib/load"
)

// restartRows measures what a node costs that leaves and returns.
func restartRows() []scaleRow {
	return []scaleRow{
		{run: (*site).guestBesideRestart, lines: []scaleLine{
			{"a guest (2 GiB, all written lately) in the worst 3 s of another node's orderly restart", "≥ 50 %"},
			{"the same over the whole restart", "≥ 85 %"},
		}},
		{run: (*site).readForRestart, lines: []scaleLine{
			{"bytes read for a restart without a change; 1000 objects written lately", "≤ 64 MiB"},
		}},
		{run: (*site).missedWrites, lines: []scaleLine{
			{"bytes sent to a node that missed 1000 writes of 4 KiB", "≤ 80 MiB"},
			{"the same with strips, 2:2", "≤ 80 MiB"},
		}},
		{run: (*site).flushAfterDeath, lines: []scaleLine{
			{"first flush after the owner's death, 1000 dirty objects (after its detection)", "≤ 3 s"},
			{"the same with 5000", "≤ 3 s"},
		}},
		{run: (*site).unchangedObjects, lines: []scaleLine{
			{"CPU of all nodes until healthy after a restart, 100 000 unchanged objects a node", "≤ 4 s"},
			{"the same after `dog cluster shutdown`", "≤ 4 s"},
			{"the same after a restart with 1 000 000 objects", "≤ 3 × the first"},
		}},
		{run: (*site).startAfterKill, lines: []scaleLine{
			{"a node with 400 000 objects serves after `kill -9`", "≤ 3 s"},
			{"`dog node info` with these objects", ""},
		}},
	}
}

func (s *site) guestBesideRestart() []string {
	s.form(3)
	_, others := s.roles()
	dev := s.dense(others[0], "guest", s.scaled(512))
	alone, during := s.beside([]load.Device{dev}, func() { s.restart(others[1], func() { time.Sleep(2 * time.Second) }) })
	return []string{
		percent(during.worst(3*time.Second), alone.rate()),
		fmt.Sprintf("%s of %.0f /s", percent(during.rate(), alone.rate()), alone.rate()),
	}
}

// costOfRestart returns by how much a counter of the processes grows until the cluster is healthy
// again and rests. It leaves out what the stopping process does.
func (s *site) costOfRestart(counter func(node int) int64) int64 {
	_, others := s.roles()
	settledCPU(s.Nodes...)
	before := s.sum(counter) - counter(others[0])
	s.restart(others[0], func() {})
	settledCPU(s.Nodes...)
	return s.sum(counter) - before
}

func (s *site) readForRestart() []string {
	s.form(3)
	s.check(s.sparse(0, "written", s.scaled(1000)).Close())
	return []string{mebibytes(s.costOfRestart(s.read))}
}

func (s *site) missedWrites() []string {
	sent := func(nodes int, policy string) string {
		defer s.t.finish()
		s.form(nodes)
		_, others := s.roles()
		dev, away := s.dense(others[0], "written", s.scaled(1000), "-c", policy), others[1]
		before := s.received(away)
		s.restart(away, func() {
			s.writeEach(dev, guestDepth)
			s.check(dev.Flush(s.t.ctx))
		})
		return mebibytes(s.received(away) - before)
	}
	return []string{sent(3, "3"), sent(4, "2:2")}
}

func (s *site) flushAfterDeath() []string {
	firstFlush := func(objects int64) string {
		defer s.t.finish()
		s.form(3)
		s.dog("cluster", "lock", "off") // the client returns under another name
		leader, others := s.roles()
		s.writeEach(s.sparse(others[0], "dirty", objects), guestDepth)
		began := s.kill(others[0])
		s.WaitMembers(s.Up(), s.Up())
		detected := time.Now()
		s.check(commit(s.t.ctx, s.open(leader, "dirty")))
		return fmt.Sprintf("%s (%s)", seconds(time.Since(began)), seconds(time.Since(detected)))
	}
	return []string{firstFlush(s.scaled(1000)), firstFlush(s.scaled(5000))}
}

// kill kills the daemon of a node and no other process of its machine. It returns when that was.
func (s *site) kill(node int) time.Time {
	now := time.Now()
	s.check(s.Nodes[node].Signal(syscall.SIGKILL))
	_, err := s.Nodes[node].Wait(time.Minute)
	s.check(err)
	return now
}

func (s *site) unchangedObjects() []string {
	s.form(3)
	s.check(s.sparse(0, "first", s.scaled(100_000)).Close())
	s.age()
	restart := s.costOfRestart(s.cpu)
	s.shutDown()
	s.startAgain()
	values := []string{seconds(time.Duration(restart)), seconds(settledCPU(s.Nodes...)), "not run: see -million"}
	if s.cfg.million {
		s.check(s.sparse(0, "more", s.scaled(900_000)).Close())
		s.age()
		values[2] = seconds(time.Duration(s.costOfRestart(s.cpu)))
	}
	return values
}

// startAfterKill has two gateways beside the node, so that the cluster keeps its majority.
func (s *site) startAfterKill() []string {
	s.build(3)
	for _, n := range s.Nodes[:2] {
		n.Args = append(n.Args, "-g")
	}
	s.start(1)
	s.check(s.sparse(2, "many", s.scaled(400_000)).Close())
	s.age()
	s.kill(2)
	s.WaitMembers(s.Up(), s.Up())
	began := time.Now()
	s.Nodes[2].Start()
	dev := s.open(2, "many")
	s.Until("a read", func(ctx context.Context) error { return dev.ReadAt(ctx, make([]byte, growthBlock), 0) })
	served := time.Since(began)
	s.WaitRecovered()
	began = time.Now()
	s.dog("node", "info")
	return []string{seconds(served), seconds(time.Since(began))}
}

// rollingRestart runs its guests on a seventh node, a gateway.
func (s *site) rollingRestart() []string {
	const gateway = 6
	s.build(gateway + 1)
	s.Nodes[gateway].Args = append(s.Nodes[gateway].Args, "-g")
	s.start(3)
	s.check(s.sparse(0, "many", s.scaled(200_000)).Close())
	s.age()
	guests := []load.Device{s.dense(gateway, "one", s.scaled(128)), s.dense(gateway, "two", s.scaled(128))}
	var took time.Duration
	alone, during := s.beside(guests, func() {
		began := time.Now()
		for node := range gateway {
			s.restart(node, func() {})
		}
		took = time.Since(began)
	})
	return []string{fmt.Sprintf("%s of %.0f /s", percent(during.worst(time.Second), alone.rate()), alone.rate()), seconds(took)}
}
