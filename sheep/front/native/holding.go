package native

import (
	"sync"

	"sheepdog/sheep/base/wait"
)

// A holding counts the requests that a connection has in flight, and their memory.
type holding struct {
	freed chan struct{} // signalled when the connection holds less

	mu    sync.Mutex
	bytes int64 // held by requests not yet answered
	count int   // of those requests
	ended int64 // bytes of all requests that have ended
}

// Held implements wire.Holder.
func (h *holding) Held() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bytes
}

// Completed implements wire.Holder.
func (h *holding) Completed() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ended
}

// now returns the requests in flight, and their bytes.
func (h *holding) now() (count int, bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count, h.bytes
}

func (h *holding) add(n int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bytes += n
	h.count++
}

// leave ends a request that was added with n bytes.
func (h *holding) leave(n int64) {
	h.mu.Lock()
	h.bytes -= n
	h.ended += n
	h.count--
	h.mu.Unlock()
	h.wake()
}

// wake tells the reading goroutine that the connection holds less.
func (h *holding) wake() { wait.Signal(h.freed) }

func (h *holding) empty() bool {
	count, _ := h.now()
	return count == 0
}
