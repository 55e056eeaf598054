package journal

const (
	MinSegmentSize   = minSegmentSize
	RecordHeaderSize = recordHeaderSize
)
