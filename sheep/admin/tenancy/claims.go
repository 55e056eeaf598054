package tenancy

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/base/wait"
)

// A quota holds although several nodes change a tenant's volumes at once. Each change that may
// need room has a claim in one record of the tenant, and takes these steps:
//
//  1. It enters its claim, which names the volumes that it reads and changes. It waits while
//     another claim has one of these names, so their sizes now stay as they are.
//  2. It reads these volumes, and enters the most that they will amount to.
//  3. It sums up all amounts in the record as of step 2, and the volumes of all other names.
//  4. If the sum fits, it makes the change. Then it removes its claim.
//
// Of two changes, the later one in step 2 finds the claim of the other one, or its result.
//
// A claim lasts until its node removes it, or has left the cluster. No clock ends it. The cluster may
// still finish a change that has failed, or whose node has died. So whoever removes such a claim first
// waits for the operations that the log has for its names.
const (
	claimRetry   = time.Second           // between two tries to remove a claim
	claimPause   = 25 * time.Millisecond // the pauses between the tries of step 1 grow by this
	claimTries   = 50                    // these take half a minute
	maxClaims    = 32                    // of one tenant
	maxNameBytes = 8 << 10               // of these together, so that they fit a record
)

type claim struct {
	ID     string            `json:"id"`
	Life   sheep.Incarnation `json:"life"` // of its node
	Names  []string          `json:"names"`
	Amount *Amount           `json:"amount,omitempty"` // nil before step 2
}

// A ledger has the claims of a tenant.
type ledger struct {
	Claims []claim `json:"claims"`

	// Left is the claim that was removed last. So each removal changes the record, and a swap that has
	// failed cannot enter that claim later.
	Left string `json:"left,omitempty"`
}

func (l *ledger) find(id string) *claim {
	if i := slices.IndexFunc(l.Claims, func(c claim) bool { return c.ID == id }); i >= 0 {
		return &l.Claims[i]
	}
	return nil
}

func claimTable(store registry.Store) registry.Table[ledger] {
	return registry.Table[ledger]{Store: store, Kind: "tenant-claims"}
}

// A claimant takes one change through the steps.
type claimant struct {
	*Service
	claim
	tenant string
}

var errBusy = errors.New("other changes of the tenant are in the way")

// withinQuota runs change if the tenant has room for it. change may read and change only the
// volumes with the names. plan gets them, and returns the most that they can become.
func (s *Scope) withinQuota(ctx context.Context, names []string, plan planner, change func(context.Context) error) error {
	if s.Tenant == "" {
		return change(ctx)
	}
	quota, err := quotaOf(ctx, s.service.cfg.Store, s.Tenant)
	if err != nil {
		return err
	}
	if quota == (Amount{}) {
		return change(ctx)
	}
	c := claimant{s.service, claim{ID: rand.Text(), Life: s.service.cfg.Node.Life(), Names: names}, s.Tenant}
	err = c.enter(ctx)
	if errors.Is(err, errBusy) {
		return refuseFor(err, admin.InUse, "Other changes of the tenant %s are in progress: try again", c.tenant)
	}
	if err == nil {
		err = c.reserve(ctx, quota, plan)
	}
	unsettled := false
	if err == nil {
		err = change(ctx)
		unsettled = err != nil
	}
	c.leave(ctx, unsettled)
	return err
}

// A planner returns the most that volumes can become by a change. It may change its argument.
type planner func(context.Context, holdings) (holdings, error)

// enter is step 1. The error is errBusy if others stay in the way.
func (c claimant) enter(ctx context.Context) error {
	for try := range time.Duration(claimTries) {
		if err := c.removeDead(ctx); err != nil {
			return err
		}
		_, err := c.update(ctx, func(l *ledger) error {
			if c.blockedBy(l.Claims) {
				return errBusy
			}
			l.Claims = append(l.Claims, c.claim)
			return nil
		})
		if !errors.Is(err, errBusy) {
			return err
		}
		if wait.Sleep(ctx, (try+1)*claimPause) != nil {
			break
		}
	}
	return errBusy
}

