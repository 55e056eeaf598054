package api

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/units"
)

func (s *Server) volumeRoutes() {
	const viewer, operator = tenancy.Viewer, tenancy.Operator
	route(s, op{id: "list-volumes", pattern: "GET /volumes", summary: "List volumes by name", role: viewer}, listVolumes)
	route(s, op{id: "get-volume", pattern: "GET /volumes/{name}", summary: "Describe a volume", role: viewer}, getVolume)
	route(s, op{id: "create-volume", pattern: "PUT /volumes/{name}", summary: "Create a volume, empty or as a clone", role: operator, creates: true}, putVolume)
	route(s, op{id: "change-volume", pattern: "PATCH /volumes/{name}", summary: "Grow a volume, or change its labels", role: operator}, patchVolume)
	route(s, op{id: "delete-volume", pattern: "DELETE /volumes/{name}", summary: "Move a volume to the trash, if it exists; its snapshots stay", role: operator}, deleteVolume)
	route(s, op{id: "rename-volume", pattern: "POST /volumes/{name}/rename", summary: "Rename a volume with its snapshots", role: operator}, renameVolume)
	route(s, op{id: "flatten-volume", pattern: "POST /volumes/{name}/flatten", summary: "Copy what a clone shares with other volumes", role: operator, status: http.StatusAccepted}, s.flattenVolume)
	route(s, op{id: "get-usage", pattern: "GET /volumes/{name}/usage", summary: "Tell the space of a volume and its snapshots", role: viewer}, getUsage)
	route(s, op{id: "get-limit", pattern: "GET /volumes/{name}/limit", summary: "Tell the I/O limit of a volume", role: viewer}, getLimit)
	route(s, op{id: "set-limit", pattern: "PUT /volumes/{name}/limit", summary: "Replace the I/O limit of a volume", role: operator, cluster: true}, putLimit)
}

// A Volume describes a volume.
type Volume struct {
	Name       string       `json:"name"`
	Size       uint64       `json:"size"`
	Redundancy string       `json:"redundancy" doc:"A number of copies, or DATA:PARITY strips."`
	Class      sheep.Class  `json:"class,omitempty" doc:"Of the drives for what it writes. Without one it uses all drives."`
	Labels     sheep.Labels `json:"labels"`
}

func volumeOf(v admin.Volume) Volume { return Volume{v.Name, v.Size, v.Redundancy, v.Class, v.Labels} }

func answerVolume(v admin.Volume, err error) (*reply[Volume], error) { return answer(volumeOf(v), err) }

// A Listing asks for a page of the volumes or snapshots with certain labels.
type Listing struct {
	Paging
	Selector string `query:"selector" example:"app=web,tier in (gold,silver),!old" doc:"Selects by labels, as in Kubernetes."`
}

// list returns a page of the snapshots, or of the volumes. It reads only the inodes of that page.
func list[T any](ctx context.Context, s *tenancy.Scope, in Listing, r admin.SearchRequest, shape func(admin.Volume) T) (_ *reply[Page[T]], err error) {
	if r.Selector, err = sheep.ParseSelector(in.Selector); err != nil {
		return nil, invalid("query.selector", err.Error())
	}
	matches, err := s.Search(ctx, r)
	if err != nil {
		return nil, err
	}
	matches = slices.DeleteFunc(matches, func(m admin.Match) bool { return m.SnapshotID == 0 && !r.NoSnapshots })
	chosen, err := pageOf(in.Paging, matches, func(m admin.Match) string { return numbered(m.Name, m.SnapshotID) })
	if err != nil {
		return nil, err
	}
	found, err := s.Describe(ctx, chosen.Items, admin.ListRequest{})
	page := Page[T]{Items: []T{}, Next: chosen.Next}
	for _, v := range found.Volumes {
		page.Items = append(page.Items, shape(v))
	}
	for _, e := range found.Unreadable {
		page.Warnings = append(page.Warnings, e.Error())
	}
	return answer(page, err)
}

func listVolumes(ctx context.Context, s *tenancy.Scope, in *Listing) (*reply[Page[Volume]], error) {
	return list(ctx, s, *in, admin.SearchRequest{NoSnapshots: true}, volumeOf)
}

func getVolume(ctx context.Context, s *tenancy.Scope, in *VolumePath) (*reply[Volume], error) {
	return answerVolume(s.Get(ctx, in.ref()))
}

// A NewVolume describes a volume to create.
type NewVolume struct {
	Size       uint64            `json:"size,omitempty" minimum:"1" maximum:"18014398509481984" doc:"Is rounded up to whole sectors. Only a clone may lack it."`
	Redundancy string            `json:"redundancy,omitempty" example:"4:2" doc:"A number of copies, or DATA:PARITY strips. The default is the cluster's, or the source's."`
	Class      string            `json:"class,omitempty" example:"ssd" doc:"Of the drives for its data. The default is all drives, or the class of the source."`
	Labels     map[string]string `json:"labels,omitempty"`
	Hyper      bool              `json:"hyper,omitempty" doc:"Allows more than 2^20 objects, which is 4 TiB by default."`
	Source     *Source           `json:"source,omitempty" doc:"Gives the content of a clone."`
}

// A Source is a volume, which may be in use, or a snapshot.
type Source struct {
	Volume   Name    `json:"volume" minLength:"1"`
	Snapshot Version `json:"snapshot,omitempty" doc:"A tag or an id."`
}

