package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
)

// Losses is the part of a Cluster that knows which deferred writes may be lost: the write losses
// of VDIs, and the tickets of object caches.
type Losses struct{ *core }

// PossibleLoss returns the unacknowledged write loss of a VDI, or the zero value. It does
// not allocate.
func (l *Losses) PossibleLoss(id sheep.VDIID) WriteLoss {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.PossibleLoss(id)
}

// ReportLoss records a write loss that this node could not deliver to a client. The next
// flush of the VDI, through any gateway, returns it.
func (l *Losses) ReportLoss(ctx context.Context, id sheep.VDIID) error {
	return l.command(ctx, fmt.Sprintf("tell that writes to VDI %v were lost", id), state.LossMsg{VDI: id})
}

// AckLoss clears the loss d, after a client has received it or the owner has disproved it.
// A newer loss stays. An unverifiable loss passes to the attachments: see Standing.
func (l *Losses) AckLoss(ctx context.Context, id sheep.VDIID, d WriteLoss) error {
	return l.command(ctx, fmt.Sprintf("acknowledge the write loss of VDI %v", id), state.LossMsg{VDI: id, Since: d.Since})
}

// HasOpenTicket reports whether the owner of a VDI may have writes that only its cache holds.
func (l *Losses) HasOpenTicket(vid sheep.VDIID) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.HasOpenTicket(vid)
}

// OpenTicket says that this node is about to hold back writes to a VDI. The error is
// sheep.ErrStaleOwner unless the node owns the VDI with the generation.
func (l *Losses) OpenTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket, gen sheep.Generation) error {
	return l.command(ctx, fmt.Sprintf("open a ticket for VDI %v", vid), state.OpenTicketMsg{VDI: vid, ID: t, Generation: gen})
}

// CloseTicket says that this node holds back no write of the ticket any more. With
// recovered it withdraws the write loss of a resumed ticket. It may be repeated.
func (l *Losses) CloseTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket, recovered bool) error {
	return l.command(ctx, fmt.Sprintf("close the ticket of VDI %v", vid), state.CloseTicketMsg{VDI: vid, ID: t, Recovered: recovered})
}

// ResumeTicket makes this node the owner of a VDI whose last owner has died with the ticket
// open. The error is sheep.ErrStaleOwner if the VDI has been used since, and
// sheep.ErrNoTicket if this log knows no ticket, owner or write loss of it.
func (l *Losses) ResumeTicket(ctx context.Context, vid sheep.VDIID, t sheep.Ticket) (sheep.Generation, error) {
	out, err := l.propose(ctx, state.ResumeTicketMsg{VDI: vid, ID: t})
	if err != nil {
		return 0, fmt.Errorf("resume the ticket of VDI %v: %w", vid, err)
	}
	return out.ownership.Generation, nil
}
