package peer

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// A Peer names another daemon: where it is and which life of it is meant.
type Peer struct {
	Node        sheep.Node
	Incarnation sheep.Incarnation // 0 for any
}

// Peers speaks the peer wire with the daemons of a Pool. Its errors match the
// sentinels of package sheep; whatever breaks a connection is sheep.ErrNetwork,
// and a node that is at another epoch answers with a *sheep.StaleEpochError.
type Peers struct {
	buffers wire.Buffers
	pool    *Pool
	writes  sync.Pool // of *writeCall
	strips  sync.Pool // of *stripCall
}

// NewPeers returns Peers over pool.
func NewPeers(pool *Pool) *Peers { return &Peers{pool: pool} }

// Forget breaks off what is under way with a node that has left.
func (p *Peers) Forget(n sheep.Node) { p.pool.Forget(n.Addr) }

// Read fills buf from offset off of to's copy of the object. It fills all of buf or fails.
// After an error buf may hold anything.
func (p *Peers) Read(ctx context.Context, to Peer, ref sheep.Ref, buf []byte, off uint32) error {
	return p.read(ctx, to, ref, buf, off, 0)
}

// ReadAny is Read of a copy that may be unverified. Its holes do not travel.
func (p *Peers) ReadAny(ctx context.Context, to Peer, ref sheep.Ref, buf []byte, off uint32) error {
	return p.read(ctx, to, ref, buf, off, proto.PeerRecovery|proto.PeerSparse)
}

func (p *Peers) read(ctx context.Context, to Peer, ref sheep.Ref, buf []byte, off uint32, bits proto.PeerBits) error {
	body := proto.PeerBodyOf(ref)
	body.Off, body.Len = off, uint32(len(buf))
	body.Bits |= bits
	data, err := p.do(ctx, to, proto.OpPeerRead, ref.Epoch, body, nil, buf)
	if err == nil && len(data) != len(buf) && (bits&proto.PeerSparse == 0 || proto.UnpackSparse(buf, len(data)) != nil) {
		err = fmt.Errorf("%w: %d of %d bytes read", rpc.ErrProtocol, len(data), len(buf))
	}
	if err != nil {
		return fmt.Errorf("read object %v from %v: %w", ref.ID, to.Node, err)
	}
	return nil
}

// StartWrite sends a write to to's copy of the object. done is called once with the
// outcome, on a goroutine that must not wait; w must not be touched before.
//
// ctx bounds only the dial. A write that was sent ends with its answer or with the
// connection. After sheep.ErrNetwork the peer may or may not have applied it.
func (p *Peers) StartWrite(ctx context.Context, to Peer, ref sheep.Ref, w *sheep.Write, done func(error)) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		done(fmt.Errorf("write object %v to %v: %w", ref.ID, to.Node, err))
		return
	}
	c := p.writeCall()
	c.to, c.id, c.epoch, c.done = to.Node, ref.ID, ref.Epoch, done
	body, payload := writeBody(ref, w), c.payload[:0]
	for _, piece := range [...][]byte{writeData(w), appendNumber(c.number[:0], &body, ref.Number)} {
		if len(piece) > 0 {
			payload = append(payload, piece)
		}
	}
	h := proto.Header{Version: proto.PeerVersion, Op: proto.OpPeerWrite, Flags: proto.FlagWrite, Epoch: ref.Epoch, Body: body.Body()}
	conn.Start(h, payload, nil, c.answer)
}

// appendNumber appends the number of a change to b and announces it in body, if there is one.
func appendNumber(b []byte, body *proto.PeerBody, n sheep.WriteNumber) []byte {
	if n == (sheep.WriteNumber{}) {
		return b
	}
	body.Bits |= proto.PeerNumbered
	return proto.AppendWriteNumber(b, n)
}

// A writeCall is a write on its way; it exists to be used again.
type writeCall struct {
	peers   *Peers
	to      sheep.Node
	id      sheep.ObjectID
	epoch   sheep.Epoch
	done    func(error)
	payload [2][]byte
	number  [proto.WriteNumberSize]byte
	answer  func(proto.Response, []byte, error) // c.end, made once
}

