package api

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
)

func (s *Server) clusterRoutes() {
	const viewer, root = tenancy.Viewer, tenancy.Admin
	route(s, op{id: "get-health", pattern: "GET /health", summary: "Diagnose the cluster", role: viewer}, getHealth)
	route(s, op{id: "get-capacity", pattern: "GET /capacity", summary: "Tell how full the nodes are", role: viewer, cluster: true}, ofCluster(getCapacity))
	route(s, op{id: "list-nodes", pattern: "GET /nodes", summary: "List the members", role: viewer, cluster: true}, ofCluster(listNodes))
	route(s, op{id: "list-drives", pattern: "GET /drives", summary: "List the drives of all members", role: viewer, cluster: true}, ofCluster(listDrives))
	route(s, op{id: "get-absences", pattern: "GET /absences", summary: "List the nodes that are absent or in maintenance", role: viewer, cluster: true}, ofCluster(getAbsences))
	route(s, op{id: "begin-maintenance", pattern: "PUT /nodes/{node}/maintenance", summary: "Let a node leave without a recovery", role: root, cluster: true}, beginMaintenance)
	route(s, op{id: "end-maintenance", pattern: "DELETE /nodes/{node}/maintenance", summary: "End the maintenance of a node", role: root, cluster: true}, endMaintenance)
	route(s, op{id: "drain-node", pattern: "PUT /nodes/{node}/drain", summary: "Move all copies off a node", role: root, cluster: true, status: http.StatusAccepted}, s.drain)
	route(s, op{id: "undrain-node", pattern: "DELETE /nodes/{node}/drain", summary: "Let a drained node store copies again", role: root, cluster: true}, undrain)
}

// ofCluster returns the handler for a view of the whole cluster.
func ofCluster[In, T any](view func(context.Context, *admin.Client, *In) (T, error)) func(context.Context, *tenancy.Scope, *In) (*reply[T], error) {
	return func(ctx context.Context, s *tenancy.Scope, in *In) (*reply[T], error) {
		c, err := s.Cluster(tenancy.Viewer)
		if err != nil {
			return nil, err
		}
		return answer(view(ctx, c, in))
	}
}

func getHealth(ctx context.Context, s *tenancy.Scope, _ *nothing) (*reply[admin.Health], error) {
	return answer(s.Health(ctx))
}

func getCapacity(ctx context.Context, c *admin.Client, _ *nothing) (admin.Capacity, error) {
	return c.Nodes().Capacity(ctx)
}

func getAbsences(ctx context.Context, c *admin.Client, _ *nothing) (admin.Delay, error) {
	return c.Recovery().Delay(ctx)
}

// A Node describes a member of the cluster.
type Node struct {
	Node    string `json:"node" doc:"Its address, as host:port."`
	Zone    uint32 `json:"zone"`
	VNodes  uint16 `json:"vnodes" doc:"Its weight; 0 if it stores nothing."`
	Version string `json:"version" doc:"Is empty if the node does not tell."`

	Name     string `json:"name,omitempty"`
	ZoneName string `json:"zone_name,omitempty"`
	Class    string `json:"class,omitempty" doc:"Of its drives."`
}

func listNodes(ctx context.Context, c *admin.Client, in *Paging) (Page[Node], error) {
	members, err := c.Nodes().Versions(ctx)
	if err != nil {
		return Page[Node]{}, err
	}
	list := make([]Node, len(members))
	for i, m := range members {
		list[i] = Node{m.Addr().String(), m.Zone, m.VNodes, m.Version, m.Name, m.ZoneName, string(m.Class)}
	}
	return pageOf(*in, list, func(n Node) string { return n.Node })
}

// nodeTimeout bounds the wait for the drives of one node.
const nodeTimeout = 5 * time.Second

