package server

// Each connection takes a file descriptor, and the store, the peers and the cluster log
// need some too. Beyond Config.Conns, a new client connection evicts an idle one. The
// evicted client reconnects for its next request. Connections of other nodes are never
// evicted.

// admit registers c. It returns false if there are twice Config.Conns clients and none is
// idle.
func (s *Server) admit(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	clients := 0
	if len(s.conns) >= s.cfg.Conns && c.isClient() {
		clients = s.countClients()
	}
	if clients >= s.cfg.Conns {
		if quiet := s.quietest(); quiet != nil {
			s.log.Debug("an idle client is evicted for a new one", "client", quiet.nc.RemoteAddr())
			quiet.evict()
			delete(s.conns, quiet)
		} else if clients >= 2*s.cfg.Conns {
			return false
		}
		if !s.crowded {
			s.crowded = true
			s.log.Warn("too many clients are connected: quiet ones are cut off; raise the limit of open files (ulimit -n)", "clients", clients)
		}
	}
	s.conns[c] = struct{}{}
	return true
}

// countClients returns how many connections are of clients. The caller holds s.mu.
func (s *Server) countClients() (n int) {
	for c := range s.conns {
		if c.isClient() {
			n++
		}
	}
	return n
}

// quietest returns a client connection that only waits for its client, or nil.
// It approximates the least recently used one with the second-chance algorithm. The
// caller holds s.mu.
func (s *Server) quietest() *conn {
	var idle *conn
	for c := range s.conns {
		if !c.isClient() || !c.awaitsClient() {
			continue
		}
		if !c.active.Load() {
			return c
		}
		if idle == nil || c.empty() {
			idle = c
		}
	}
	for c := range s.conns {
		c.active.Store(false)
	}
	return idle
}

// awaitsClient reports whether the connection is idle, or waits for the client within a
// payload or an answer.
func (c *conn) awaitsClient() bool { return c.empty() || c.r.Blocked() || c.w.Blocked() }

// evict closes the connection, and drops its requests that have not begun. It does not
// wait.
func (c *conn) evict() {
	c.evicted.Store(true)
	c.gone(errGone) // before the client can notice and go on elsewhere
	c.cut()
	c.stopReads(errGone)
	c.halt()
}

func (c *conn) evictStalled() {
	c.server.log.Warn("a stalled client is cut off, because others wait for its memory", "client", clientAddr(c.nc), "bytes", c.Held())
	c.evict()
}
