package report

import "sheepdog/sheep"

// Catalog lists all volumes and snapshots by ascending number. The node answers from the cluster's
// table of VDIs, and reads no inode.
type Catalog []Entry

func (Catalog) name() string { return "catalog" }

// An Entry is a volume or a snapshot.
type Entry struct {
	VDI      sheep.VDIID  `json:"vdi"`
	Name     string       `json:"name"`
	Snapshot uint32       `json:"snapshot,omitempty"` // its id; 0 for a volume
	Labels   sheep.Labels `json:"labels,omitempty"`
}

// Files lists the objects of one VDI number that a node has a copy or a strip of, ascending.
type Files []File

func (Files) name() string { return "files" }

// A File is a copy or a strip. Its JSON is short, because a VDI may have a million.
type File struct {
	ID    sheep.ObjectID `json:"i"`
	Bytes uint64         `json:"b"` // that it takes on its drive
}
