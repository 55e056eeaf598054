package command

import (
	"context"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A vdiRow is a VDI of a listing; its JSON form is fixed. With C's daemons it has no
// ownership and no deadline.
type vdiRow struct {
	listing.VDI
	*ownership
	Deadline *float64 `json:"deadline_seconds,omitempty"` // 0 is for ever
}

// vdiRows adds the owner and the effective deadline to each row.
func (s *session) vdiRows(ctx context.Context, rows []listing.VDI) []vdiRow {
	list, err := remote.Report[report.VDIs](ctx, s.Cluster, "")
	known := make(map[string]report.VDIStatus)
	for _, v := range list.VDIs {
		known[v.VDI.String()] = v
	}
	all := []vdiRow{}
	for _, row := range rows {
		r := vdiRow{VDI: row}
		if err == nil {
			v, ok := known[row.ID]
			if !ok || v.Deadline == proto.AsCluster {
				v.Deadline = list.Deadline
			}
			r.ownership, r.Deadline = newOwnership(v), new(v.Deadline.Seconds())
		}
		all = append(all, r)
	}
	return all
}

// vdiList lists VDIs. It warns of an unreadable inode and goes on.
func vdiList(ctx context.Context, s *session) error {
	if !s.opts.raw && !s.opts.json {
		s.print("%s", listing.VDIs)
	}
	if s.opts.hasOID && s.opts.oid.Kind() != sheep.KindData {
		return quiet(ExitFailure)
	}
	name := s.arg(0)
	vdis, err := s.VDIs(ctx, remote.Query{Map: true, Want: func(h *proto.InodeHeader) bool {
		return name == "" || h.Name == name
	}})
	if err != nil {
		return s.listFailed(err)
	}
	rows, shown, unread := []listing.VDI{}, 0, 0
	for v := range vdis {
		if v.Err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(v.VDI), remote.Text(v.Err))
			s.warn("Failed to read inode header")
			unread++
			continue
		}
		if name != "" && v.Header.Name != name {
			continue
		}
		if s.opts.hasOID {
			owner, err := s.ownerIn(ctx, v, s.opts.oid.Index())
			if err != nil {
				return err
			}
			if owner != s.opts.oid.VDI() {
				continue
			}
		}
		row := listing.NewVDI(v)
		shown++
		if s.opts.json {
			rows = append(rows, row)
			continue
		}
		s.printVDI(row)
	}
	if shown == 0 && unread > 0 { // scripts would take empty output for no VDIs
		s.hint("None of the VDIs could be read: see '%s cluster health'", s.app.env.Program)
		return quiet(ExitFailure)
	}
	if s.opts.json {
		return s.writeJSON(s.vdiRows(ctx, rows))
	}
	return nil
}

// listFailed returns the failure of a listing. An unformatted cluster has no VDIs, so
// its listing is empty and succeeds.
func (s *session) listFailed(err error) error {
	switch {
	case remote.Result(err) == proto.ResultWaitForFormat && s.opts.json:
		return s.writeJSON([]struct{}{})
	case remote.Result(err) == proto.ResultWaitForFormat:
		return nil
	}
	return err
}

// ownerIn returns the VDI that owns the object at index of v, or 0.
func (s *session) ownerIn(ctx context.Context, v remote.Listed, index uint32) (sheep.VDIID, error) {
	if v.Header.Hyper() {
		return s.ownerOf(ctx, v.Header, index)
	}
	for _, o := range v.Objects {
		if o.Index == index {
			return o.VDI, nil
		}
	}
	return 0, nil
}

func (s *session) printVDI(v listing.VDI) {
	if !s.opts.raw {
		s.print("%s", v.Line(s.app.env.Location))
		return
	}
	flag := v.Flag()
	if flag == " " {
		flag = "="
	}
	s.print("%s %s %d %d %d %d %d %s %s %s %d\n", flag, escape(v.Name), v.SnapshotID,
		v.Size, v.Used, v.Shared, v.Created, v.ID, v.Redundancy, v.Tag, v.Shift)
}

// escape puts a backslash before each white-space character and backslash.
func escape(name string) string {
	var b strings.Builder
	for i := range len(name) {
		if strings.IndexByte(" \t\n\v\f\r\\", name[i]) >= 0 {
			b.WriteByte('\\')
		}
		b.WriteByte(name[i])
	}
	return b.String()
}
