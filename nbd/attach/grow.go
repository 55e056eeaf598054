package attach

import (
	"context"
	"time"

	"sheepdog/sheep/base/wait"
)

// defaultSizeInterval is how often a Monitor asks for the size of the export. NBD has no
// event for a new size.
const defaultSizeInterval = 5 * time.Second

// watchSize sends the size of the export to m.sizes after every interval, until ctx ends.
// It ignores a server whose open connections would refuse requests behind the former end.
func (m *monitor) watchSize(ctx context.Context) {
	for wait.Sleep(ctx, m.sizeInterval) == nil {
		info, err := stat(ctx, m.server(), m.export)
		if err != nil || !info.Grows {
			continue // offerAll reports a server that is away
		}
		select {
		case m.sizes <- info.Size:
		case <-ctx.Done():
		}
	}
}

// grow makes the device as large as the whole blocks of size. It never shrinks it.
func (m *monitor) grow(ctx context.Context, size uint64) {
	size &^= m.device.BlockSize - 1
	if size <= m.device.Size {
		return
	}
	if err := m.kernel.Reconfigure(ctx, m.device.Index, Connection{Size: size, Backend: m.device.backend}); err != nil {
		m.log.Warn("the kernel refuses the new size", "size", size, "err", err)
		return
	}
	m.log.Info("the device has grown", "from", m.device.Size, "to", size)
	m.device.Size = size
}

// server returns the server that has last given a connection.
func (m *monitor) server() Address {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.addrs[0]
}
