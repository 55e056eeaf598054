package report

// Version reports which build a node runs.
type Version struct {
	Version      string `json:"version"`
	Level        uint8  `json:"level"`         // the highest feature level that the build understands
	ClusterLevel uint8  `json:"cluster_level"` // the level in use; 0 before the format
}

func (Version) name() string { return "version" }