// removeDead removes the claims of the nodes that have left the cluster.
func (c claimant) removeDead(ctx context.Context) error {
	l, _, err := claimTable(c.cfg.Store).Get(ctx, c.tenant)
	for _, other := range l.Claims {
		if err == nil && !c.cfg.Node.Alive(other.Life) {
			err = c.remove(ctx, other, true)
		}
	}
	return err
}

func (c claimant) blockedBy(claims []claim) bool {
	bytes := 0
	for _, name := range c.Names {
		bytes += len(name)
	}
	for _, other := range claims {
		for _, name := range other.Names {
			if bytes += len(name); bytes > maxNameBytes || slices.Contains(c.Names, name) {
				return true
			}
		}
	}
	return len(claims) >= maxClaims
}

// reserve is steps 2 and 3.
func (c claimant) reserve(ctx context.Context, quota Amount, plan planner) error {
	held, err := readHoldings(ctx, c.client.Volumes(), func(name string) bool { return slices.Contains(c.Names, name) })
	if err == nil {
		held, err = plan(ctx, held)
	}
	after := held.amount()
	if err == nil {
		err = quota.admits(c.tenant, after) // a hopeless amount must not keep others out
	}
	if err != nil {
		return err
	}
	l, err := c.update(ctx, func(l *ledger) error {
		mine := l.find(c.ID)
		if mine == nil { // the cluster has given this node up
			return admin.Refuse(admin.Interrupted, "The change has lost its claim on the quota of %s: try again at another node", c.tenant)
		}
		mine.Amount = &after
		return nil
	})
	if err != nil {
		return err
	}
	sum, err := c.sum(ctx, l.Claims)
	return cmp.Or(err, quota.admits(c.tenant, sum))
}

// sum returns the most that the tenant has when all claims with an amount have been used.
func (c claimant) sum(ctx context.Context, claims []claim) (sum Amount, _ error) {
	var counted []string
	for _, other := range claims {
		if other.Amount != nil {
			sum, counted = sum.plus(*other.Amount), append(counted, other.Names...)
		}
	}
	rest, err := readHoldings(ctx, c.client.Volumes(), func(name string) bool { return Space(c.tenant).Has(name) && !slices.Contains(counted, name) })
	return sum.plus(rest.amount()), err
}

// leave removes the claim. If that fails or its caller has gone, it goes on in the background.
func (c claimant) leave(ctx context.Context, unsettled bool) {
	if c.remove(ctx, c.claim, unsettled) == nil {
		return
	}
	c.chores.start(func(ctx context.Context) {
		for c.remove(ctx, c.claim, unsettled) != nil && wait.Sleep(ctx, claimRetry) == nil {
		}
	})
}

// remove removes a claim. unsettled says that the cluster may still work on its change.
func (c claimant) remove(ctx context.Context, gone claim, unsettled bool) (err error) {
	for i := 0; unsettled && i < len(gone.Names) && err == nil; i++ {
		err = c.cfg.Node.Settle(ctx, gone.Names[i])
	}
	if err != nil {
		return err
	}
	_, err = c.update(ctx, func(l *ledger) error {
		l.Claims, l.Left = slices.DeleteFunc(l.Claims, func(other claim) bool { return other.ID == gone.ID }), gone.ID
		return nil
	})
	return err
}

// update changes the ledger of the tenant, and returns the new one.
func (c claimant) update(ctx context.Context, change func(*ledger) error) (ledger, error) {
	leave, err := c.takeTurn(ctx)
	if err != nil {
		return ledger{}, err
	}
	defer leave()
	return claimTable(c.cfg.Store).Update(ctx, c.tenant, func(l *ledger, _ bool) error { return change(l) })
}

// takeTurn waits until no other change at this node updates the record. Each swap that loses
// against another one costs an entry of the cluster log.
func (c claimant) takeTurn(ctx context.Context) (leave func(), _ error) {
	known, _ := c.turns.LoadOrStore(c.tenant, make(chan struct{}, 1))
	turn := known.(chan struct{})
	select {
	case turn <- struct{}{}:
		return func() { <-turn }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
