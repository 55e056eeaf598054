package member

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/base/wait"
)

const (
	scaleInterval = 10 * time.Second
	maxAnswer     = 4 << 20 // bytes of an object of Kubernetes
)

// A Scaler keeps as many guards as there are machines with a sheep. Several may run at once.
//
// It makes its three requests without the client library of Kubernetes, which would weigh on
// the driver on each machine.
type Scaler struct {
	Sheep, Guards string // the names of the DaemonSet and the Deployment
	Server        string // HOST:PORT of Kubernetes
	Account       string // the directory with ca.crt, namespace and token
	Log           *slog.Logger

	client *http.Client // Run sets these
	apps   string       // the URL of the name space
}

// Run scales the guards until ctx ends.
func (s Scaler) Run(ctx context.Context, c *admin.Client) error {
	ca, err := os.ReadFile(filepath.Join(s.Account, "ca.crt"))
	if err != nil {
		return err
	}
	namespace, err := os.ReadFile(filepath.Join(s.Account, "namespace"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca) // without one each request says so
	s.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer s.client.CloseIdleConnections()
	s.apps = fmt.Sprintf("https://%s/apis/apps/v1/namespaces/%s/", s.Server, namespace)
	for ctx.Err() == nil {
		if err := s.scale(ctx, c); err != nil && ctx.Err() == nil {
			s.Log.Warn("the number of guards stays", "err", err)
		}
		_ = wait.Sleep(ctx, scaleInterval) // the loop looks at ctx
	}
	return nil
}

// scale lowers the number only in a healthy cluster. Until then the guard of a lost machine stays
// unavailable, and keeps the others from being drained.
func (s Scaler) scale(ctx context.Context, c *admin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var pods struct {
		Status struct{ DesiredNumberScheduled, NumberMisscheduled int }
	}
	if err := s.call(ctx, http.MethodGet, "daemonsets/"+s.Sheep, "", &pods); err != nil {
		return err
	}
	var guards struct{ Spec struct{ Replicas int } }
	path := "deployments/" + s.Guards + "/scale"
	if err := s.call(ctx, http.MethodGet, path, "", &guards); err != nil {
		return err
	}
	// The pod on a machine that does not answer counts as misscheduled.
	have, want := guards.Spec.Replicas, pods.Status.DesiredNumberScheduled+pods.Status.NumberMisscheduled
	if want == have {
		return nil
	}
	if want < have {
		if h := c.Cluster().Health(ctx); h.Level != health.OK.String() {
			return fmt.Errorf("only %d of %d machines have a sheep, and the cluster's health is %s", want, have, h.Level)
		}
	}
	s.Log.Info("scaling the guards", "from", have, "to", want)
	return s.call(ctx, http.MethodPatch, path, fmt.Sprintf(`{"spec":{"replicas":%d}}`, want), &guards)
}

// call reads the token for each request, because the kubelet renews it.
func (s Scaler) call(ctx context.Context, method, path, patch string, answer any) error {
	token, err := os.ReadFile(filepath.Join(s.Account, "token"))
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, s.apps+path, strings.NewReader(patch))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+string(token))
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := s.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(answer)
}
