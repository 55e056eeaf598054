package plugin

import (
	"errors"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/cmd/sheep-csi/internal/filesystem"
	"sheepdog/sheep/admin"
)

// The labels in which the cluster keeps the state of the driver.
const (
	LabelDriver     = "csi/driver"     // the driver that has created the volume or the snapshot
	LabelSource     = "csi/source"     // the id of the volume or the snapshot that a clone stems from
	LabelClaim      = "csi/claim"      // NAMESPACE/NAME, for people
	LabelSnapshot   = "csi/snapshot"   // the tag of a snapshot
	LabelGroup      = "csi/group"      // the id of the group of a snapshot
	LabelFormatting = "csi/formatting" // the volume has no data but that of an unfinished mkfs
	LabelFileSystem = "csi/filesystem" // its type; such a volume is never formatted
)

// Attach is the parameter of a StorageClass that chooses a protocol. Nodes find it in the context
// of a volume.
const Attach = "attach"

// ParseAttach reports whether a value of Attach asks for NVMe.
func ParseAttach(value string) (overNVMe bool, _ error) {
	if value != "" && value != "nbd" && value != "nvme" {
		return false, errors.New("use nbd or nvme")
	}
	return value == "nvme", nil
}

// Require returns InvalidArgument if the value of a field is empty.
func Require(field, value string) error {
	if value == "" {
		return status.Errorf(codes.InvalidArgument, "%s is missing", field)
	}
	return nil
}

// CheckVolume returns an error unless id can be that of a volume, which is its name. sheepfs
// and NBD would take a name with one of the signs "/@:" for something else.
func CheckVolume(id string) error {
	if id != "" && (admin.CheckName(id) != nil || strings.ContainsAny(id, "/@:") || id[0] == '.') {
		return status.Errorf(codes.NotFound, "the driver has no volume %q: a name must not begin with a dot, nor have one of the signs / @ :", id)
	}
	return Require("the id of the volume", id)
}

// An Access is the way in which a volume is used.
type Access struct {
	Block      bool
	FileSystem filesystem.Type // empty if the request names none
	MountFlags []string

	ReadOnly  bool
	ManyNodes bool
	OnePod    bool
}

// ParseAccess returns the access of a capability, or InvalidArgument.
func ParseAccess(c *csi.VolumeCapability) (Access, error) {
	a := Access{Block: c.GetBlock() != nil, FileSystem: filesystem.Type(c.GetMount().GetFsType()), MountFlags: c.GetMount().GetMountFlags()}
	switch mode := c.GetAccessMode().GetMode(); mode {
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER:
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER:
		a.OnePod = true
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY:
		a.ReadOnly = true
	case csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY:
		a.ReadOnly, a.ManyNodes = true, true
	case csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER:
		a.ManyNodes = true
	default:
		return a, status.Errorf(codes.InvalidArgument, "the access mode %v is not supported", mode)
	}
	switch {
	case a.Block:
	case c.GetMount() == nil:
		return a, status.Error(codes.InvalidArgument, "the capability names neither a block device nor a file system")
	case a.FileSystem != "" && !a.FileSystem.Supported():
		return a, status.Errorf(codes.InvalidArgument, "the file system %q is not supported: use ext4 or xfs", a.FileSystem)
	case a.ManyNodes && !a.ReadOnly:
		return a, status.Error(codes.InvalidArgument, "several nodes would destroy a file system: ReadWriteMany needs volumeMode: Block")
	}
	return a, nil
}
