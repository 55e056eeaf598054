package csi_test

import (
	"cmp"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"sheepdog/tests/lib/rig"
)

// The access modes, as Kubernetes sends them.
const (
	rwo = csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	rox = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	rwx = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
)

const block = "block" // in place of a file system

// A claim makes the calls that Kubernetes makes for one volume.
type claim struct {
	w          *world
	name, kind string // kind is block, or a file system
	size       int64
	mode       csi.VolumeCapability_AccessMode_Mode // 0 means rwo
	source     *csi.VolumeContentSource
	parameters map[string]string
	context    map[string]string // what the creation has returned
}

// claim creates a volume.
func (w *world) claim(c claim) *claim {
	w.t.Helper()
	if c.w = w; c.parameters == nil {
		c.parameters = w.parameters
	}
	v, err := c.create()
	rig.NoError(w.t, err)
	c.size, c.context = v.GetCapacityBytes(), v.GetVolumeContext()
	return &c
}

func (c *claim) create() (*csi.Volume, error) {
	resp, err := c.w.CreateVolume(c.w.ctx, &csi.CreateVolumeRequest{
		Name: c.name, CapacityRange: &csi.CapacityRange{RequiredBytes: c.size}, Parameters: c.parameters,
		VolumeCapabilities: []*csi.VolumeCapability{c.capability()}, VolumeContentSource: c.source,
	})
	return resp.GetVolume(), err
}

func (c *claim) capability() *csi.VolumeCapability {
	all := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: cmp.Or(c.mode, rwo)}}
	all.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: c.kind}}
	if c.kind == block {
		all.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	return all
}

func (c *claim) asSource() *csi.VolumeContentSource {
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: c.name}}}
}

// snapshot takes a snapshot, and returns it as a source.
func (c *claim) snapshot(name string) *csi.VolumeContentSource {
	c.w.t.Helper()
	resp, err := c.w.CreateSnapshot(c.w.ctx, &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: c.name})
	rig.NoError(c.w.t, err)
	from := &csi.VolumeContentSource_SnapshotSource{SnapshotId: resp.GetSnapshot().GetSnapshotId()}
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: from}}
}

func (c *claim) attach(node string) error {
	_, err := c.w.ControllerPublishVolume(c.w.ctx, &csi.ControllerPublishVolumeRequest{VolumeId: c.name, NodeId: node, VolumeCapability: c.capability()})
	return err
}

func (c *claim) detach(node string) error {
	_, err := c.w.ControllerUnpublishVolume(c.w.ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: c.name, NodeId: node})
	return err
}

func (c *claim) modify(parameters map[string]string) error {
	_, err := c.w.ControllerModifyVolume(c.w.ctx, &csi.ControllerModifyVolumeRequest{VolumeId: c.name, MutableParameters: parameters})
	return err
}

func (c *claim) delete() error {
	_, err := c.w.DeleteVolume(c.w.ctx, &csi.DeleteVolumeRequest{VolumeId: c.name})
	return err
}

// path returns the target path of a pod.
func (c *claim) path(pod string) string { return filepath.Join(c.w.dir, c.name+"."+pod) }

func (c *claim) stage() error {
	_, err := c.w.NodeStageVolume(c.w.ctx, &csi.NodeStageVolumeRequest{
		VolumeId: c.name, StagingTargetPath: c.path("staging"), VolumeCapability: c.capability(), VolumeContext: c.context,
	})
	return err
}

func (c *claim) unstage() error {
	_, err := c.w.NodeUnstageVolume(c.w.ctx, &csi.NodeUnstageVolumeRequest{VolumeId: c.name, StagingTargetPath: c.path("staging")})
	return err
}

func (c *claim) publish(pod string, readOnly bool) error {
	_, err := c.w.NodePublishVolume(c.w.ctx, &csi.NodePublishVolumeRequest{
		VolumeId: c.name, StagingTargetPath: c.path("staging"), TargetPath: c.path(pod), VolumeCapability: c.capability(), Readonly: readOnly,
		VolumeContext: c.context,
	})
	return err
}

func (c *claim) unpublish(pod string) error {
	_, err := c.w.NodeUnpublishVolume(c.w.ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: c.name, TargetPath: c.path(pod)})
	return err
}

// up gives the volume to the pod "pod", and returns its path there.
func (c *claim) up() string {
	c.w.t.Helper()
	c.reattach()
	rig.NoError(c.w.t, c.stage(), c.publish("pod", false))
	return c.path("pod")
}

// down undoes up.
func (c *claim) down() {
	c.w.t.Helper()
	rig.NoError(c.w.t, c.unpublish("pod"), c.unstage(), c.detach(here))
}

// grow grows the volume of the pod "pod".
func (c *claim) grow(size int64) {
	c.w.t.Helper()
	sizes := &csi.CapacityRange{RequiredBytes: size}
	c.w.ok(c.w.ControllerExpandVolume(c.w.ctx, &csi.ControllerExpandVolumeRequest{VolumeId: c.name, CapacityRange: sizes}))
	c.w.ok(c.w.NodeExpandVolume(c.w.ctx, &csi.NodeExpandVolumeRequest{VolumeId: c.name, VolumePath: c.path("pod"), CapacityRange: sizes}))
}

// usage returns the bytes that the pod "pod" sees.
func (c *claim) usage() *csi.VolumeUsage {
	c.w.t.Helper()
	resp, err := c.w.NodeGetVolumeStats(c.w.ctx, &csi.NodeGetVolumeStatsRequest{VolumeId: c.name, VolumePath: c.path("pod")})
	rig.NoError(c.w.t, err)
	return resp.GetUsage()[0]
}
