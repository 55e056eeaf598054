package tenancy

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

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
// The cluster may still make a change that was interrupted. Its claim then stays without names:
// it keeps nobody waiting, and its growth counts on top of the volumes.
//
// A claim ends when its holder fails to renew it. So a node that dies blocks nothing for long.
// One that stalls for longer than claimLife may exceed the quota by its change.
const (
	claimLife    = time.Minute
	claimRenewal = 10 * time.Second
	claimPause   = 25 * time.Millisecond // the pauses between the tries of step 1 grow by this
	claimTries   = 50                    // these take half a minute
	maxClaims    = 32                    // of one tenant
	maxNameBytes = 8 << 10               // of these together, so that they fit a record
)

type claim struct {
	ID     string    `json:"id"`
	Names  []string  `json:"names"`
	Amount *Amount   `json:"amount,omitempty"` // nil before step 2
	Until  time.Time `json:"until"`
}

func claimTable(store registry.Store) registry.Table[[]claim] {
	return registry.Table[[]claim]{Store: store, Kind: "tenant-claims"}
}

// A claimant takes one change through the steps.
type claimant struct {
	*Service
	tenant string
	id     string
	names  []string
}

var (
	errBusy      = errors.New("other changes of the tenant are in the way")
	errClaimLost = errors.New("the claim on the quota has ended")
)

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
	c := claimant{s.service, s.Tenant, rand.Text(), names}
	if err := c.enter(ctx); err != nil {
		return err
	}
	var pending Amount // what the cluster may yet add
	err = c.renewing(ctx, func(ctx context.Context) error {
		growth, err := c.reserve(ctx, quota, plan)
		if err != nil {
			return err
		}
		if err = change(ctx); err != nil && (ctx.Err() != nil || admin.CodeOf(err) == admin.Unreachable) {
			pending = growth
		}
		return err
	})
	c.leave(ctx, pending)
	return err
}

// A planner returns the most that volumes can become by a change. It may change its argument.
type planner func(context.Context, holdings) (holdings, error)

// enter is step 1.
func (c claimant) enter(ctx context.Context) error {
	for try := range time.Duration(claimTries) {
		_, err := c.update(ctx, func(claims []claim, mine *claim) ([]claim, error) {
			if mine != nil {
				return claims, nil
			}
			if c.blockedBy(claims) {
				return nil, errBusy
			}
			return append(claims, claim{ID: c.id, Names: c.names, Until: c.cfg.Now().Add(claimLife)}), nil
		})
		if !errors.Is(err, errBusy) {
			return err
		}
		if err := wait.Sleep(ctx, (try+1)*claimPause); err != nil {
			return err
		}
	}
	return admin.Refuse(admin.InUse, "Other changes of the tenant %s are in progress: try again", c.tenant)
}

func (c claimant) blockedBy(claims []claim) bool {
	bytes := 0
	for _, name := range c.names {
		bytes += len(name)
	}
	for _, other := range claims {
		for _, name := range other.Names {
			if bytes += len(name); bytes > maxNameBytes || slices.Contains(c.names, name) {
				return true
			}
		}
	}
	return len(claims) >= maxClaims
}

// reserve is steps 2 and 3. It returns the most that the change adds.
func (c claimant) reserve(ctx context.Context, quota Amount, plan planner) (growth Amount, _ error) {
	held, err := readHoldings(ctx, c.client.Volumes(), func(name string) bool { return slices.Contains(c.names, name) })
	before := held.amount()
	if err == nil {
		held, err = plan(ctx, held)
	}
	after := held.amount()
	if err == nil {
		err = quota.admits(c.tenant, after) // a hopeless amount must not keep others out
	}
	if err != nil {
		return Amount{}, err
	}
	claims, err := c.renew(ctx, &after)
	if err != nil {
		return Amount{}, err
	}
	sum, err := c.sum(ctx, claims)
	if err != nil {
		return Amount{}, err
	}
	return after.minus(before), quota.admits(c.tenant, sum)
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

// renewing runs work, and renews the claim meanwhile. It interrupts work if the claim has ended.
func (c claimant) renewing(ctx context.Context, work func(context.Context) error) error {
	var renewer sync.WaitGroup
	defer renewer.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	renewer.Go(func() {
		for wait.Sleep(ctx, claimRenewal) == nil {
			if _, err := c.renew(ctx, nil); errors.Is(err, errClaimLost) {
				cancel(err)
			}
		}
	})
	return work(ctx)
}

// renew extends the claim, and enters the amount unless that is nil. It returns all claims.
func (c claimant) renew(ctx context.Context, amount *Amount) ([]claim, error) {
	return c.update(ctx, func(claims []claim, mine *claim) ([]claim, error) {
		if mine == nil {
			return nil, refuseFor(errClaimLost, admin.Interrupted, "The change has lost its claim on the quota of %s: try again", c.tenant)
		}
		if mine.Until = c.cfg.Now().Add(claimLife); amount != nil {
			mine.Amount = amount
		}
		return claims, nil
	})
}

// leave removes the claim, but for what is pending. After a failure the claim ends by its age.
func (c claimant) leave(ctx context.Context, pending Amount) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), claimRenewal)
	defer cancel()
	_, _ = c.update(ctx, func(claims []claim, mine *claim) ([]claim, error) {
		if mine != nil && pending != (Amount{}) {
			mine.Names, mine.Amount = nil, &pending
			return claims, nil
		}
		return slices.DeleteFunc(claims, func(other claim) bool { return other.ID == c.id }), nil
	})
}

// update replaces the claims that have not ended. mine points into claims, or is nil.
func (c claimant) update(ctx context.Context, change func(claims []claim, mine *claim) ([]claim, error)) ([]claim, error) {
	leave, err := c.takeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	return claimTable(c.cfg.Store).Update(ctx, c.tenant, func(claims *[]claim, _ bool) (err error) {
		live := slices.DeleteFunc(*claims, func(other claim) bool { return c.cfg.Now().After(other.Until) })
		var mine *claim
		if i := slices.IndexFunc(live, func(other claim) bool { return other.ID == c.id }); i >= 0 {
			mine = &live[i]
		}
		*claims, err = change(live, mine)
		return err
	})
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
