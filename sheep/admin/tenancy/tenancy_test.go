package tenancy_test

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/fabric"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
)

const mib = 1 << 20

// A world is a cluster with the tenant acme, and a scope of its operator at each node.
type world struct {
	*testing.T
	client *admin.Client
	acme   []*tenancy.Scope
}

var operator = tenancy.Principal{Name: "ci", Role: tenancy.Operator, Tenant: "acme"}

func inWorld(t *testing.T, quota tenancy.Amount, test func(world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, w := nodetest.New(t, 2), world{T: t}
		c.Format(1)
		connect := func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
			return c.Dial(ctx, addr)
		}
		for _, m := range c.Machines {
			client := admin.New(m.Config.Addr.String(), admin.Config{Connect: connect, AwaitGrowth: true})
			t.Cleanup(func() { client.Close() })
			w.client = client
			w.acme = append(w.acme, w.serve(tenancy.Config{Archive: t.TempDir()}))
		}
		w.ok(tenancy.Tenants{Client: w.client}.Set(t.Context(), tenancy.TenantRequest{
			Name: "acme", Space: &quota.Space, Volumes: &quota.Volumes, Snapshots: &quota.Snapshots,
		}))
		test(w)
	})
}

// serve returns the operator's scope of a new service.
func (w world) serve(cfg tenancy.Config) *tenancy.Scope {
	service := tenancy.New(w.client, cfg)
	w.Cleanup(service.Close)
	return service.As(operator, "test")
}

func (w world) ok(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w world) exceeds(_ any, err error) {
	w.Helper()
	if !errors.Is(err, tenancy.ErrQuota) || admin.CodeOf(err) != admin.Denied {
		w.Errorf("got %v, want an exceeded quota", err)
	}
}

func (w world) used() tenancy.Amount {
	w.Helper()
	tenant, err := w.acme[0].Quota(w.Context())
	w.ok(nil, err)
	return tenant.Used
}

func TestEachWayToGrowCountsAgainstTheQuota(t *testing.T) {
	inWorld(t, tenancy.Amount{Space: 10 * mib}, func(w world) {
		ctx, s, db, snap := w.Context(), w.acme[0], admin.Ref{Name: "db"}, admin.Ref{Name: "db", Tag: "one"}
		w.ok(s.Create(ctx, admin.CreateRequest{Name: "old", Size: 4 * mib}))
		backup, err := s.BackUp(ctx, admin.BackupRequest{Source: admin.Ref{Name: "old"}})
		w.ok(nil, err)
		w.ok(s.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "old", SnapshotID: 1}}))
		w.ok(s.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "old"}}))
		trash, err := s.Trash(ctx, "old")
		w.ok(nil, err)
		w.ok(s.Create(ctx, admin.CreateRequest{Name: "db", Size: 4 * mib}))
		for range 2 { // a repetition needs no room
			w.ok(s.Snapshot(ctx, admin.SnapshotRequest{Name: "db", Tag: "one"}))
		}

		w.exceeds(s.Create(ctx, admin.CreateRequest{Name: "new", Size: 2*mib + 1}))
		w.exceeds(s.Create(ctx, admin.CreateRequest{Name: "new", Size: 1<<64 - 1}))
		w.exceeds(s.Resize(ctx, "db", 7*mib))
		w.exceeds(s.Snapshot(ctx, admin.SnapshotRequest{Name: "db"}))
		w.exceeds(s.SnapshotGroup(ctx, admin.GroupRequest{Names: []string{"db"}, Tag: "two"}))
		w.exceeds(s.Clone(ctx, admin.CloneRequest{Source: db, Name: "new"}))
		w.exceeds(s.Clone(ctx, admin.CloneRequest{Source: snap, Name: "new"}))
		w.exceeds(s.Flatten(ctx, "db", nil))
		w.exceeds(s.BackUp(ctx, admin.BackupRequest{Source: db}))
		w.exceeds(s.Undelete(ctx, tenancy.UndeleteRequest{Name: "old", Deletion: trash[0].Deletion}))
		w.exceeds(s.Restore(ctx, tenancy.RestoreRequest{Name: "old", Number: backup.Number}))
		w.ok(s.Delete(ctx, admin.DeleteRequest{Ref: db}))
		w.ok(s.Restore(ctx, tenancy.RestoreRequest{Name: "old", Number: backup.Number}))
		w.exceeds(s.Rollback(ctx, admin.RollbackRequest{To: snap})) // would bring the volume back

		w.ok(s.Rename(ctx, "old", "older"))
		w.ok(s.Resize(ctx, "older", 6*mib))
		if got, want := w.used(), (tenancy.Amount{Space: 10 * mib, Volumes: 1, Snapshots: 1}); got != want {
			w.Errorf("the tenant uses %+v, want %+v", got, want)
		}
		if _, err := s.Create(ctx, admin.CreateRequest{Name: "older", Redundancy: sheep.Replicated(31)}); !errors.Is(err, tenancy.ErrForbidden) {
			w.Errorf("31 copies: got %v, want a refusal", err)
		}
	})
}