func (p *Peers) writeCall() *writeCall {
	if c, ok := p.writes.Get().(*writeCall); ok {
		return c
	}
	c := &writeCall{peers: p}
	c.answer = c.end
	return c
}

func (c *writeCall) end(resp proto.Response, _ []byte, err error) {
	if err = outcome(resp, err, c.epoch); err != nil {
		err = fmt.Errorf("write object %v to %v: %w", c.id, c.to, err)
	}
	done := c.done
	c.done, c.payload[0] = nil, nil
	c.peers.writes.Put(c)
	done(err)
}

// writeBody returns the body of a peer or owner write.
func writeBody(ref sheep.Ref, w *sheep.Write) proto.PeerBody {
	body := proto.PeerBodyOf(ref)
	body.Off = w.Off
	if w.Create {
		body.Bits |= proto.PeerCreate
	}
	if w.Durable {
		body.Bits |= proto.PeerDurable
	}
	if w.Zero != 0 {
		body.Bits |= proto.PeerZero
		body.Len = w.Zero
	}
	if w.From != nil {
		body.Bits |= proto.PeerCOW
	}
	if w.Allocate {
		body.Bits |= proto.PeerAllocate
	}
	return body
}

// writeData returns the payload of a peer or owner write.
func writeData(w *sheep.Write) []byte {
	if w.From == nil {
		return w.Data
	}
	return append(proto.COWPrefixOf(*w.From).Append(nil), w.Data...)
}

// Remove removes to's copy of the object.
func (p *Peers) Remove(ctx context.Context, to Peer, ref sheep.Ref) error {
	body := proto.RemovalOf(ref)
	number := appendNumber(nil, &body, ref.Number)
	_, err := p.do(ctx, to, proto.OpPeerRemove, ref.Epoch, body, number, nil)
	if err != nil {
		return fmt.Errorf("remove object %v from %v: %w", ref.ID, to.Node, err)
	}
	return nil
}

// Keep puts the first ref.Size bytes of to's copy of an inode into its trash, too.
func (p *Peers) Keep(ctx context.Context, to Peer, ref sheep.Ref) error {
	_, err := p.do(ctx, to, proto.OpPeerKeep, ref.Epoch, proto.RemovalOf(ref), nil, nil)
	if err != nil {
		return fmt.Errorf("keep object %v in the trash of %v: %w", ref.ID, to.Node, err)
	}
	return nil
}

// Flush makes to's deferred writes to f.VDI durable. f.Scope has at most proto.MaxFlushScope
// objects; see replica.Replica.Flush.
func (p *Peers) Flush(ctx context.Context, to Peer, f sheep.Flush) (failures uint64, err error) {
	body := proto.PeerBody{ID: sheep.InodeObject(f.VDI), Generation: f.Generation, Off: f.Round}
	resp, _, err := p.exchange(ctx, to, proto.OpPeerFlush, f.Epoch, body, proto.AppendObjectIDs(nil, f.Scope), nil)
	if err != nil {
		return 0, fmt.Errorf("flush VDI %v on %v: %w", f.VDI, to.Node, err)
	}
	return proto.DecodePeerReply(resp.Body).Failures, nil
}

// Stat returns what to says of its copies of ids, in their order. The caller passes at
// most proto.MaxPeerStat ids.
func (p *Peers) Stat(ctx context.Context, to Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error) {
	return p.stat(ctx, to, e, ids, 0)
}

// Summaries is Stat with proto.PeerSummary. The peer opens no file.
func (p *Peers) Summaries(ctx context.Context, to Peer, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error) {
	return p.stat(ctx, to, e, ids, proto.PeerSummary)
}

