package mirror

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// Path begins the paths at which a site answers another one. A verb follows it.
//
// A request is a POST. Its body is one line of JSON, an envelope, and after verbData or verbTraits a batch. The
// answer is JSON: the result, or with the status 409 an admin.Error.
const Path = "/mirror/v1/"

// The verbs. Each may be repeated.
const (
	verbHello  = "hello"  // returns the id of the site
	verbCreate = "create" // makes the secondary of a mirror
	verbState  = "state"  // a primary tells and asks
	verbBegin  = "begin"  // opens a round, or resumes it
	verbData   = "data"
	verbCommit = "commit"
	verbTraits = "traits" // compares or replaces the labels and attributes of a volume
	verbYield  = "yield"  // a secondary asks for the role of the primary
)

const (
	maxLine        = 256 << 10 // bytes of an envelope or an answer
	maxBatches     = 8         // that a node receives at a time
	dialTimeout    = 10 * time.Second
	requestTimeout = 2 * time.Minute
)

// An address says which mirror of which sites a request is for.
type address struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Mirror string `json:"mirror"`
	ID     string `json:"id"`
}

type envelope[T any] struct {
	address
	Request T `json:"request"`
}

// A link sends the requests of one mirror to the other site. It is for one goroutine.
type link struct {
	site    site
	address address
	http    http.Client
	url     int    // the index of the URL that has answered last
	sent    uint64 // bytes of the bodies
}

// dial returns the link of a mirror. The caller closes it.
func (c Calls) dial(ctx context.Context, m Mirror) (*link, error) {
	s, err := c.siteOf(ctx, m.Peer)
	if err != nil {
		return nil, err
	}
	return c.link(ctx, s, m)
}

