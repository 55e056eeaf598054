package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/device"
	"sheepdog/cmd/sheep-csi/internal/filesystem"
	"sheepdog/cmd/sheep-csi/internal/plugin"
)

// NodePublishVolume gives a volume to a pod. It stages the volume again if necessary: the kubelet
// does not learn that a device was fenced or has died.
func (s *service) NodePublishVolume(ctx context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	st, err := parseStaging(req)
	target := req.GetTargetPath()
	if err := cmp.Or(plugin.Require("the target path", target), err); err != nil {
		return nil, err
	}
	uses, err := s.uses(st.volume)
	if err != nil {
		return nil, err
	}
	readOnly := req.GetReadonly() || st.ReadOnly
	switch _, m, found := mountAt(uses, target); {
	case found && (readOnly && !m.ReadOnly || st.Block != (m.Type == "")):
		return nil, status.Errorf(codes.AlreadyExists, "the volume %s is published at %s in another way", st.volume, target)
	case found:
		return &csi.NodePublishVolumeResponse{}, nil
	case st.OnePod && published(uses):
		return nil, status.Errorf(codes.FailedPrecondition, "another pod has the volume %s", st.volume)
	}
	if err := s.stage(ctx, st); err != nil {
		return nil, err
	}
	if err := s.bind(ctx, st, target, readOnly); err != nil {
		return nil, errors.Join(err, unpublish(target))
	}
	return &csi.NodePublishVolumeResponse{}, nil
}

func (s *service) bind(ctx context.Context, st staging, target string, readOnly bool) error {
	if err := filesystem.Unmount(target); err != nil { // of a device that is gone
		return err
	}
	if !st.Block {
		if err := os.MkdirAll(target, 0o750); err != nil {
			return err
		}
		return filesystem.Bind(st.dir, target, readOnly)
	}
	// A read-only bind does not keep anybody from writing to a device. A read-only device does.
	d, err := s.Devices.Attach(ctx, device.Key{Volume: st.volume, ReadOnly: readOnly}, st.overNVMe)
	if err != nil {
		return err
	}
	if err := os.WriteFile(target, nil, 0o600); err != nil {
		return err
	}
	return filesystem.Bind(d.Path, target, readOnly)
}

func (s *service) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := cmp.Or(plugin.Require("the target path", req.GetTargetPath()), plugin.CheckVolume(req.GetVolumeId())); err != nil {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, unpublish(req.GetTargetPath())
}

func unpublish(target string) error {
	if err := filesystem.Unmount(target); err != nil {
		return err
	}
	if err := os.Remove(target); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
