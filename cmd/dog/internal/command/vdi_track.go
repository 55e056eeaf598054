package command

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
)

// A trackReport is the JSON form of vdi track.
type trackReport struct {
	Object string     `json:"object"` // id of the object, hexadecimal
	Copies int        `json:"copies"`
	Epochs []trackRow `json:"epochs"` // newest first

	Strips []stripRow `json:"strips,omitempty"` // of an erasure-coded object, at present
}

type trackRow struct {
	Epoch uint32   `json:"epoch"`
	Time  int64    `json:"time"`
	Nodes []string `json:"nodes"` // host:port, in order of the copies
}

// vdiTrack shows where placement put an object in each epoch. It computes that from
// the members of the epochs. The index of a node's strip cannot be computed, so it shows
// the indexes only for the present.
func vdiTrack(ctx context.Context, s *session) error {
	h, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return also(err, "FATAL: no inode objects")
	}
	id := s.opts.oid
	if !s.opts.hasOID {
		if id, err = s.chosenObject(ctx, h); err != nil || id == 0 {
			return err
		}
	}
	epochs, _, err := s.Epochs(ctx, s.epoch, len(s.nodes.Nodes))
	if err != nil {
		return failed(err, "Failed to get the cluster's information: %s", remote.Text(err))
	}
	if err := s.loadPolicies(ctx); err != nil {
		return err
	}
	policy := s.policies.Of(id, h)
	report := trackReport{Object: id.String(), Copies: policy.Width(), Epochs: []trackRow{}, Strips: s.locateStrips(ctx, id, policy)}
	for _, e := range epochs {
		row := trackRow{Epoch: uint32(e.Epoch), Time: e.Time.Unix(), Nodes: []string{}}
		for _, at := range placement.NewRing(e.Nodes).Place(id, report.Copies) {
			row.Nodes = append(row.Nodes, e.Nodes[at].String())
		}
		report.Epochs = append(report.Epochs, row)
	}
	if s.opts.json {
		return s.writeJSON(report)
	}
	s.printTrack(h, id, report)
	s.printStrips(policy, report.Strips)
	return nil
}

func (s *session) printTrack(h *proto.InodeHeader, id sheep.ObjectID, report trackReport) {
	switch nodes := len(s.nodes.Nodes); {
	case s.opts.hasOID:
		s.print("Tracking the object %v (the inode vid 0x%x) with %d nodes\n", id, uint32(h.VDI), nodes)
	case s.opts.hasIndex:
		s.print("Tracking the object %v (the inode vid 0x%x idx %d) with %d nodes\n", id, uint32(h.VDI), id.Index(), nodes)
	default:
		s.print("Tracking the inode object 0x%x with %d nodes\n", uint32(h.VDI), nodes)
	}
	for _, row := range report.Epochs {
		s.print("\nobj %s locations at epoch %d, copies = %d\n", report.Object, row.Epoch, report.Copies)
		s.print("---------------------------------------------------\n")
		for _, node := range row.Nodes {
			s.print("%s\n", node)
		}
	}
}
