package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/device"
	"sheepdog/cmd/sheep-csi/internal/filesystem"
	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/wait"
)

const (
	undoTimeout    = 30 * time.Second // for the undoing of a staging that has failed
	releaseTimeout = 3 * time.Second  // see awaitRelease
)

// A staging says how a volume is to be staged.
type staging struct {
	volume, dir string
	plugin.Access
	overNVMe bool
}

// A stagingRequest is a call of the kubelet that may have to stage a volume.
type stagingRequest interface {
	GetVolumeId() string
	GetStagingTargetPath() string
	GetVolumeCapability() *csi.VolumeCapability
	GetVolumeContext() map[string]string
}

func parseStaging(req stagingRequest) (st staging, err error) {
	st.volume, st.dir = req.GetVolumeId(), req.GetStagingTargetPath()
	attach := req.GetVolumeContext()[plugin.Attach]
	if st.overNVMe, err = plugin.ParseAttach(attach); err != nil {
		return st, status.Errorf(codes.InvalidArgument, "the attribute %s=%q of the volume %s: %v", plugin.Attach, attach, st.volume, err)
	}
	st.Access, err = plugin.ParseAccess(req.GetVolumeCapability())
	return st, cmp.Or(err, plugin.Require("the staging path", st.dir), plugin.CheckVolume(st.volume))
}

func (st staging) key() device.Key { return device.Key{Volume: st.volume, ReadOnly: st.ReadOnly} }

func (s *service) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	st, err := parseStaging(req)
	if err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, s.stage(ctx, st)
}

// stage stages a volume unless that is done. It replaces a dead device that no pod has. After a
// failure it leaves nothing behind, because the kubelet may never unstage.
func (s *service) stage(ctx context.Context, st staging) error {
	uses, err := s.uses(st.volume)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(uses, st.doneBy); i >= 0 && (published(uses) || uses[i].Probe() == nil) {
		return nil
	}
	_, _, here := mountAt(uses, st.dir)
	if published(uses) || !here && slices.ContainsFunc(uses, func(u use) bool { return len(u.mounts) > 0 }) {
		return status.Errorf(codes.AlreadyExists, "the volume %s is staged at another path, or in another way", st.volume)
	}
	if err := s.unstage(ctx, st.volume, st.dir); err != nil {
		return err
	}
	anew := s.stageFileSystem
	if st.Block {
		anew = s.stageBlock
	}
	if err = anew(ctx, st); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if undoing := s.unstage(ctx, st.volume, st.dir); undoing != nil {
		return status.Errorf(codes.Unavailable, "%v; and then: %v", err, undoing) // this code brings an unstage
	}
	return err
}

// doneBy reports whether u is what st asks for.
func (st staging) doneBy(u use) bool {
	if u.Key != st.key() {
		return false
	}
	if st.Block {
		return !slices.ContainsFunc(u.mounts, func(m filesystem.Mount) bool { return m.Type != "" })
	}
	_, m, found := mountAt([]use{u}, st.dir)
	return found && m.Type == cmp.Or(st.FileSystem, m.Type)
}

// stageBlock first ends the permission to format, because what the pod writes is data.
func (s *service) stageBlock(ctx context.Context, st staging) error {
	v, err := s.Cluster.Volumes().Get(ctx, admin.Ref{Name: st.volume})
	if _, unfinished := v.Labels.Get(plugin.LabelFormatting); unfinished {
		err = s.label(ctx, v.Name, "")
	}
	if err != nil {
		return err
	}
	_, err = s.Devices.Attach(ctx, st.key(), st.overNVMe)
	return err
}

// stageFileSystem reads the labels after it has attached the volume. If another node has had
// the volume between that and mkfs, the device is fenced, and mkfs fails.
func (s *service) stageFileSystem(ctx context.Context, st staging) error {
	d, err := s.Devices.Attach(ctx, st.key(), st.overNVMe)
	v, lookup := s.Cluster.Volumes().Get(ctx, admin.Ref{Name: st.volume})
	if err := cmp.Or(lookup, err); err != nil {
		return err
	}
	recorded, _ := v.Labels.Get(plugin.LabelFileSystem)
	t := cmp.Or(filesystem.Type(recorded), st.FileSystem, filesystem.Ext4)
	if !t.Supported() || t != cmp.Or(st.FileSystem, t) {
		return status.Errorf(codes.FailedPrecondition, "the volume %s has the file system %s, not %s", v.Name, t, cmp.Or(st.FileSystem, "ext4 or xfs"))
	}
	if err := os.MkdirAll(st.dir, 0o750); err != nil {
		return err
	}
	if !st.ReadOnly {
		return s.mountWritable(ctx, d, t, st, v)
	}
	if recorded == "" {
		if empty, _ := s.isEmpty(ctx, v.Name); empty { // else the mount tells what is wrong
			return status.Errorf(codes.FailedPrecondition, "the volume %s is empty, and a reader formats nothing: give the claim a dataSource", v.Name)
		}
	}
	return s.mountReadOnly(ctx, d, t, st)
}

// isEmpty reports whether a volume has no objects, by its map in the cluster.
func (s *service) isEmpty(ctx context.Context, name string) (bool, error) {
	data, err := s.Cluster.Volumes().Diff(ctx, admin.DiffRequest{To: admin.Ref{Name: name}, Limit: 1})
	return err == nil && len(data.Extents) == 0, err
}

