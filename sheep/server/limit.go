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
	if len(s.conns) >= s.cfg.Conns {
		clients = s.countClients()
	}
	if clients >= s.cfg.Conns {
		if quiet := s.quietest(); quiet != nil {
			s.log.Debug("an idle client is evicted for a new one", "client", quiet.nc.RemoteAddr())
			quiet.cut()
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
		if c.session.peer.Load() == nil {
			n++
		}
	}
	return n
}

// quietest returns a client connection without requests in flight, or nil. It approximates
// the least recently used one with the second-chance algorithm. The caller holds s.mu.
func (s *Server) quietest() *conn {
	var idle *conn
	for c := range s.conns {
		if c.session.peer.Load() != nil || !c.empty() {
			continue
		}
		if !c.active.Load() {
			return c
		}
		idle = c
	}
	for c := range s.conns {
		c.active.Store(false)
	}
	return idle
}
