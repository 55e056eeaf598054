package command

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep/admin/health"
)

// healthTimeout bounds the whole diagnosis, so that a hung node cannot hang a monitor.
const healthTimeout = 10 * time.Second

// A healthReport is the JSON form of cluster health.
type healthReport struct {
	Health  string   `json:"health"`
	Reasons []string `json:"reasons"`

	VDIs       []vdiHealthRow `json:"vdis"`       // with damaged objects
	Unreadable []string       `json:"unreadable"` // objects
	Plans      uint64         `json:"plans"`      // cluster operations that are open

	SurvivesZoneLoss bool        `json:"survives_zone_loss"`
	Usable           []usableRow `json:"usable"` // the default policy first
}

// A usableRow is the space for new data under one policy.
type usableRow struct {
	Policy string `json:"policy"`
	Bytes  uint64 `json:"bytes"`
}

// A vdiHealthRow counts the damaged objects of a VDI.
type vdiHealthRow struct {
	ID         string `json:"vdi_id"` // hexadecimal
	Name       string `json:"name"`
	Snapshot   string `json:"snapshot,omitempty"` // tag or id
	Degraded   uint64 `json:"degraded"`
	Unrepaired uint64 `json:"unrepaired"`
	Unreadable uint64 `json:"unreadable"`
}

func newHealthReport(r health.Report) healthReport {
	report := healthReport{
		Health: r.Level.String(), Reasons: append([]string{}, r.Reasons...),
		VDIs: []vdiHealthRow{}, Unreadable: []string{}, Plans: r.Plans, SurvivesZoneLoss: r.ZoneLoss.Survives, Usable: []usableRow{},
	}
	for _, room := range r.Usable {
		report.Usable = append(report.Usable, usableRow{room.Policy.String(), room.Bytes})
	}
	for _, v := range r.VDIs {
		report.VDIs = append(report.VDIs, vdiHealthRow{v.ID.String(), v.Name, v.Snapshot, v.Degraded, v.Unrepaired, v.Unreadable})
	}
	for _, id := range r.Unreadable {
		report.Unreadable = append(report.Unreadable, id.String())
	}
	return report
}

// clusterHealth prints the health of the cluster in one word, then the reasons.
// Monitors read the exit status: 0 for a healthy cluster, ExitFailure for an impaired
// one that still serves, and ExitSystem for one that does not serve.
func clusterHealth(ctx context.Context, s *session) error {
	ctx, cancel := context.WithTimeoutCause(ctx, healthTimeout, fmt.Errorf("no answer in %v", healthTimeout))
	defer cancel()
	r := health.Diagnose(ctx, s.Cluster)
	if s.opts.json {
		if err := s.writeJSON(newHealthReport(r)); err != nil {
			return err
		}
	} else {
		s.print("%v\n", r.Level)
		for _, reason := range r.Reasons {
			s.print("%s\n", reason)
		}
		if r.ZoneLoss.Survives {
			s.print("%v\n", r.ZoneLoss)
		}
		if len(r.Usable) > 0 {
			s.print("%v\n", r.Usable)
		}
	}
	switch {
	case r.Level == health.OK:
		return nil
	case r.Level < health.Stopped:
		return quiet(ExitFailure)
	}
	return quiet(ExitSystem)
}
