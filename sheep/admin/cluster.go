package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Cluster administers the cluster as a whole.
type Cluster struct{ *session }

// Cluster returns the calls on the cluster as a whole.
func (c *Client) Cluster() Cluster { return Cluster{c.s} }

// An Info is the state and the history of a cluster.
type Info struct {
	Status      string    `json:"status"` // "running", or why it does not
	Running     bool      `json:"running"`
	Recovery    bool      `json:"auto_recovery"`
	Formatted   bool      `json:"formatted"`
	Created     time.Time `json:"created,omitzero"`
	Store       string    `json:"store,omitempty"`
	Redundancy  string    `json:"redundancy,omitempty"`
	AutoVNodes  bool      `json:"auto_vnodes"`
	DriveVNodes bool      `json:"drive_vnodes,omitzero"` // the drives have the vnodes, as in C's disk mode
	Epochs      []Epoch   `json:"epochs"`                // newest first
}

// An Epoch is one membership of the cluster.
type Epoch struct {
	Epoch sheep.Epoch `json:"epoch"`
	Time  time.Time   `json:"time"`
	Nodes []Node      `json:"nodes"`
}

// Info returns the state and the history. A cluster that does not serve is no error.
func (s Cluster) Info(ctx context.Context) (Info, error) {
	epochs, state, err := s.epochs(ctx)
	if err != nil {
		return Info{}, err
	}
	if state == nil {
		state = s.rc.Majority(ctx)
	}
	var e proto.EpochRecord
	if len(epochs) > 0 {
		e = epochs[0]
	}
	info := Info{
		Status: "running", Running: state == nil, Recovery: !e.RecoveryDisabled, Formatted: e.Ctime != 0, Epochs: []Epoch{},
		AutoVNodes: e.Ctime != 0 && e.Flags&proto.ClusterAutoVNodes != 0, DriveVNodes: e.Flags&proto.ClusterDiskMode != 0,
	}
	if state != nil {
		info.Status = Reason(state)
	}
	if info.Formatted {
		info.Created, info.Store, info.Redundancy = wireStamp(e.Ctime), e.Store, fmt.Sprint(e.Copies)
		if p, err := sheep.PolicyFromWire(e.Copies, e.CopyPolicy); err == nil {
			info.Redundancy = p.String()
		}
	}
	for _, e := range epochs {
		info.Epochs = append(info.Epochs, Epoch{e.Epoch, Stamp(e.Time), newNodes(e.Nodes)})
	}
	return info, nil
}

// epochs returns the epoch log, newest first, and why the cluster does not serve.
func (s *session) epochs(ctx context.Context) (_ []proto.EpochRecord, state, err error) {
	m, err := s.members(ctx)
	if err != nil {
		return nil, nil, err
	}
	epochs, state, err := s.rc.Epochs(ctx, m.Epoch, len(m.Nodes))
	if err != nil {
		return nil, nil, failed(err, "Failed to get the cluster's information")
	}
	return epochs, state, nil
}

// A Health is a diagnosis of the cluster.
type Health struct {
	Level            string           `json:"health"` // ok, recovering, degraded, stopped or unreachable
	Reasons          []string         `json:"reasons"`
	Volumes          []DamagedVolume  `json:"vdis"`
	Unreadable       []ObjectID       `json:"unreadable"`
	Plans            uint64           `json:"plans"` // cluster operations that are open
	SurvivesZoneLoss bool             `json:"survives_zone_loss"`
	Usable           []Usable         `json:"usable"`            // the default redundancy first
	Outlook          []health.Outlook `json:"outlook,omitempty"` // of all nodes, then of each class

	Remarks []string `json:"-"` // the last three fields in words
	Worst   []string `json:"-"` // the reasons that decide the level
}

// OK reports whether the cluster needs no attention.
func (h Health) OK() bool { return h.Level == health.OK.String() }

// Serves reports whether the cluster serves its clients.
func (h Health) Serves() bool {
	return h.Level != health.Stopped.String() && h.Level != health.Unreachable.String()
}

// A DamagedVolume counts the damaged objects of a volume or a snapshot.
type DamagedVolume struct {
	ID         ID     `json:"vdi_id"`
	Name       string `json:"name"`
	Snapshot   string `json:"snapshot,omitempty"` // tag or id
	Degraded   uint64 `json:"degraded"`
	Unrepaired uint64 `json:"unrepaired"`
	Unreadable uint64 `json:"unreadable"`
}

// Usable is the space for new data with one redundancy.
type Usable struct {
	Redundancy string      `json:"policy"`
	Bytes      uint64      `json:"bytes"`
	Class      sheep.Class `json:"class,omitempty"`
}

// healthTimeout bounds the whole diagnosis, so that a hung node cannot hang a monitor.
const healthTimeout = 10 * time.Second

// Health diagnoses the cluster, in bounded time. It never fails: a node that does not answer is a
// finding.
func (s Cluster) Health(ctx context.Context) Health {
	ctx, cancel := context.WithTimeoutCause(ctx, healthTimeout, fmt.Errorf("no answer in %v", healthTimeout))
	defer cancel()
	r := health.Diagnose(ctx, s.rc)
	h := Health{
		Level: r.Level.String(), Reasons: append([]string{}, r.Reasons...), Volumes: []DamagedVolume{},
		Unreadable: objectIDs(r.Unreadable), Plans: r.Plans, SurvivesZoneLoss: r.ZoneLoss.Survives, Usable: []Usable{}, Worst: r.Worst,
	}
	for _, room := range r.Usable {
		h.Usable = append(h.Usable, Usable{room.Policy.String(), room.Bytes, room.Policy.Class})
	}
	for _, v := range r.VDIs {
		h.Volumes = append(h.Volumes, DamagedVolume{ID(v.ID), v.Name, v.Snapshot, v.Degraded, v.Unrepaired, v.Unreadable})
	}
	if r.ZoneLoss.Survives {
		h.Remarks = append(h.Remarks, r.ZoneLoss.String())
	}
	if len(r.Usable) > 0 {
		h.Remarks = append(h.Remarks, r.Usable.String())
	}
	h.Outlook = r.Outlooks
	for _, o := range r.Outlooks {
		h.Remarks = append(h.Remarks, o.String())
	}
	return h
}

