package fakesheep

import (
	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/report"
)

// setDeadline serves SET_DEADLINE.
func (c *Cluster) setDeadline(data []byte) (reply, []byte, proto.Result) {
	o, err := proto.DecodeDeadlineOrder(data)
	switch {
	case err != nil || o.VDI != 0 && !c.used[o.VDI]:
		return reply{}, nil, proto.ResultInvalid
	case o.Deadline == proto.AsCluster:
		delete(c.deadline, o.VDI)
	default:
		c.deadline[o.VDI] = o.Deadline
	}
	return reply{}, nil, 0
}

// statusOf has the first node own each VDI, under a generation made of its number.
func (c *Cluster) statusOf(id sheep.VDIID) report.VDIStatus {
	s := report.VDIStatus{VDI: id, Deadline: proto.AsCluster, Owner: c.nodes[0].Addr, Generation: sheep.Generation(id & 0xFF)}
	if d, ok := c.deadline[id]; ok {
		s.Deadline = d
	}
	l := c.locks[id]
	holder := func(n sheep.Node) {
		s.Holders = append(s.Holders, report.LockHolder{
			Node: n.Addr, Since: Start().UnixNano(), Client: sheep.Client{Kind: "native", Addr: "127.0.0.1:40000"},
		})
	}
	if l.State == sheep.Exclusive {
		holder(l.Owner)
	}
	for _, p := range l.Participants {
		holder(p.Node)
	}
	return s
}