func (p *Peers) stat(ctx context.Context, to Peer, e sheep.Epoch, ids []sheep.ObjectID, bits proto.PeerBits) ([]proto.CopyState, error) {
	into := make([]byte, len(ids)*proto.LongCopyStateSize)
	data, err := p.do(ctx, to, proto.OpPeerStat, e, proto.PeerBody{Bits: bits | proto.PeerNumbered}, proto.AppendObjectIDs(nil, ids), into)
	if err != nil {
		return nil, err
	}
	decode := proto.DecodeCopyStates
	if len(data) == len(into) {
		decode = proto.DecodeLongCopyStates
	}
	states, err := decode(data)
	if err == nil && len(states) != len(ids) {
		err = fmt.Errorf("%w: states of %d of %d objects", rpc.ErrProtocol, len(states), len(ids))
	}
	return states, err
}

// List returns the ids of at most limit objects that the peer stores, ascending and not
// below from. A shorter list is the last one.
func (p *Peers) List(ctx context.Context, to Peer, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error) {
	into := make([]byte, limit*8)
	body := proto.PeerBody{ID: from, Len: uint32(limit)}
	data, err := p.do(ctx, to, proto.OpPeerList, e, body, nil, into)
	if err != nil {
		return nil, err
	}
	return proto.DecodeObjectIDs(data)
}

// Intents returns the objects that to's intent log names.
func (p *Peers) Intents(ctx context.Context, to Peer, e sheep.Epoch) ([]sheep.ObjectID, error) {
	into := p.buffers.Get(maxIntents * 8)
	defer p.buffers.Put(into)
	data, err := p.do(ctx, to, proto.OpPeerIntents, e, proto.PeerBody{}, nil, into.B)
	if err != nil {
		return nil, err
	}
	return proto.DecodeObjectIDs(data)
}

// maxIntents bounds the intents of one node.
const maxIntents = 1 << 16

// Recall tells to that this node may have lost what it has answered about the object.
func (p *Peers) Recall(ctx context.Context, to Peer, e sheep.Epoch, id sheep.ObjectID) error {
	if _, err := p.do(ctx, to, proto.OpPeerRecall, e, proto.PeerBody{ID: id}, nil, nil); err != nil {
		return fmt.Errorf("recall changes of object %v from %v: %w", id, to.Node, err)
	}
	return nil
}

// Align returns when to's copy of the object is equal to the authoritative one. A build that
// lacks the request answers sheep.ErrInvalid.
func (p *Peers) Align(ctx context.Context, to Peer, ref sheep.Ref) error {
	if _, err := p.do(ctx, to, proto.OpPeerAlign, ref.Epoch, proto.PeerBodyOf(ref), nil, nil); err != nil {
		return fmt.Errorf("align object %v on %v: %w", ref.ID, to.Node, err)
	}
	return nil
}

// Digest returns the SHA-1 of to's copy of the object, read afresh.
func (p *Peers) Digest(ctx context.Context, to Peer, e sheep.Epoch, id sheep.ObjectID) (sum [20]byte, err error) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		return sum, err
	}
	h := proto.Header{Version: proto.PeerVersion, Op: proto.OpPeerDigest, Epoch: e, Body: proto.PeerBody{ID: id}.Body()}
	data := make([]byte, len(sum))
	resp, data, err := conn.Do(ctx, h, nil, data)
	if err := outcome(resp, err, e); err != nil {
		return sum, err
	}
	if copy(sum[:], data) != len(sum) {
		return sum, fmt.Errorf("%w: digest of %d bytes", rpc.ErrProtocol, len(data))
	}
	return sum, nil
}