func (v NewVolume) request(s *tenancy.Scope, name string) (r admin.CreateRequest, err error) {
	r = admin.CreateRequest{Name: name, Size: v.Size, Hyper: v.Hyper}
	switch {
	case v.Source == nil && v.Size == 0:
		return r, invalid("body.size", "a volume without a source needs a size")
	case v.Source != nil && v.Hyper:
		return r, invalid("body.hyper", "a clone is of the kind of its source")
	case v.Redundancy != "":
		if r.Redundancy, err = sheep.ParsePolicy(v.Redundancy); err != nil {
			return r, invalid("body.redundancy", err.Error())
		}
	}
	if v.Class != "" {
		if r.Class, err = sheep.ParseClass(v.Class); err != nil {
			return r, invalid("body.class", err.Error())
		}
	}
	r.Labels, err = parseLabels(s, v.Labels)
	return r, err
}

func putVolume(ctx context.Context, s *tenancy.Scope, in *struct {
	VolumePath
	Body NewVolume
},
) (*made[Volume], error) {
	r, err := in.Body.request(s, in.name())
	if err != nil {
		return nil, err
	}
	v, err := s.Get(ctx, in.ref())
	existed := err == nil
	switch from := in.Body.Source; {
	case from != nil:
		v, err = s.Clone(ctx, admin.CloneRequest{Source: from.Snapshot.of(from.Volume), Name: r.Name, Size: r.Size, Redundancy: r.Redundancy, Class: r.Class, Labels: r.Labels})
	case !existed || !fulfils(v, r):
		v, err = s.Create(ctx, r)
	}
	if r.Class != "" { // the cluster may also refuse that
		err = blame("body", err)
	}
	return madeOr(existed, volumeOf(v), blame("body.size", err))
}

// fulfils reports whether v is as r wants it. Unlike Create it accepts a volume that has got
// snapshots or further labels since.
func fulfils(v admin.Volume, r admin.CreateRequest) bool {
	labels, err := v.Labels.With(r.Labels)
	return err == nil && v.Kind != admin.KindClone && labels == v.Labels && v.Size == units.WholeSectors(r.Size) && v.Hyper == r.Hyper &&
		(r.Class == "" || r.Class == v.Class) && (r.Redundancy == sheep.Policy{} || r.Redundancy.String() == v.Redundancy)
}

// A VolumeChange has the fields of a volume that are to change.
type VolumeChange struct {
	Size   uint64       `json:"size,omitempty" minimum:"1" maximum:"18014398509481984" doc:"A volume cannot shrink."`
	Labels LabelChanges `json:"labels,omitempty" doc:"A value sets a label, and null removes it. Other labels stay."`
}

func patchVolume(ctx context.Context, s *tenancy.Scope, in *struct {
	VolumePath
	Body VolumeChange
},
) (*reply[Volume], error) {
	v, err := s.Get(ctx, in.ref())
	if err != nil {
		return nil, err
	}
	labels, err := in.Body.Labels.request(s, v)
	if err == nil && in.Body.Size != 0 {
		v, err = s.Resize(ctx, in.name(), in.Body.Size)
		err = blame("body.size", err)
	}
	if err == nil && len(in.Body.Labels) > 0 {
		v, err = s.Label(ctx, labels)
	}
	return answerVolume(v, blame("body.labels", err))
}

func deleteVolume(ctx context.Context, s *tenancy.Scope, in *struct {
	VolumePath
	Force bool `query:"force" doc:"First takes the volume from its clients."`
},
) (*nothing, error) {
	_, err := s.Delete(ctx, admin.DeleteRequest{Ref: in.ref(), Force: in.Force})
	return nil, err
}

// A Renaming has the new name of a volume.
type Renaming struct {
	To Name `json:"to" minLength:"1"`
}

func renameVolume(ctx context.Context, s *tenancy.Scope, in *struct {
	VolumePath
	Body Renaming
},
) (*reply[Volume], error) {
	v, err := s.Rename(ctx, in.name(), string(in.Body.To))
	return answerVolume(v, blame("body.to", err))
}

func (s *Server) flattenVolume(ctx context.Context, scope *tenancy.Scope, in *VolumePath) (*started, error) {
	if _, err := scope.Get(ctx, in.ref()); err != nil {
		return nil, err
	}
	return s.tasks.start(ctx, scope, "flatten", in.name(), func(ctx context.Context, progress admin.Progress) (any, error) {
		return scope.Flatten(ctx, in.name(), progress)
	})
}

func getUsage(ctx context.Context, s *tenancy.Scope, in *VolumePath) (*reply[admin.Usage], error) {
	return answer(s.Usage(ctx, in.name()))
}

func getLimit(ctx context.Context, s *tenancy.Scope, in *VolumePath) (*reply[admin.Limit], error) {
	return answer(s.Limit(ctx, in.name()))
}

// A NewLimit bounds the I/O of all clients of a volume. A missing field does not limit.
type NewLimit struct {
	IOPS      uint64 `json:"iops,omitempty" maximum:"1000000"`
	Bandwidth uint64 `json:"bandwidth,omitempty" doc:"Bytes a second."`
	Burst     uint32 `json:"burst,omitempty" doc:"An idle volume saves up the I/O of so many seconds. The default is 1."`
}

func putLimit(ctx context.Context, s *tenancy.Scope, in *struct {
	VolumePath
	Body NewLimit
},
) (*reply[admin.Limit], error) {
	r := admin.LimitRequest{Name: in.name(), Clear: true, IOPS: &in.Body.IOPS, Bandwidth: &in.Body.Bandwidth}
	if cmp.Or(in.Body.IOPS, in.Body.Bandwidth) != 0 && in.Body.Burst != 0 {
		r.Burst = new(time.Duration(in.Body.Burst) * time.Second)
	}
	limit, err := s.SetLimit(ctx, r)
	return answer(limit, blame("body", err))
}