func (s *service) mountWritable(ctx context.Context, d device.Device, t filesystem.Type, st staging, v admin.Volume) error {
	fresh, err := s.formatIfBlank(ctx, d, t, v)
	if err != nil {
		return err
	}
	if fresh {
		return t.Mount(ctx, d.Path, st.dir, st.MountFlags)
	}
	if err = t.Check(ctx, d.Path); err == nil {
		err = t.Mount(ctx, d.Path, st.dir, st.MountFlags)
	}
	if err != nil {
		return fmt.Errorf("the volume %s has data, and is never formatted, but does not mount as %s: %w", v.Name, t, err)
	}
	// No NodeExpandVolume follows a restore into a larger claim. A failure must not keep the pod
	// from its data.
	if err := t.Grow(ctx, d.Path, st.dir); err != nil {
		s.Log.Warn("the file system may be smaller than its volume", "vdi", v.Name, "err", err)
	}
	return nil
}

// formatIfBlank formats a volume that has no data: it is empty, or by its label it has only the
// objects of an interrupted mkfs. That label is replaced before the first mount.
func (s *service) formatIfBlank(ctx context.Context, d device.Device, t filesystem.Type, v admin.Volume) (done bool, _ error) {
	if _, formatted := v.Labels.Get(plugin.LabelFileSystem); formatted {
		return false, nil
	}
	empty, err := s.isEmpty(ctx, v.Name)
	_, unfinished := v.Labels.Get(plugin.LabelFormatting)
	if err != nil || !empty && !unfinished {
		return false, err
	}
	if err := s.label(ctx, v.Name, plugin.LabelFormatting+"="+sheep.Labels(t)); err != nil {
		return false, err
	}
	if err := errors.Join(t.Format(ctx, d.Path, empty), d.Sync()); err != nil {
		return false, err
	}
	s.Log.Info("formatted", "vdi", v.Name, "type", t)
	return true, s.label(ctx, v.Name, plugin.LabelFileSystem+"="+sheep.Labels(t))
}

// label replaces the label LabelFormatting of a volume with others, in one step.
func (s *service) label(ctx context.Context, name string, set sheep.Labels) error {
	_, err := s.Cluster.Volumes().Label(ctx, admin.LabelRequest{Ref: admin.Ref{Name: name}, Set: set, Remove: []string{plugin.LabelFormatting}})
	return err
}

// mountReadOnly mounts a read-only device. That fails for the clone of a mounted file system,
// until a writable device has replayed its journal. No reader can have it mounted before.
func (s *service) mountReadOnly(ctx context.Context, d device.Device, t filesystem.Type, st staging) error {
	flags := append(slices.Clone(st.MountFlags), "ro")
	if t.Mount(ctx, d.Path, st.dir, flags) == nil {
		return nil
	}
	if err := s.Devices.Detach(ctx, d.Key); err != nil {
		return err
	}
	for _, k := range []device.Key{{Volume: st.volume}, d.Key} {
		d, err := s.Devices.Attach(ctx, k, st.overNVMe)
		if err == nil {
			err = t.Mount(ctx, d.Path, st.dir, flags)
		}
		if err == nil && !k.ReadOnly {
			err = s.unstage(ctx, st.volume, st.dir)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// NodeUnstageVolume needs only the kernel's state, so it also works for a fenced or a dead device.
func (s *service) NodeUnstageVolume(ctx context.Context, req *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := cmp.Or(plugin.Require("the staging path", req.GetStagingTargetPath()), plugin.CheckVolume(req.GetVolumeId())); err != nil {
		return nil, err
	}
	switch uses, err := s.uses(req.GetVolumeId()); {
	case err != nil:
		return nil, err
	case published(uses): // the node of a raw device would lead to the next volume with its number
		return nil, status.Errorf(codes.FailedPrecondition, "the volume %s is still published on this node", req.GetVolumeId())
	}
	if err := s.unstage(ctx, req.GetVolumeId(), req.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	s.awaitRelease(ctx, req.GetVolumeId())
	return &csi.NodeUnstageVolumeResponse{}, nil
}

// awaitRelease gives the cluster a moment to learn that the device is closed. Else the fence
// that follows would hit its client, and this node would have to wait for its patrol.
func (s *service) awaitRelease(ctx context.Context, volume string) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	attached := func(h admin.Holder) bool { return h.Machine == s.Machine && h.State == string(sheep.Attached) }
	for pauses := (wait.Backoff{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}); ; {
		lists, err := s.Cluster.Attachments().List(ctx, volume)
		if err != nil || !slices.ContainsFunc(lists[0].Holders, attached) || pauses.Sleep(ctx) != nil {
			return
		}
	}
}

// unstage unmounts some directories, and detaches the devices of a volume.
func (s *service) unstage(ctx context.Context, volume string, dirs ...string) error {
	for _, dir := range dirs {
		if err := filesystem.Unmount(dir); err != nil {
			return err
		}
	}
	return errors.Join(s.Devices.Detach(ctx, device.Key{Volume: volume, ReadOnly: true}), s.Devices.Detach(ctx, device.Key{Volume: volume}))
}