func TestAQuotaHoldsWhenNodesRace(t *testing.T) {
	inWorld(t, tenancy.Amount{Volumes: 5, Space: 12 * mib}, func(w world) {
		race := func(change func(s *tenancy.Scope, i int) error) {
			var all sync.WaitGroup
			for i := range 20 {
				all.Go(func() {
					if err := change(w.acme[i%2], i); err != nil && !errors.Is(err, tenancy.ErrQuota) {
						w.Error(err)
					}
				})
			}
			all.Wait()
		}
		race(func(s *tenancy.Scope, i int) error {
			_, err := s.Create(w.Context(), admin.CreateRequest{Name: fmt.Sprint("v", i), Size: mib})
			return err
		})
		list, err := w.acme[0].List(w.Context(), admin.ListRequest{})
		if err != nil || len(list.Volumes) != 5 {
			w.Fatalf("20 creations have left %d volumes, %v; want 5", len(list.Volumes), err)
		}
		race(func(s *tenancy.Scope, i int) (err error) {
			if name := list.Volumes[i%5].Name; i%4 < 2 {
				_, err = s.Resize(w.Context(), name, 3*mib)
			} else {
				_, err = s.Snapshot(w.Context(), admin.SnapshotRequest{Name: name, Tag: fmt.Sprint("t", i)})
			}
			return err
		})
		if used := w.used(); used.Space > 12*mib || used.Space == 5*mib {
			w.Errorf("the tenant uses %+v, want more than before and at most its quota", used)
		}
	})
}

// A stalling registry takes so many more swaps.
type stalling struct {
	registry.Store
	swaps atomic.Int64
}

func (s *stalling) Swap(ctx context.Context, r registry.Record) (bool, error) {
	if s.swaps.Add(-1) < 0 {
		return false, sheep.ErrCluster
	}
	return s.Store.Swap(ctx, r)
}

// A member is a node that has been told which incarnation is dead.
type member struct {
	life, dead sheep.Incarnation
	settle     func(name string) error
}

func (m member) Life() sheep.Incarnation                     { return m.life }
func (m member) Alive(life sheep.Incarnation) bool           { return life != m.dead }
func (m member) Settle(_ context.Context, name string) error { return m.settle(name) }

// strand leaves the claim of a creation of "a" by the node 7 behind, without the volume.
func (w world) strand() *stalling {
	store := &stalling{Store: w.client.Registry()}
	store.swaps.Store(2)
	w.ok(w.serve(tenancy.Config{Store: store, Node: member{life: 7}}).Create(w.Context(), admin.CreateRequest{Name: "a", Size: mib}))
	w.ok(w.acme[0].Delete(w.Context(), admin.DeleteRequest{Ref: admin.Ref{Name: "a"}}))
	return store
}