func (c Calls) link(ctx context.Context, s site, m Mirror) (*link, error) {
	self, err := c.self(ctx)
	if err != nil {
		return nil, err
	}
	l := &link{site: s, address: address{self, s.ID, m.Name, m.ID}}
	l.http = http.Client{
		Transport: c.transport, Timeout: requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if c.transport == nil {
		trust := &tls.Config{}
		if s.CA != "" {
			trust.RootCAs = x509.NewCertPool()
			trust.RootCAs.AppendCertsFromPEM([]byte(s.CA))
		}
		l.http.Transport = &http.Transport{TLSClientConfig: trust, TLSHandshakeTimeout: dialTimeout, DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext}
	}
	return l, nil
}

func (l *link) close() { l.http.CloseIdleConnections() }

// call sends a request to the first node of the site that serves. The code is Unreachable if none
// does: the request may then have taken effect.
func call[Answer, Request any](ctx context.Context, l *link, verb string, r Request, batch []byte) (a Answer, err error) {
	line, err := json.Marshal(envelope[Request]{l.address, r})
	if err != nil {
		return a, err
	}
	body := append(append(line, '\n'), batch...)
	for range l.site.URLs {
		l.sent += uint64(len(body))
		if err = l.post(ctx, verb, body, &a); admin.CodeOf(err) != admin.Unreachable || ctx.Err() != nil {
			break
		}
		l.url = (l.url + 1) % len(l.site.URLs)
	}
	return a, err
}

func (l *link) post(ctx context.Context, verb string, body []byte, answer any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(l.site.URLs[l.url], "/")+Path+verb, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+l.site.Token)
	resp, err := l.http.Do(r)
	if err == nil {
		defer resp.Body.Close()
		body, err = io.ReadAll(io.LimitReader(resp.Body, maxLine))
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	switch {
	case err != nil:
		return admin.Refuse(admin.Unreachable, "The site %s does not answer: %v", l.site.Name, err)
	case resp.StatusCode != http.StatusOK:
		return l.refusal(resp, body)
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return admin.Refuse(admin.Failed, "The site %s has sent a malformed answer: %v", l.site.Name, err)
	}
	return nil
}

// refusal words an answer of a Handler, or of what stands before it.
func (l *link) refusal(resp *http.Response, body []byte) error {
	var said struct {
		admin.Error
		Detail string `json:"detail"`
	}
	_ = json.Unmarshal(body, &said) // the status must do otherwise
	code := cmp.Or(said.Code, admin.Failed)
	if resp.StatusCode >= http.StatusInternalServerError {
		code = admin.Unreachable
	}
	return admin.Refuse(code, "The site %s refuses: %s", l.site.Name, sheep.Printable(cmp.Or(said.Message, said.Detail, resp.Status)))
}

// A handler answers other sites.
type handler struct {
	Calls
	batches chan struct{} // has an item for each batch in memory
}

// Handler returns the handler of Path. The caller has checked the token of each request.
func (c Calls) Handler() http.Handler { return handler{c, make(chan struct{}, maxBatches)} }

// takeRoom waits until the node may hold another batch in memory.
func (h handler) takeRoom(ctx context.Context) (leave func(), _ error) {
	select {
	case h.batches <- struct{}{}:
		return func() { <-h.batches }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	end, control := time.Now().Add(requestTimeout), http.NewResponseController(w)
	_, _ = control.SetReadDeadline(end), control.SetWriteDeadline(end) // a slow link needs longer than other clients
	answer, err := h.serve(ctx, path.Base(r.URL.Path), r.Body)
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		status := http.StatusConflict
		if admin.CodeOf(err) == admin.Unreachable || sheep.IsAny(err, sheep.ErrCluster, sheep.ErrShutdown, sheep.ErrWaitForJoin) {
			status = http.StatusServiceUnavailable
		}
		w.WriteHeader(status)
		answer = admin.Error{Code: admin.CodeOf(err), Message: err.Error()}
	}
	_ = json.NewEncoder(w).Encode(answer) // fails only if the other site has gone
}

func (h handler) serve(ctx context.Context, verb string, body io.Reader) (any, error) {
	in := bufio.NewReaderSize(body, maxLine)
	line, err := in.ReadSlice('\n')
	var e envelope[json.RawMessage]
	if err == nil {
		err = json.Unmarshal(line, &e)
	}
	if err != nil {
		return nil, malformed(err)
	}
	switch self, err := h.self(ctx); {
	case err != nil || verb == verbHello:
		return self, err
	case e.To != self:
		return nil, admin.Refuse(admin.Failed, "this is another cluster than the one that was added, or it was formatted since")
	case verb == verbCreate:
		return answer(e, func(r createRequest) (any, error) { return nil, h.create(ctx, e.address, r) })
	}
	m, exists, err := h.mirrors.Get(ctx, e.Mirror)
	if err != nil {
		return nil, err
	}
	if !exists || m.ID != e.ID || m.Peer != e.From || m.Role == Removed {
		return nil, admin.Refuse(admin.NotFound, "it has no part in the mirror %s: remove that here too", e.Mirror)
	}
	return h.dispatch(ctx, verb, m, e, in)
}

func (h handler) dispatch(ctx context.Context, verb string, m Mirror, e envelope[json.RawMessage], in io.Reader) (any, error) {
	switch verb {
	case verbState:
		return answer(e, func(r stateRequest) (any, error) { return h.state(ctx, m, r) })
	case verbBegin:
		return answer(e, func(r beginRequest) (any, error) { return h.begin(ctx, m, r) })
	case verbData:
		return answer(e, func(r dataRequest) (any, error) { return nil, h.receive(ctx, m, r, in) })
	case verbCommit:
		return answer(e, func(tag string) (any, error) { return nil, h.commit(ctx, m, tag) })
	case verbTraits:
		return answer(e, func(r traitsRequest) (any, error) { return h.receiveTraits(ctx, m, r, in) })
	case verbYield:
		return answer(e, func(last string) (any, error) { return nil, h.yield(ctx, m, last) })
	}
	return nil, admin.Refuse(admin.Unsupported, "it does not know the request %q", verb)
}

func answer[Request any](e envelope[json.RawMessage], serve func(Request) (any, error)) (any, error) {
	var r Request
	if err := json.Unmarshal(e.Request, &r); err != nil {
		return nil, malformed(err)
	}
	return serve(r)
}

func malformed(why any) error {
	return &admin.Error{Code: admin.Invalid, Message: fmt.Sprint("a malformed request: ", why)}
}
