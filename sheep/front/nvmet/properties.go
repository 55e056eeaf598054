package nvmet

// The properties of a controller, by their offsets: never renumber.
const (
	propertyCapabilities  = 0x00
	propertyVersion       = 0x08
	propertyConfiguration = 0x14
	propertyStatus        = 0x1c
)

const (
	version = 0x00010400

	// capabilities has the size of the queues, that they are contiguous, 15 s for the controller
	// to get ready, and the NVM command set.
	capabilities = queueSize - 1 | 1<<16 | 30<<24 | 1<<37

	configEnable   = 1 << 0
	configShutdown = 3 << 14

	stateReady        = 1 << 0
	stateFatal        = 1 << 1
	stateShuttingDown = 1 << 2
	stateShutDown     = 2 << 2
)

func (c *controller) getProperty(r *request) status {
	offset, wide := r.cmd.word(11), r.cmd[40]&7 == 1
	if wide != (offset == propertyCapabilities) {
		return invalidField
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch offset {
	case propertyCapabilities:
		r.result = capabilities
	case propertyVersion:
		r.result = version
	case propertyConfiguration:
		r.result = uint64(c.config)
	case propertyStatus:
		r.result = uint64(c.state.Load())
	default:
		return invalidField
	}
	return success
}

// setProperty enables, resets or shuts down the controller. After a reset or a shutdown the host
// has to make a new one, as it does anyway over a fabric.
func (c *controller) setProperty(r *request) status {
	if r.cmd.word(11) != propertyConfiguration || r.cmd[40]&7 != 0 {
		return invalidField
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	was, now := c.config, r.cmd.word(12)
	c.config = now
	switch {
	case now&configShutdown != 0 && c.active.Err() == nil:
		c.state.Or(stateShuttingDown)
		c.deactivate(errShutDown)
	case now&configShutdown != 0 && c.state.Load()&stateShuttingDown == 0:
		c.state.Or(stateShutDown)
	case now&configEnable == 0 && was&configEnable != 0:
		c.state.And(^uint32(stateReady))
		c.deactivate(errReset)
	case now&configEnable != 0 && was&configEnable == 0 && c.active.Err() != nil:
		c.state.Or(stateFatal)
	case now&configEnable != 0 && was&configEnable == 0:
		c.state.Or(stateReady)
	}
	return success
}
