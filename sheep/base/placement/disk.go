package placement

import (
	"slices"

	"sheepdog/sheep"
)

const (
	bytesPerPoint = 16 << 20
	maxDiskSize   = 128 << 40 // a larger disk counts as this large, which bounds its points to 64 MiB
)

// DiskPoints are the points of one disk on the ring of its node's disks, ascending. An
// object belongs on the disk with the least Distance, where C Sheepdog looks for it too.
type DiskPoints []uint64

// NewDiskPoints returns the points of the disk at path, which has size bytes.
func NewDiskPoints(path string, size uint64) DiskPoints {
	points := make(DiskPoints, max(1, (min(size, maxDiskSize)+bytesPerPoint-1)/bytesPerPoint))
	h := Hash([]byte(path))
	for i := range points {
		h = Next(h)
		points[i] = h
	}
	slices.Sort(points)
	return points
}

// Distance returns the clockwise distance from the object to the disk's next point.
func (p DiskPoints) Distance(id sheep.ObjectID) uint64 {
	h := Hash64(uint64(id))
	i, _ := slices.BinarySearch(p, h)
	return p[i%len(p)] - h
}
