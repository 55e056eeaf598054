package nbd_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestATenantHasTheSameVolumesAtEachDoor creates a volume through the API, and opens it over NBD.
func TestATenantHasTheSameVolumesAtEachDoor(t *testing.T) {
	t.Parallel()
	nbdinfo := harness.Need(t, "nbdinfo")[0]
	ca := newAuthority(t, "ours")
	server := ca.issue("server", x509.ExtKeyUsageServerAuth)
	cert, key := filepath.Join(server, "server-cert.pem"), filepath.Join(server, "server-key.pem")
	nbdPort, apiPort, metricsPort := harness.FreePort(t), harness.FreePort(t), harness.FreePort(t)
	c := harness.New(t, harness.Config{Nodes: 1, Args: []string{
		"--nbd", nbdPort.String(), "--nbd-tls", "require", "--nbd-tls-cert", cert, "--nbd-tls-key", key, "--nbd-tls-ca", filepath.Join(server, "ca-cert.pem"),
		"--api", apiPort.String(), "--api-tls-cert", cert, "--api-tls-key", key, "--metrics", metricsPort.String(), "--metrics-token",
	}})
	c.Nodes[0].Start()
	c.WaitJoined()
	c.Format(1)
	for _, name := range []string{"acme", "secret", "other/secret"} {
		c.Dog("vdi", "create", name, "8M")
	}
	c.Dog("tenant", "create", "acme")
	token := strings.TrimSpace(c.Dog("token", "create", "--role", "operator", "--tenant", "acme", "ci"))
	viewer := strings.TrimSpace(c.Dog("token", "create", "--role", "viewer", "prometheus"))

	api := fmt.Sprintf("https://%s/api/v1", apiPort)
	ca.request(token, "PUT", api+"/volumes/db", `{"size": 67108864}`, 201)
	ca.request(token, "PUT", api+"/volumes/db/snapshots/one", "", 201)
	if got := ca.request(token, "GET", api+"/events?follow=false", "", 200); strings.Count(got, "data: ") != 2 || strings.Count(got, `"token":"ci"`) != 2 {
		t.Errorf("two changes have these events:\n%s", got)
	}
	for _, url := range []string{fmt.Sprintf("http://%s/metrics", metricsPort), fmt.Sprintf("https://%s/metrics", apiPort)} {
		ca.request("", "GET", url, "", 401)
		ca.request(token, "GET", url, "", 403)
		ca.request(viewer, "GET", url, "", 200)
	}

	uri := func(export, unit string) string {
		return fmt.Sprintf("nbds://%s/%s?tls-certificates=%s", nbdPort, export, ca.issue("client", x509.ExtKeyUsageClientAuth, unit))
	}
	list := rig.Tool(t, "nbdinfo", "--list", uri("", "tenant:acme"))
	if strings.Count(list, "export=") != 2 || !strings.Contains(list, `export="db"`) || !strings.Contains(list, `export="db@one"`) {
		t.Errorf("the tenant is offered:\n%s", list)
	}
	for _, uri := range []string{uri("db/client=vm", "tenant:acme"), uri("acme/db", "storage")} {
		if size := rig.Tool(t, "nbdinfo", "--size", uri); size != "67108864\n" {
			t.Errorf("%s has the size %q", uri, size)
		}
	}
	for _, uri := range []string{
		uri("secret", "tenant:acme"), uri("other/secret", "tenant:acme"), uri("client=vm", "tenant:acme"),
		uri("db", "tenant:other"), uri("acme/db", "tenant:other"), uri("secret", "tenant=acme"),
	} {
		if out, err := exec.CommandContext(t.Context(), nbdinfo, uri).CombinedOutput(); err == nil {
			t.Errorf("%s has opened:\n%s", uri, out)
		}
	}
}

// request returns the answer of a server that a trusts. It must have the status.
func (a *authority) request(token, method, url, body string, status int) string {
	a.t.Helper()
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	req, err := http.NewRequestWithContext(a.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		a.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		a.t.Fatalf("%s %s: got %d %.300s, %v; want %d", method, url, resp.StatusCode, text, err, status)
	}
	return string(text)
}

func TestDogNamesTheDoorsThatKnowNoTenants(t *testing.T) {
	t.Parallel()
	h := harness.NewHosts(t, 1, func(int) []string {
		return []string{"-c", "gossip", "--new-cluster", "--insecure", "--nbd", ":10809", "--nbd-insecure", "--metrics", ":9700"}
	})
	h.RemoveKeys(0)
	h.Nodes[0].Start()
	h.WaitMembers([]int{0}, []int{0})
	h.Dog(0, nil, "cluster", "format", "-c", "1")
	rig.AwaitService(h, []int{0})
	r := h.Run(0, nil, "tenant", "create", "acme")
	for _, door := range []string{"native", "nbd", "metrics"} {
		if r.Code != 0 || !strings.Contains(r.Stderr, "the "+door+" port") {
			t.Errorf("no warning names the %s port: %+v", door, r)
		}
	}
}