func TestAClaimLastsWhileItsNodeStalls(t *testing.T) {
	inWorld(t, tenancy.Amount{Volumes: 1}, func(w world) {
		store, b := w.strand(), admin.CreateRequest{Name: "b", Size: mib}
		time.Sleep(2 * time.Minute)
		w.exceeds(w.acme[0].Create(w.Context(), b))
		store.swaps.Store(1)
		time.Sleep(2 * time.Second)
		w.ok(w.acme[0].Create(w.Context(), b))
	})
}

func TestTheClaimOfADeadNodeEndsAfterItsChange(t *testing.T) {
	inWorld(t, tenancy.Amount{Volumes: 1}, func(w world) {
		w.strand()
		ctx, b := w.Context(), admin.CreateRequest{Name: "b", Size: mib}
		heir := w.serve(tenancy.Config{Node: member{life: 8, dead: 7, settle: func(name string) error { // the log still had the creation
			_, err := w.client.Volumes().Create(ctx, admin.CreateRequest{Name: name, Size: mib})
			return err
		}}})
		w.exceeds(heir.Create(ctx, b))
		w.ok(heir.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "a"}}))
		w.ok(heir.Create(ctx, b))
	})
}

func TestAnInterruptedChangeLeavesNoClaim(t *testing.T) {
	inWorld(t, tenancy.Amount{Space: 100 * mib}, func(w world) {
		ctx, interrupt := context.WithCancel(w.Context())
		defer interrupt()
		r := admin.CreateRequest{Name: "a", Size: 32 * mib, Preallocate: true, Progress: func(_, _ uint64) { interrupt() }}
		if _, err := w.acme[0].Create(ctx, r); admin.CodeOf(err) != admin.Interrupted {
			w.Fatalf("got %v, want an interrupt", err)
		}
		w.ok(w.acme[1].Resize(w.Context(), "a", 100*mib))
	})
}

func TestATenantsTrashHoldsNoMoreThanItsQuota(t *testing.T) {
	inWorld(t, tenancy.Amount{Space: 2 * mib}, func(w world) {
		ctx, s := w.Context(), w.acme[0]
		w.ok(w.client.Volumes().Create(ctx, admin.CreateRequest{Name: "other/db", Size: mib}))
		w.ok(w.client.Volumes().Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "other/db"}}))
		for _, name := range []string{"a", "b", "empty", "c"} {
			w.ok(s.Create(ctx, admin.CreateRequest{Name: name, Size: mib}))
			if name != "empty" {
				w.ok(s.Write(ctx, admin.WriteRequest{Name: name}, strings.NewReader("data")))
			}
			w.ok(s.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: name}}))
			time.Sleep(5 * time.Second)
		}
		list, err := w.client.Trash().List(ctx, admin.Ref{})
		var got []string
		for _, d := range list {
			got = append(got, d.Name)
		}
		if want := "[acme/c acme/empty acme/b other/db]"; fmt.Sprint(got) != want {
			w.Errorf("the trash has %v, %v; want %v", got, err, want)
		}
	})
}

func TestOnlyAnEmptyTenantIsDeleted(t *testing.T) {
	inWorld(t, tenancy.Amount{}, func(w world) {
		ctx, tenants, tokens := w.Context(), tenancy.Tenants{Client: w.client}, tenancy.Tokens{Store: w.client.Registry()}
		refused := func(why string) {
			if _, err := tenants.Delete(ctx, "acme"); admin.CodeOf(err) != admin.InUse || !strings.Contains(err.Error(), why) {
				w.Errorf("got %v, want a refusal with %q", err, why)
			}
		}
		w.ok(w.acme[0].Create(ctx, admin.CreateRequest{Name: "db", Size: mib}))
		w.ok(tokens.Create(ctx, tenancy.TokenRequest{Name: "ci", Role: tenancy.Viewer, Tenant: "acme"}))
		refused("1 volumes")
		w.ok(w.acme[0].Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "db"}}))
		refused("token ci")
		w.ok(tokens.Revoke(ctx, "ci"))
		refused("acme/db in the trash")
		w.ok(nil, w.client.Trash().PurgeAll(ctx))
		hosts, schedules := fabric.Hosts{Client: w.client}, schedule.Of(w.client)
		w.ok(hosts.Add(ctx, fabric.AddRequest{NQN: "nqn.host", Terms: fabric.Terms{From: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, Tenant: "acme"}}))
		w.ok(schedules.Add(ctx, schedule.Spec{Name: "nightly", Selector: "tier=gold", Tenant: "acme", Cron: "@daily", Keep: schedule.Keep{Last: 1}}, false))
		refused("NVMe host nqn.host")
		w.ok(hosts.Remove(ctx, "nqn.host"))
		refused("schedule nightly")
		w.ok(schedules.Remove(ctx, "nightly", false))
		w.ok(tenants.Delete(ctx, "acme"))
	})
}

