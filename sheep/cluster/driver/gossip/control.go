package gossip

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// The control requests between nodes. They use HTTP over streams of the mux.
const (
	pathLeader    = "/1/leader"     // of anybody: who leads
	pathTerm      = "/1/term"       // of a voter: that it knows of no newer leader
	pathAddServer = "/1/add-server" // of the leader: to follow the log
	pathApply     = "/1/apply"      // of the leader: to log a command, which is the body
	pathRenew     = "/1/renew"      // of the leader: the lease of a member
	pathReadIndex = "/1/read-index" // of the leader: how far the log goes
	pathStatus    = "/1/status"     // of anybody: what it knows while there may be no leader
	pathRecover   = "/1/recover"    // of a node without a majority: to begin a timeline
	pathPeers     = "/1/peers"      // of the leader: the nodes and how they are
	pathTimeline  = "/1/timeline"   // of the leader: a snapshot of the log
)

// maxAnswer bounds a request or an answer in JSON.
const maxAnswer = 1 << 20

type (
	leaderAnswer struct {
		ID   string `json:"id"` // empty if nobody is known to lead
		Addr string `json:"addr"`
	}
	termRequest struct {
		ID   string `json:"id"` // the receiver
		Term uint64 `json:"term"`
	}
	addServerRequest struct {
		ID      string `json:"id"`
		Addr    string `json:"addr"`
		Cluster []byte `json:"cluster"`
	}
	addServerAnswer struct {
		Cluster []byte `json:"cluster"`
	}
	recoverRequest struct {
		ID      string `json:"id"` // the receiver
		Cluster []byte `json:"cluster"`
	}
	renewRequest struct {
		Member sheep.Incarnation `json:"member"`
		Unfit  bool              `json:"unfit,omitempty"` // it only asks whether it still is one
	}
	indexAnswer struct {
		Index uint64 `json:"index"` // Raft's, of the last command
	}
)

// errOtherCluster refuses a node of another cluster.
var errOtherCluster = errors.New("belongs to another cluster")

// The errors that HTTP carries, and how.
var statuses = []struct {
	status int
	err    error
}{
	{http.StatusMisdirectedRequest, errNotLeader},
	{http.StatusGone, cluster.ErrDeparted},
	{http.StatusBadRequest, fsm.ErrBadCommand},
	{http.StatusConflict, errOtherCluster},
}

func statusOf(err error) int {
	for _, c := range statuses {
		if errors.Is(err, c.err) {
			return c.status
		}
	}
	return http.StatusServiceUnavailable
}

// newServer returns the server of the streams for control.
func (d *Driver) newServer() *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc(pathLeader, answer(func(context.Context, struct{}) (leaderAnswer, error) { return d.leader() }))
	mux.HandleFunc(pathTerm, answer(func(_ context.Context, q termRequest) (struct{}, error) {
		if q.ID != d.data.ID {
			return struct{}{}, fmt.Errorf("%w: this is %s", fsm.ErrBadCommand, d.data.ID)
		}
		return struct{}{}, d.checkTerm(q.Term)
	}))
	mux.HandleFunc(pathAddServer, answer(d.leads.addServer))
	mux.HandleFunc(pathRenew, func(w http.ResponseWriter, r *http.Request) {
		answer(func(ctx context.Context, q renewRequest) (indexAnswer, error) {
			return d.leads.renew(ctx, q, r.RemoteAddr)
		})(w, r)
	})
	mux.HandleFunc(pathReadIndex, answer(func(ctx context.Context, _ struct{}) (indexAnswer, error) { return d.leads.readIndex(ctx) }))
	mux.HandleFunc(pathPeers, answer(func(ctx context.Context, _ struct{}) ([]cluster.Peer, error) { return d.leads.peers(ctx) }))
	mux.HandleFunc(pathStatus, answer(d.serveStatus))
	mux.HandleFunc(pathRecover, d.timelines.serveRecover)
	mux.HandleFunc(pathTimeline, d.timelines.serveTimeline)
	mux.HandleFunc(pathApply, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, fsm.MaxCommand))
		if err == nil {
			err = d.leads.apply(r.Context(), body, r.RemoteAddr)
		}
		if err != nil {
			http.Error(w, err.Error(), statusOf(err))
		}
	})
	return &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(d.log.Handler(), slog.LevelDebug),
	}
}

// answer wraps f in a handler that decodes and encodes JSON.
func answer[Q, A any](f func(context.Context, Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q Q
		dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxAnswer))
		if err := dec.Decode(&q); err != nil && !errors.Is(err, io.EOF) {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		a, err := f(r.Context(), q)
		if err != nil {
			http.Error(w, err.Error(), statusOf(err))
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(a) // fails only if the client has gone
	}
}

// post sends a control request to the node at addr. A body of bytes goes unchanged, any
// other as JSON. It decodes the answer into out, unless out is nil.
func (d *Driver) post(ctx context.Context, addr, path string, body, out any) error {
	raw, isRaw := body.([]byte)
	if !isRaw {
		var err error
		if raw, err = json.Marshal(body); err != nil {
			return err
		}
	}
	resp, err := d.request(ctx, addr, path, raw)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(b, out)
}

// request sends a request to the node at addr. The caller closes the body of the
// answer.
func (d *Driver) request(ctx context.Context, addr, path string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := d.client.Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusUnauthorized {
		return nil, fmt.Errorf("%s: %w", addr, d.cfg.Keys.Refused())
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, err
	}
	return nil, errorOf(addr, resp.StatusCode, strings.TrimSpace(string(b)))
}

// errorOf is the inverse of statusOf.
func errorOf(addr string, status int, text string) error {
	for _, c := range statuses {
		if c.status == status {
			return &remoteError{addr, text, c.err}
		}
	}
	return &remoteError{addr, fmt.Sprintf("%s (status %d)", text, status), nil}
}

// A remoteError is what another node has answered.
type remoteError struct {
	addr, text string
	err        error // nil if it is none that is known here
}

func (e *remoteError) Error() string { return e.addr + ": " + e.text }
func (e *remoteError) Unwrap() error { return e.err }

// leader returns the leader that this node knows of. The ID is empty if there is none.
func (d *Driver) leader() (leaderAnswer, error) {
	addr, id := d.raft.LeaderWithID()
	if id == "" {
		return leaderAnswer{}, nil
	}
	if now := d.addressOf(string(id)); now != "" {
		return leaderAnswer{ID: string(id), Addr: now}, nil
	}
	return leaderAnswer{ID: string(id), Addr: string(addr)[strings.Index(string(addr), "@")+1:]}, nil // see named
}

// askLeader posts a request to the leader, or calls local if this node leads.
func (d *Driver) askLeader(ctx context.Context, path string, body, out any, local func() error) error {
	l, err := d.leader()
	if err != nil {
		return err
	}
	return d.askAt(ctx, l, path, body, out, local)
}

func (d *Driver) askAt(ctx context.Context, l leaderAnswer, path string, body, out any, local func() error) error {
	switch l.ID {
	case "":
		return errNotLeader
	case d.data.ID:
		return local()
	}
	return d.post(ctx, l.Addr, path, body, out)
}
