package store

const (
	DefaultFlushAge = defaultFlushAge
	DefaultTrash    = defaultTrash
)
