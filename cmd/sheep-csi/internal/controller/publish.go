package controller

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/sheep/admin"
)

// maxFenced is how many former nodes of a volume stay on its blocklist. The cluster has room
// for 256 machines, and a volume may visit more in its life.
const maxFenced = 128

// ControllerPublishVolume allows a volume to a node. The cluster then refuses all others.
func (s *service) ControllerPublishVolume(ctx context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	name := req.GetVolumeId()
	a, err := plugin.ParseAccess(req.GetVolumeCapability())
	if err := cmp.Or(err, plugin.Require("the id of the node", req.GetNodeId()), plugin.CheckVolume(name)); err != nil {
		return nil, err
	}
	node, err := parseNode(req.GetNodeId())
	if err != nil {
		return nil, err
	}
	access, err := s.access(ctx, name)
	if err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(machines(access.Holders), func(h admin.Holder) bool { return h.Machine == node })
	if len(others) > 0 && !a.ManyNodes {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume %s is published to %v", name, others)
	}
	if shared := a.ManyNodes && !a.ReadOnly; shared != access.Shared {
		if err := s.cluster.Attachments().SetSharing(ctx, name, shared); err != nil {
			return nil, err
		}
	}
	if err := s.admit(ctx, name, node); err != nil {
		return nil, err
	}
	s.log.Info("published", "vdi", name, "node", node)
	return &csi.ControllerPublishVolumeResponse{}, nil
}

// admit allows a volume to a node, unless a device of that node was fenced and may still exist.
// Allow would let that device write again, from a cache that is out of date. The node takes the
// device off the blocklist when it is gone.
func (s *service) admit(ctx context.Context, name string, node netip.Addr) error {
	lists, err := s.cluster.Attachments().Blocklist(ctx, name)
	if err != nil {
		return err
	}
	blocked := lists[0].Holders
	if hasClient(blocked, node) {
		return status.Errorf(codes.Unavailable, "the node %v was fenced off the volume %s, and has not released its device: "+
			"delete the old pod, and check that the driver runs there", node, name)
	}
	if _, err := s.cluster.Attachments().Allow(ctx, name, node.String()); err != nil {
		return err
	}
	idle := slices.DeleteFunc(machines(blocked), func(h admin.Holder) bool { return hasClient(blocked, h.Machine) })
	if len(idle) > maxFenced {
		_, err = s.cluster.Attachments().Unblock(ctx, name, idle[0].Holder)
	}
	return err
}

// ControllerUnpublishVolume is a fence. When it returns, nothing that the node has sent or will
// send changes the volume. It needs no help of that node.
func (s *service) ControllerUnpublishVolume(ctx context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	return &csi.ControllerUnpublishVolumeResponse{}, unlessGone(s.unpublish(ctx, req.GetVolumeId(), req.GetNodeId()))
}

// unpublish fences a node, or with an empty id all nodes of the volume.
func (s *service) unpublish(ctx context.Context, name, id string) error {
	if err := plugin.CheckVolume(name); err != nil {
		return err
	}
	if id != "" {
		node, err := parseNode(id)
		if err != nil {
			return err
		}
		return s.fence(ctx, name, node)
	}
	access, err := s.access(ctx, name)
	for _, h := range machines(access.Holders) {
		err = cmp.Or(err, s.fence(ctx, name, h.Machine))
	}
	return err
}

// fence also detaches a node that is blocked already, because an earlier call may have ended
// before the node's writes had drained.
func (s *service) fence(ctx context.Context, name string, node netip.Addr) error {
	d, err := s.cluster.Attachments().Detach(ctx, name, node.String())
	if err == nil {
		s.log.Info("unpublished", "vdi", name, "node", node, "evicted", d.Detached.String())
	}
	return err
}

func parseNode(id string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(id)
	if err != nil {
		return addr, status.Errorf(codes.NotFound, "the driver has no node %q: the id of a node is its IP address", id)
	}
	return addr.Unmap().WithZone(""), nil
}

// access returns the clients and the allowed machines of a volume.
func (s *service) access(ctx context.Context, name string) (admin.Access, error) {
	lists, err := s.cluster.Attachments().List(ctx, name)
	if err != nil {
		return admin.Access{}, err
	}
	return lists[0], nil
}

// machines returns the holders that are no clients.
func machines(list admin.Holders) admin.Holders {
	return slices.DeleteFunc(slices.Clone(list), func(h admin.Holder) bool { return h.Kind != "" })
}

func hasClient(list admin.Holders, machine netip.Addr) bool {
	return slices.ContainsFunc(list, func(h admin.Holder) bool { return h.Kind != "" && h.Machine == machine })
}