// A Member is a node as the consensus sees it.
type Member struct {
	Node    string   `json:"node"` // or "unknown"
	Role    string   `json:"role"` // leader, voter or follower
	Present bool     `json:"present"`
	Suspect bool     `json:"suspect"`
	Contact Duration `json:"last_contact_seconds"` // with the leader, before now
	Name    string   `json:"name,omitempty"`
}

// Members lists the present nodes, then the absent ones. Without a leader, Suspect says only that a
// node does not answer.
func (s Cluster) Members(ctx context.Context) ([]Member, error) {
	peers, err := remote.Report[report.Members](ctx, s.rc, "")
	if err != nil {
		return nil, failed(err, "Failed to get the members of the cluster")
	}
	slices.SortFunc(peers, func(a, b report.Peer) int { return sheep.CompareAddr(a.Node.Addr, b.Node.Addr) })
	present, absent, names := []Member{}, []Member{}, remote.Names(ctx, s.rc)
	for _, p := range peers {
		m := Member{addressOf(p), roleOf(p), p.Member, p.Suspect, Duration(p.Silent), names.Nodes[p.Node.Addr]}
		if p.Member {
			present = append(present, m)
		} else {
			absent = append(absent, m)
		}
	}
	return append(present, absent...), nil
}

func addressOf(p report.Peer) string {
	if !p.Node.Addr.IsValid() {
		return "unknown"
	}
	return p.Node.Addr.String()
}

func roleOf(p report.Peer) string {
	switch {
	case p.Leader:
		return "leader"
	case p.Voter:
		return "voter"
	}
	return "follower"
}

// Settings are the switches of a cluster.
type Settings struct {
	Locks     bool   `json:"locks"`      // a volume that is not shared has one writer at a time
	MinParity uint32 `json:"min_parity"` // parity strips that an erasure-coded write must reach
}

// Settings returns the switches.
func (s Cluster) Settings(ctx context.Context) (Settings, error) {
	info, err := s.rc.Info(ctx, "")
	settings := Settings{Locks: info.Flags&proto.ClusterLock != 0}
	if info.Flags&proto.ClusterNoParity == 0 {
		settings.MinParity = 1
	}
	return settings, requestFailed(err)
}

// SetLocks switches locking on or off.
func (s Cluster) SetLocks(ctx context.Context, on bool) error {
	return requestFailed(s.rc.Control().SetLocks(ctx, on))
}

// SetMinParity sets Settings.MinParity to 0 or 1.
func (s Cluster) SetMinParity(ctx context.Context, strips uint32) error {
	return requestFailed(s.rc.SetMinParity(ctx, strips))
}

// A ClusterDeadline says how long clients wait for a request before they get an error.
type ClusterDeadline struct {
	Deadline   Duration `json:"deadline_seconds"` // 0 is for ever
	Exceptions int      `json:"exceptions"`       // volumes with a deadline of their own
}

// Deadline returns the default deadline.
func (s Cluster) Deadline(ctx context.Context) (ClusterDeadline, error) {
	list, err := remote.Report[report.VDIs](ctx, s.rc, "")
	own := slices.DeleteFunc(list.VDIs, func(v report.VDIStatus) bool { return v.Deadline == proto.AsCluster })
	return ClusterDeadline{Duration(list.Deadline), len(own)}, requestFailed(err)
}

// SetDeadline sets the default deadline. 0 is for ever.
func (s Cluster) SetDeadline(ctx context.Context, d time.Duration) error {
	return requestFailed(s.rc.SetDeadline(ctx, 0, d))
}

// Copies returns the default number of copies. It fails unless SetCopies can change that.
func (s Cluster) Copies(ctx context.Context) (uint8, error) {
	epochs, state, err := s.epochs(ctx)
	switch {
	case err != nil:
		return 0, err
	case state != nil:
		return 0, responseFailed(state)
	case len(epochs) == 0:
		return 0, Refuse(Failed, "The daemon knows of no epoch")
	case epochs[0].CopyPolicy != 0:
		return 0, Refuse(Unsupported, "The cluster's copy policy is erasure code, changing it is not supported yet.")
	}
	return epochs[0].Copies, nil
}

// SetCopies sets the default number of copies. Existing volumes keep theirs.
func (s Cluster) SetCopies(ctx context.Context, copies uint8) error {
	if _, err := s.Copies(ctx); err != nil {
		return err
	}
	return responseFailed(s.rc.Control().AlterClusterCopies(ctx, copies))
}

// Reweight makes the nodes derive their vnodes from the present sizes of their drives.
func (s Cluster) Reweight(ctx context.Context) error {
	return responseFailed(s.rc.Control().Simple(ctx, proto.OpReweight, ""))
}

// Shutdown stops all daemons.
func (s Cluster) Shutdown(ctx context.Context) error {
	return requestFailed(s.rc.Control().Simple(ctx, proto.OpShutdown, ""))
}
