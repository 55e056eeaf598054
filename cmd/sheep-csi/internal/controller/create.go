package controller

import (
	"cmp"
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

const (
	defaultSize = 1 << 30
	sizeUnit    = 4096 // the block of the file systems
)

// An order is a valid request for a volume.
type order struct {
	name   string
	sizes  *csi.CapacityRange
	floor  uint64    // the least size of its file system
	source admin.Ref // zero for an empty volume
	origin string    // the id of the source
	parameters
}

func (s *service) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	o, err := parseOrder(req)
	if err != nil {
		return nil, err
	}
	if wanted := req.GetAccessibilityRequirements().GetRequisite(); len(wanted) > 0 && !slices.ContainsFunc(wanted, s.reaches) {
		return nil, status.Errorf(codes.ResourceExhausted, "none of the chosen nodes runs the driver %s", s.driver)
	}
	v, err := s.cluster.Volumes().Get(ctx, admin.Ref{Name: o.name})
	switch {
	case gone(err):
		v, err = s.create(ctx, o)
	case err == nil && !s.fulfils(v, o):
		err = status.Errorf(codes.AlreadyExists, "the volume %s exists with another size, source, redundancy, class or owner", o.name)
	}
	if err != nil {
		return nil, err
	}
	if err := s.tune(ctx, v.Name, o.parameters); err != nil {
		// After a final code Kubernetes would forget the volume.
		return nil, status.Errorf(codes.Unavailable, "the volume %s exists, but lacks its settings: %v", v.Name, err)
	}
	s.log.Info("created", "vdi", v.Name, "size", v.Size, "source", o.origin, "claim", o.claim)
	volume := s.volume(v)
	volume.ContentSource = req.GetVolumeContentSource()
	if o.overNVMe {
		volume.VolumeContext = map[string]string{plugin.Attach: "nvme"}
	}
	return &csi.CreateVolumeResponse{Volume: volume}, nil
}

func parseOrder(req *csi.CreateVolumeRequest) (o order, err error) {
	o.name, o.sizes = nameFor(req.GetName()), req.GetCapacityRange()
	if err := cmp.Or(plugin.Require("the name", req.GetName()), checkSizes(o.sizes)); err != nil {
		return o, err
	}
	if len(req.GetVolumeCapabilities()) == 0 {
		return o, status.Error(codes.InvalidArgument, "the capabilities are missing")
	}
	for _, c := range req.GetVolumeCapabilities() {
		a, err := plugin.ParseAccess(c)
		if err != nil {
			return o, err
		}
		if !a.Block {
			o.floor = max(o.floor, a.FileSystem.MinSize())
		}
	}
	if o.parameters, err = parseParameters(req.GetParameters(), req.GetMutableParameters()); err != nil {
		return o, err
	}
	switch source := req.GetVolumeContentSource(); {
	case source.GetSnapshot() != nil:
		o.origin = source.GetSnapshot().GetSnapshotId()
		o.source, err = parseSnapshot(o.origin)
	case source != nil:
		o.origin = source.GetVolume().GetVolumeId()
		o.source, err = admin.Ref{Name: o.origin}, plugin.CheckVolume(o.origin)
	}
	return o, err
}

func checkSizes(r *csi.CapacityRange) error {
	if least, most := r.GetRequiredBytes(), r.GetLimitBytes(); least < 0 || most < 0 || most != 0 && most < least {
		return status.Errorf(codes.InvalidArgument, "no size is at least %d and at most %d", least, most)
	}
	return nil
}

// sizeIn returns the least size in a range that is not below floor.
func sizeIn(r *csi.CapacityRange, floor uint64) (uint64, error) {
	size := max(floor, (uint64(r.GetRequiredBytes())+sizeUnit-1)/sizeUnit*sizeUnit)
	if limit := uint64(r.GetLimitBytes()); limit != 0 && size > limit {
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, and the limit is %d", size, limit)
	}
	return size, nil
}

// reaches reports whether the nodes of a segment run the driver.
func (s *service) reaches(t *csi.Topology) bool {
	for key, value := range plugin.Topology(s.driver).GetSegments() {
		if t.GetSegments()[key] != value {
			return false
		}
	}
	return true
}

// fulfils reports whether an earlier call has created v for the same order.
func (s *service) fulfils(v admin.Volume, o order) bool {
	size, err := sizeIn(o.sizes, v.Size)
	return err == nil && size == v.Size && label(v, plugin.LabelDriver) == s.driver && label(v, plugin.LabelSource) == o.origin &&
		(o.redundancy == sheep.Policy{} || o.redundancy.String() == v.Redundancy) && cmp.Or(o.policy().Class, v.Class) == v.Class
}

// create creates a volume with its labels in one step.
func (s *service) create(ctx context.Context, o order) (source admin.Volume, err error) {
	if err := s.checkPolicy(ctx, o.parameters); err != nil {
		return source, err
	}
	floor, class := o.floor, o.policy().Class
	if o.origin != "" {
		if source, err = s.cluster.Volumes().Get(ctx, o.source); err != nil {
			return source, err
		}
		floor = source.Size // a claim may ask for less than its source has
	} else if o.sizes.GetRequiredBytes() == 0 {
		floor = max(floor, sizeUnit, min(defaultSize, cmp.Or(uint64(o.sizes.GetLimitBytes()), defaultSize))/sizeUnit*sizeUnit)
	}
	size, err := sizeIn(o.sizes, floor)
	if err != nil {
		return source, err
	}
	labels, err := s.labels(map[string]string{
		plugin.LabelClaim: o.claim, plugin.LabelSource: o.origin, plugin.LabelFileSystem: label(source, plugin.LabelFileSystem),
	})
	switch {
	case err != nil:
		return source, err
	case o.origin != "":
		return s.cluster.Volumes().Clone(ctx, admin.CloneRequest{Source: o.source, Name: o.name, Size: size, Redundancy: o.redundancy, Class: class, Labels: labels})
	}
	return s.cluster.Volumes().Create(ctx, admin.CreateRequest{Name: o.name, Size: size, Redundancy: o.redundancy, Class: class, Hyper: o.hyper, Labels: labels})
}

func (s *service) volume(v admin.Volume) *csi.Volume {
	return &csi.Volume{VolumeId: v.Name, CapacityBytes: int64(v.Size), AccessibleTopology: []*csi.Topology{plugin.Topology(s.driver)}}
}
