package peer

import (
	"context"
	"fmt"
	"net/netip"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Copy returns the state and the digest of the peer's copy. The peer reads the whole
// object for that. A missing or unreadable copy is no error; the report says so.
func (p *Peers) Copy(ctx context.Context, to Peer, id sheep.ObjectID) (proto.CopyReport, error) {
	data, err := p.admin(ctx, to, proto.OpGetCopy, proto.ObjectBody{ID: id}.Body(), make([]byte, proto.CopyReportSize))
	if err != nil {
		return proto.CopyReport{}, fmt.Errorf("copy of object %v at %v: %w", id, to.Node, err)
	}
	return proto.DecodeCopyReport(data)
}

// Room returns how full the peer's disk is.
func (p *Peers) Room(ctx context.Context, to Peer) (report.Space, error) {
	space, err := report.Get[report.Space](0, p.reportSender(ctx, to))
	if err != nil {
		return report.Space{}, fmt.Errorf("room at %v: %w", to.Node, err)
	}
	return space, nil
}

// Disks returns the disks of the peer. The peer looks at the files that were written lately.
func (p *Peers) Disks(ctx context.Context, to Peer) (report.Disks, error) {
	disks, err := report.Get[report.Disks](0, p.reportSender(ctx, to))
	if err != nil {
		return nil, fmt.Errorf("drives of %v: %w", to.Node, err)
	}
	return disks, nil
}

// Report returns a report of the peer about all its volumes.
func Report[R report.Report](ctx context.Context, p *Peers, to Peer) (R, error) {
	r, err := report.Get[R](0, p.reportSender(ctx, to))
	if err != nil {
		err = fmt.Errorf("report of %v: %w", to.Node, err)
	}
	return r, err
}

// Missing returns the ids for which the peer has no file. It says nothing about the state
// of the other copies.
func (p *Peers) Missing(ctx context.Context, to Peer, ids []sheep.ObjectID) ([]sheep.ObjectID, error) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		return nil, err
	}
	sent := proto.AppendObjectIDs(nil, ids)
	h := proto.Header{Version: proto.InternalVersion, Op: proto.OpOIDsExist,
		Flags: proto.FlagWrite | proto.FlagPiggyback, DataLen: uint32(len(sent))}
	resp, data, err := conn.Do(ctx, h, sent, make([]byte, len(sent)))
	if err == nil && resp.Result == proto.ResultNoObject {
		return proto.DecodeObjectIDs(data)
	}
	return nil, outcome(resp, err, 0)
}

// Repair makes the peer replace its copy of the object by that of the node at from.
func (p *Peers) Repair(ctx context.Context, to Peer, id sheep.ObjectID, from netip.AddrPort) error {
	_, err := p.admin(ctx, to, proto.OpRepairReplica, proto.ForwBody{ID: id, From: from}.Body(), nil)
	if err != nil {
		return fmt.Errorf("repair object %v at %v: %w", id, to.Node, err)
	}
	return nil
}

// admin sends a request of administration to the life of the daemon that is meant.
func (p *Peers) admin(ctx context.Context, to Peer, op proto.Opcode, body [32]byte, into []byte) ([]byte, error) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		return nil, err
	}
	resp, data, err := conn.Do(ctx, proto.Header{Version: op.Version(), Op: op, Body: body}, nil, into)
	return data, outcome(resp, err, 0)
}

// Access returns whom the peer serves, and where.
func (p *Peers) Access(ctx context.Context, to Peer) (report.Access, error) {
	return report.Get[report.Access](0, p.reportSender(ctx, to))
}

// Damage returns the objects of a VDI that the peer knows to be damaged.
func (p *Peers) Damage(ctx context.Context, to Peer, vdi sheep.VDIID) (report.Damage, error) {
	return report.Get[report.Damage](vdi, p.reportSender(ctx, to))
}

// CodedAttrs returns the strips of attributes that C Sheepdog has left on the peer under one number.
func (p *Peers) CodedAttrs(ctx context.Context, to Peer, vdi sheep.VDIID) (report.CodedAttrs, error) {
	return report.Get[report.CodedAttrs](vdi, p.reportSender(ctx, to))
}

// Files returns the copies and strips that the peer has of the objects under one number.
func (p *Peers) Files(ctx context.Context, to Peer, vdi sheep.VDIID) (report.Files, error) {
	return report.Get[report.Files](vdi, p.reportSender(ctx, to))
}

// reportSender returns the function by which report.Get asks the peer.
func (p *Peers) reportSender(ctx context.Context, to Peer) func(body [32]byte, into []byte) ([]byte, error) {
	return func(body [32]byte, into []byte) ([]byte, error) {
		return p.admin(ctx, to, proto.OpGetReport, body, into)
	}
}
