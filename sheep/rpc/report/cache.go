package report

import (
	"time"

	"sheepdog/sheep"
)

// Cache describes the object cache of a node. Sizes are bytes. Hits and misses count the
// reads of write-back clients since the node started.
type Cache struct {
	Size     uint64        `json:"size"` // 0 if the node has no cache
	Used     uint64        `json:"used"` // on the cache's disk
	Dirty    uint64        `json:"dirty"`
	DirtyAge time.Duration `json:"dirty_age"` // of the oldest unpushed write
	Hits     uint64        `json:"hits"`
	Misses   uint64        `json:"misses"`
	Failure  string        `json:"failure,omitempty"` // why the cache is off, and the next step
	VDIs     []CachedVDI   `json:"vdis,omitempty"`
}

func (Cache) name() string { return "cache" }

// A CachedVDI is a VDI that has bytes in a cache, or whose caching is switched off.
type CachedVDI struct {
	VDI       sheep.VDIID   `json:"vdi"`
	Name      string        `json:"name"`
	Off       bool          `json:"off"`
	Clean     uint64        `json:"clean"`
	Dirty     uint64        `json:"dirty"`
	DirtyAge  time.Duration `json:"dirty_age"`
	Hits      uint64        `json:"hits"`
	Misses    uint64        `json:"misses"`
	PushError string        `json:"push_error,omitempty"` // why the dirty bytes stay dirty
}
