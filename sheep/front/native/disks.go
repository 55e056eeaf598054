package native

import (
	"errors"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// maxDiskPaths bounds the bytes of a list of disks.
const maxDiskPaths = 64 << 10

// mdInfo serves MD_INFO. It leaves out the failed disks, as C does.
func (d *Daemon) mdInfo(r *Request) {
	if r.Header.Room() != proto.DiskTableSize {
		invalid(d, r)
		return
	}
	var disks []proto.Disk
	for _, u := range d.Disks.Usage() {
		if u.State != report.DiskFailed && d.stores() {
			disks = append(disks, proto.Disk{Index: uint32(len(disks)), Free: u.Free, Used: u.Used, Path: u.Path})
		}
	}
	r.Reply(proto.Response{}, proto.AppendDiskTable(r.ReplyBuffer(proto.DiskTableSize)[:0], disks))
}

// mdPlug serves MD_PLUG.
func (d *Daemon) mdPlug(r *Request) { d.changeDisks(r, d.Disks.Plug) }

// mdUnplug serves MD_UNPLUG. It answers before the disks are drained.
func (d *Daemon) mdUnplug(r *Request) { d.changeDisks(r, d.Disks.Unplug) }

// changeDisks calls change with the paths of r. A refusal carries its reason as text, if
// the request has left room for it.
func (d *Daemon) changeDisks(r *Request, change func(paths []string) error) {
	err := errors.New("no disk is named")
	if paths := strings.FieldsFunc(proto.Text(r.Data), func(c rune) bool { return c == ',' }); len(paths) > 0 {
		err = change(paths)
	}
	if err == nil {
		succeed(d, r)
		return
	}
	d.Log.Warn("the disks of this node stay as they are", "op", r.Header.Op, "err", err)
	result, reason := proto.ResultInvalid, []byte(err.Error())
	if errors.Is(err, sheep.ErrUnchanged) {
		result = proto.ResultUnknown // as C answers
	}
	r.Reply(proto.Response{Result: result}, reason[:min(len(reason), int(r.Header.Room()))])
}

// salvage serves SALVAGE.
func (d *Daemon) salvage(r *Request) {
	d.finish(r, d.Salvage(r.Ctx, proto.DecodeObjectBody(r.Header.Body).ID))
}
