package health

// A Space is the size and the use of a drive, a node or a cluster, in bytes.
type Space struct {
	Size, Used, Free uint64
	Full             string // near full, or full, if it is
}

// SpaceOf derives the used bytes from the size and the free bytes.
func SpaceOf(size, free uint64) Space {
	return Space{Size: size, Used: size - min(free, size), Free: free}
}

// Percent returns used as a percentage of size, rounded down. It returns 0 if size is 0.
func Percent(used, size uint64) int {
	if size == 0 {
		return 0
	}
	return int(float64(used) / float64(size) * 100)
}