func listDrives(ctx context.Context, c *admin.Client, in *Paging) (Page[admin.Drive], error) {
	nodes, err := c.Nodes().List(ctx)
	if err != nil {
		return Page[admin.Drive]{}, err
	}
	var all []admin.Drive
	var warnings []string
	for _, n := range nodes {
		ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
		drives, err := c.Drives().List(ctx, n.Addr())
		cancel()
		if all = append(all, drives...); err != nil {
			warnings = append(warnings, fmt.Sprintf("Node %v does not list its drives: %s", n, admin.Reason(err)))
		}
	}
	page, err := pageOf(*in, all, func(d admin.Drive) string { return numbered(d.Node, d.ID) })
	page.Warnings = warnings
	return page, err
}

// A NodePath is the path of a node.
type NodePath struct {
	Node string `path:"node" maxLength:"300" example:"10.0.0.1:7000" doc:"The address or the name of the node."`
}

func (p NodePath) addr(ctx context.Context, c *admin.Client) (netip.AddrPort, error) {
	if addr, err := netip.ParseAddrPort(p.Node); err == nil {
		return addr, nil
	}
	if addr, ok := c.Nodes().Named(ctx, p.Node); ok {
		return addr, nil
	}
	return netip.AddrPort{}, invalid("path.node", "expected HOST:PORT, or the name of a node")
}

// change audits a change of the node.
func (p NodePath) change(ctx context.Context, s *tenancy.Scope, action string, change func(admin.Nodes, netip.AddrPort) error, details ...any) error {
	return s.ChangeCluster(action, func(c *admin.Client) error {
		addr, err := p.addr(ctx, c)
		if err != nil {
			return err
		}
		return change(c.Nodes(), addr)
	}, append([]any{"node", p.Node}, details...)...)
}

// A NewMaintenance says how long a node may be absent.
type NewMaintenance struct {
	Seconds uint32 `json:"seconds,omitempty" minimum:"1" maximum:"31536000" doc:"Without it the maintenance lasts until it is deleted."`
}

func beginMaintenance(ctx context.Context, s *tenancy.Scope, in *struct {
	NodePath
	Body *NewMaintenance
},
) (*nothing, error) {
	d := admin.Forever
	if in.Body != nil && in.Body.Seconds != 0 {
		d = admin.Duration(time.Duration(in.Body.Seconds) * time.Second)
	}
	return nil, maintain(ctx, s, in.NodePath, d)
}

func endMaintenance(ctx context.Context, s *tenancy.Scope, in *NodePath) (*nothing, error) {
	return nil, maintain(ctx, s, *in, 0)
}

func maintain(ctx context.Context, s *tenancy.Scope, node NodePath, d admin.Duration) error {
	return node.change(ctx, s, "maintenance", func(c admin.Nodes, addr netip.AddrPort) error { return c.Maintain(ctx, addr, d) }, "for", d.Short())
}

func (s *Server) drain(ctx context.Context, scope *tenancy.Scope, in *NodePath) (*started, error) {
	c, err := scope.Cluster(tenancy.Admin)
	if err != nil {
		return nil, err
	}
	addr, err := in.addr(ctx, c)
	if err != nil {
		return nil, err
	}
	if nodes, err := c.Nodes().List(ctx); err != nil {
		return nil, err
	} else if !slices.ContainsFunc(nodes, func(n admin.Node) bool { return n.Addr() == addr }) {
		return nil, notFound("No member is at %v", in.Node)
	}
	return s.tasks.start(ctx, scope, "drain", in.Node, func(ctx context.Context, progress admin.Progress) (result any, _ error) {
		err := scope.ChangeCluster("drain", func(c *admin.Client) (err error) {
			result, err = c.Nodes().Drain(ctx, admin.DrainRequest{Node: addr, Progress: progress})
			return err
		}, "node", in.Node)
		return result, err
	})
}

func undrain(ctx context.Context, s *tenancy.Scope, in *NodePath) (*nothing, error) {
	return nil, in.change(ctx, s, "undrain", func(c admin.Nodes, addr netip.AddrPort) error { return c.Undrain(ctx, addr) })
}
