package health

import (
	"sheepdog/sheep"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/report"
)

// cache adds the findings about the object cache of a node.
func (r *Report) cache(n sheep.Node, c report.Cache) {
	if c.Failure != "" {
		r.find(Degraded, "the object cache of node %v is off: %s", n, c.Failure)
	}
	for _, v := range c.VDIs {
		if v.PushError != "" {
			r.find(Degraded, "the object cache of node %v cannot push %s of %s: %s", n, units.Human(v.Dirty), v.Name, v.PushError)
		}
	}
}