// EpochNodes returns the members of epoch e and when it began. The time has whole seconds.
// The error is sheep.ErrNoTag if the peer has no record of e.
func (p *Peers) EpochNodes(ctx context.Context, to Peer, e sheep.Epoch) ([]sheep.Node, time.Time, error) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		return nil, time.Time{}, err
	}
	h := proto.Header{Version: proto.InternalVersion, Op: proto.OpGetEpoch,
		Body: proto.ObjectBody{TargetEpoch: e}.Body()}
	resp, data, err := conn.Do(ctx, h, nil, make([]byte, proto.MaxNodes*proto.NodeSize+8))
	if err := outcome(resp, err, e); err != nil {
		return nil, time.Time{}, err
	}
	if len(data) < 8 {
		return nil, time.Time{}, fmt.Errorf("%w: epoch record of %d bytes", rpc.ErrProtocol, len(data))
	}
	nodes, err := proto.DecodeNodes(data[:len(data)-8])
	return nodes, time.Unix(int64(binary.LittleEndian.Uint64(data[len(data)-8:])), 0), err
}

func (p *Peers) do(ctx context.Context, to Peer, op proto.Opcode, e sheep.Epoch, body proto.PeerBody, payload, into []byte) ([]byte, error) {
	_, data, err := p.exchange(ctx, to, op, e, body, payload, into)
	return data, err
}

// exchange is do for a caller that needs the response.
func (p *Peers) exchange(ctx context.Context, to Peer, op proto.Opcode, e sheep.Epoch, body proto.PeerBody, payload, into []byte) (proto.Response, []byte, error) {
	conn, err := p.conn(ctx, to)
	if err != nil {
		return proto.Response{}, nil, err
	}
	h := proto.Header{Version: proto.PeerVersion, Op: op, Epoch: e, Body: body.Body()}
	resp, data, err := conn.Do(ctx, h, payload, into)
	return resp, data, outcome(resp, err, e)
}

// conn returns the connection to the peer. It fails with sheep.ErrNetwork if another
// incarnation answers at that address. A restarted daemon may have lost deferred writes,
// so it must not answer a flush for its predecessor.
func (p *Peers) conn(ctx context.Context, to Peer) (*Conn, error) {
	conn, err := p.pool.connVia(ctx, to.Node.Addr, to.Node.IOAddr)
	if err != nil {
		return nil, err
	}
	if inc := conn.Peer().Incarnation; to.Incarnation != 0 && inc != to.Incarnation {
		return nil, fmt.Errorf("%w: %v is now incarnation %v, not %v", sheep.ErrNetwork, to.Node, inc, to.Incarnation)
	}
	return conn, nil
}

// outcome turns an answer into an error.
func outcome(resp proto.Response, err error, sent sheep.Epoch) error {
	if err == nil && resp.Result == proto.ResultOldEpoch {
		return &sheep.StaleEpochError{Sent: sent, Current: resp.Epoch}
	}
	return rpc.Outcome(resp, err)
}

// TakeTokens takes tokens from the arbiter's bucket of a disk. It returns the delay after
// which they are valid.
func (p *Peers) TakeTokens(ctx context.Context, arbiter sheep.Node, name string, t sheep.Tokens) (time.Duration, error) {
	conn, err := p.conn(ctx, Peer{Node: arbiter})
	if err != nil {
		return 0, err
	}
	h := proto.Header{Version: proto.PeerVersion, Op: proto.OpTakeTokens, Flags: proto.FlagWrite, Body: proto.TokensBody(t).Body()}
	resp, _, err := conn.Do(ctx, h, []byte(name), nil)
	return proto.DecodePeerReply(resp.Body).Clock, outcome(resp, err, 0)
}

// Process asks a node which process of its machine has the TCP connection from one address to
// another. The result is zero if the node finds none.
func (p *Peers) Process(ctx context.Context, n sheep.Node, from, to netip.AddrPort) (sheep.Process, error) {
	conn, err := p.conn(ctx, Peer{Node: n})
	if err != nil {
		return sheep.Process{}, err
	}
	h := proto.Header{Version: proto.PeerVersion, Op: proto.OpPeerProcess, Flags: proto.FlagWrite}
	resp, _, err := conn.Do(ctx, h, proto.AppendLookup(nil, from.String(), to.String()), nil)
	if err := outcome(resp, err, 0); err != nil {
		return sheep.Process{}, err
	}
	return sheep.Process(proto.DecodeProcessReply(resp.Body)), nil
}