func TestATokenProvesItsPrincipalUntilItIsRevoked(t *testing.T) {
	ctx, tokens, w := t.Context(), tenancy.Tokens{Store: new(registry.Memory)}, world{T: t}
	request := tenancy.TokenRequest{Name: "ci", Role: tenancy.Operator, Signs: true}
	made, err := tokens.Create(ctx, request)
	w.ok(nil, err)
	if p, err := tokens.Authenticate(ctx, made.Secret); p != made.Principal || err != nil {
		t.Errorf("got %+v, %v; want %+v", p, err, made.Principal)
	}
	if p, key, err := tokens.AccessKey(ctx, made.AccessKeyID); p != made.Principal || key != made.SecretAccessKey || err != nil {
		t.Errorf("got %+v, %q, %v for the access key", p, key, err)
	}
	if r, _ := tokens.Store.Get(ctx, "token", "ci"); r.Version == 0 || strings.Contains(string(r.Value), made.Secret[len("sheep_ci_"):]) {
		t.Errorf("the registry has %s", r.Value)
	}
	if _, err := tokens.Create(ctx, request); admin.CodeOf(err) != admin.Exists {
		t.Errorf("a second token of the name: got %v", err)
	}
	w.ok(tokens.Revoke(ctx, "ci"))
	w.ok(tokens.Create(ctx, request))
	_, _, keyErr := tokens.AccessKey(ctx, made.AccessKeyID)
	errs := []error{keyErr, tokens.Check(ctx, made.Principal)}
	for _, secret := range []string{made.Secret, "", "sheep_ci", "sheep_ci_", "sheep_nobody_", "sheep__"} {
		_, err := tokens.Authenticate(ctx, secret)
		errs = append(errs, err)
	}
	for i, err := range errs {
		if !errors.Is(err, tenancy.ErrBadToken) {
			t.Errorf("try %d: got %v, want %v", i, err, tenancy.ErrBadToken)
		}
	}
}

func TestWhichTenantANameBelongsTo(t *testing.T) {
	for name, want := range map[string]string{"acme/db": "acme", "acme/a/b": "acme", "acme2/db": "acme2", "acme": "", "acme/": "", "/db": "", "../db": "", "Acme/db": ""} {
		if got := tenancy.Of(name); got != want || tenancy.Space("acme").Has(name) != (want == "acme") {
			t.Errorf("%q: got the tenant %q, want %q", name, got, want)
		}
	}
}

func TestWhichTenantACertificateIsBoundTo(t *testing.T) {
	for units, want := range map[string]tenancy.Space{
		"": "", "storage": "", "storage,tenant:acme": "acme",
		"tenant:": "error", "tenant:a/b": "error", "Tenant:acme": "error", "tenant=acme": "error", "tenant:a,tenant:b": "error",
	} {
		got, err := tenancy.SpaceOf(&x509.Certificate{Subject: pkix.Name{OrganizationalUnit: strings.Split(units, ",")}})
		if err != nil {
			got = "error"
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", units, got, want)
		}
	}
}
