package controller

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/sheep/admin"
)

// DeleteVolume moves a volume to the trash. Its snapshots and clones stay.
func (s *service) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, unlessGone(s.delete(ctx, req.GetVolumeId()))
}

func (s *service) delete(ctx context.Context, name string) error {
	if err := plugin.CheckVolume(name); err != nil {
		return err
	}
	access, err := s.access(ctx, name)
	if err != nil {
		return err
	}
	if nodes := machines(access.Holders); len(nodes) > 0 {
		return status.Errorf(codes.FailedPrecondition, "the volume %s is still published to %v", name, nodes)
	}
	if _, err := s.cluster.Volumes().Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: name}}); err != nil {
		return err
	}
	s.log.Info("deleted", "vdi", name)
	return nil
}

// ControllerExpandVolume grows a volume, which may be in use. It never shrinks one.
func (s *service) ControllerExpandVolume(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if req.GetCapacityRange() == nil {
		return nil, status.Error(codes.InvalidArgument, "the size is missing")
	}
	if err := checkSizes(req.GetCapacityRange()); err != nil {
		return nil, err
	}
	v, err := s.get(ctx, req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	size, err := sizeIn(req.GetCapacityRange(), v.Size)
	if err != nil {
		return nil, err
	}
	if size > v.Size {
		switch _, err := s.cluster.Volumes().Resize(ctx, v.Name, size); {
		case admin.CodeOf(err) == admin.Invalid:
			return nil, status.Error(codes.OutOfRange, err.Error())
		case err != nil:
			return nil, err
		}
		s.log.Info("grown", "vdi", v.Name, "size", size)
	}
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: int64(size), NodeExpansionRequired: true}, nil
}

func (s *service) get(ctx context.Context, id string) (admin.Volume, error) {
	if err := plugin.CheckVolume(id); err != nil {
		return admin.Volume{}, err
	}
	return s.cluster.Volumes().Get(ctx, admin.Ref{Name: id})
}

// ControllerModifyVolume changes what the parameters name, and keeps the rest. A conversion that
// outlasts the call continues with its repetition.
func (s *service) ControllerModifyVolume(ctx context.Context, req *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	v, err := s.get(ctx, req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	p, err := parseParameters(nil, req.GetMutableParameters())
	if err != nil {
		return nil, err
	}
	if err := s.convert(ctx, v.Name, p); err != nil {
		return nil, err
	}
	return &csi.ControllerModifyVolumeResponse{}, s.tune(ctx, v.Name, p)
}

func (s *service) ValidateVolumeCapabilities(ctx context.Context, req *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if len(req.GetVolumeCapabilities()) == 0 {
		return nil, status.Error(codes.InvalidArgument, "the capabilities are missing")
	}
	if _, err := s.get(ctx, req.GetVolumeId()); err != nil {
		return nil, err
	}
	if err := checkCapabilities(req.GetVolumeCapabilities()); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	confirmed := &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: req.GetVolumeCapabilities()}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: confirmed}, nil
}

func checkCapabilities(list []*csi.VolumeCapability) error {
	for _, c := range list {
		if _, err := plugin.ParseAccess(c); err != nil {
			return err
		}
	}
	return nil
}

func (s *service) ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	list, err := s.list(ctx, admin.ListRequest{NoSnapshots: true})
	if err != nil {
		return nil, err
	}
	resp := new(csi.ListVolumesResponse)
	list, resp.NextToken, err = page(list, req.GetStartingToken(), req.GetMaxEntries())
	for _, v := range list {
		resp.Entries = append(resp.Entries, &csi.ListVolumesResponse_Entry{Volume: s.volume(v)})
	}
	return resp, err
}

// GetCapacity returns the space for new data with the redundancy and the class of the parameters.
func (s *service) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	p, err := parseParameters(req.GetParameters(), nil)
	if err != nil {
		return nil, err
	}
	if t := req.GetAccessibleTopology(); t != nil && !s.reaches(t) {
		return &csi.GetCapacityResponse{}, nil
	}
	room, err := s.cluster.Nodes().Room(ctx, p.policy())
	if err != nil && admin.CodeOf(err) != admin.NoSpace {
		return nil, err
	}
	return &csi.GetCapacityResponse{AvailableCapacity: int64(room)}, nil
}
