package native

import (
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
)

// order serves ORDER. The answer to a failure has its reason.
func (c *clientOps) order(r *Request) {
	var v sheep.VDI
	o, err := order.Decode(r.Data)
	switch level := c.Cluster.View().Level; {
	case err != nil:
	case r.conn.pass.Role() < o.Role():
		r.deny()
		return
	case level < cluster.LevelOrders:
		err = fmt.Errorf("%w: this needs feature level %d, and the cluster has %d: upgrade the nodes that 'dog node list -v' shows behind",
			sheep.ErrNotSupported, cluster.LevelOrders, level)
	default:
		v, err = c.Operations.Do(r.Ctx, o)
		c.auditOrder(r, o, v.ID, err)
	}
	r.Reply(proto.Response{Result: proto.ResultOf(err).ForClient()}, order.Reply(v.ID, err, int(r.Header.Room())))
}

func (c *clientOps) auditOrder(r *Request, o order.Order, id sheep.VDIID, err error) {
	switch {
	case o.Create != nil && o.Create.From != order.Ref{}:
		r.event(audit.Clone, o.Create.Name, id, err, "from", o.Create.From.Name).Log(c.Log)
	case o.Create != nil:
		r.event(audit.Create, o.Create.Name, id, err, "size", o.Create.Size).Log(c.Log)
	case o.Snapshot != nil:
		for _, name := range o.Snapshot.Names {
			r.event(audit.Snapshot, name, 0, err, "tag", o.Snapshot.Tag).Log(c.Log)
		}
	case o.Label != nil:
		l := o.Label
		r.event(audit.Label, l.Of.Name, id, err, "set", string(l.Set), "remove", strings.Join(l.Remove, ","), "clear", l.Clear).Log(c.Log)
	case o.Rename != nil:
		r.event(audit.Rename, o.Rename.From, id, err, "to", o.Rename.To).Log(c.Log)
	}
}
