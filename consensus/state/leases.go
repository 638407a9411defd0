package state

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Lease is one host's right to hold an address, or to run the one copy of a singleton (S4). An
// app has at most one lease, and no other host may run the app until the lease is over. A
// lease is over when its holder releases it, or after Grace without a renewal on the leader's
// clock. It outlives a deleted app.
type Lease struct {
	App    string `json:"app"` // name of the singleton app, or the leased IP address; see IsAddress
	Host   string `json:"host"`
	HostID string `json:"host_id"`
	// Boot is the holder's boot id. The lease does not survive a reboot, because its deadline
	// is on the boot clock.
	Boot  string `json:"boot"`
	Token uint64 `json:"token"` // fencing token: the log index at which the lease was granted
	// Renewed is the log index of the last renewal that was written to the Raft log, or else of the grant. Most renewals
	// stay in the leader's memory. Even a logged renewal wakes no watchers and sends nothing to hosts.
	Renewed uint64 `json:"renewed"`
	// RenewedAt is the time of the grant or of the last logged renewal, in Unix milliseconds. It shows until when a lost
	// copy may have written data, and does not affect the lease's expiry.
	RenewedAt int64 `json:"renewed_at,omitempty"`
	// Timers are the timers of the leader that granted the lease. They apply for the whole life of the lease, even if a
	// later leader is configured differently.
	Timers Timers `json:"timers"`
	// Over marks an ended lease. It is kept until the next grant, to distinguish a singleton
	// that has ended from one that never had a lease.
	Over bool `json:"over,omitempty"`
}

// HeldLease is a lease as its holder sees it.
type HeldLease struct {
	App   string        `json:"app"`
	Token uint64        `json:"token"`
	Boot  string        `json:"boot"`
	Hold  time.Duration `json:"hold"`  // how long a renewal lasts from when it was sent
	Fence time.Duration `json:"fence"` // how long before the lease expires the copy may get its stop signal, at most
}

// Timers holds the durations that govern the expiry of a lease.
type Timers struct {
	Hold  time.Duration `json:"hold"`  // how long the holder may keep running after it sent a successful renewal
	Kill  time.Duration `json:"kill"`  // the longest that killing the copy can take once the lease has expired
	Grace time.Duration `json:"grace"` // how long the leader waits after the last renewal before it grants a new lease
}

// DefaultTimers returns the timers of a mesh that configures none.
func DefaultTimers() Timers {
	return Timers{Hold: 10 * time.Second, Kill: 5 * time.Second, Grace: 20 * time.Second}
}

// The bounds of timers. With shorter ones a busy host loses its leases needlessly; with longer
// ones a failover takes too long.
const (
	minHold         = 500 * time.Millisecond
	maxGrace        = time.Hour
	shutdownTimeCap = 3 * time.Second
)

// Check rejects timers that would let two hosts run the same singleton at once. It assumes that each clock runs within
// 10 % of the true rate.
func (t Timers) Check() error {
	if t.Hold < minHold || t.Kill <= 0 || t.Grace > maxGrace {
		return fmt.Errorf("lease timers: hold %s, kill %s, grace %s: want hold of at least %s, kill above 0 and grace of at most %s",
			t.Hold, t.Kill, t.Grace, minHold, maxGrace)
	}
	var errs []error
	if fence := t.MaxShutdownTime(); fence+2*t.Hold/3 >= t.Hold {
		errs = append(errs,
			fmt.Errorf("lease timers: fence %s + 2/3 of hold %s is not below hold: one lost renewal would end the lease; make hold longer", fence, t.Hold))
	}
	// Require Grace >= (1+r)/(1-r)*Hold + (1+r)*Kill, where r = 0.1 is the clock drift. Both sides are multiplied by 90 to
	// avoid fractions.
	if 90*t.Grace < 110*t.Hold+99*t.Kill {
		least := (110*t.Hold + 99*t.Kill + 89) / 90
		errs = append(errs, fmt.Errorf("lease timers: grace %s is too short for hold %s and kill %s: two copies could run at once; want at least %s",
			t.Grace, t.Hold, t.Kill, least.Round(time.Millisecond)))
	}
	return errors.Join(errs...)
}

// MaxShutdownTime returns the most time that a copy gets to shut down gracefully before its lease expires. That is 30% of the lease's
// duration, capped at 3 seconds.
func (t Timers) MaxShutdownTime() time.Duration { return min(shutdownTimeCap, t.Hold*3/10) }

// RenewInterval returns the interval at which a holder renews its lease.
func (t Timers) RenewInterval() time.Duration { return t.Hold / 3 }

// FailoverTime returns how long a singleton may have no running copy after its host is lost. Add LeaderWindow if the leader
// is lost at the same time.
func (t Timers) FailoverTime() time.Duration { return t.Grace + 2*time.Second }

// LeaderWindow is the time that losing the leader adds to a failover. A new leader restarts the grace period of all
// leases when its term begins.
const LeaderWindow = 5 * time.Second

// OrDefault fills in the defaults for timers that are not set.
func (t Timers) OrDefault() Timers {
	if t == (Timers{}) {
		return DefaultTimers()
	}
	return t
}

// LeaseGrant gives a host a lease. As a command of its own, it leases a floating IP. For a singleton app, it is part of the
// command that places the copy on that host. It works like a compare-and-swap: the Prev and Renewed fields must hold the
// previous lease's fencing token and last renewal index. Both are zero if there was no lease.
type LeaseGrant struct {
	App     string `json:"app"`
	Host    string `json:"host"`
	Boot    string `json:"boot"`
	Prev    uint64 `json:"prev,omitempty"`
	Renewed uint64 `json:"renewed,omitempty"`
	Timers  Timers `json:"timers"`
}

// RenewLeases renews each lease whose token is still current. It is never rejected; the
// proposer reads the state to learn which leases were renewed.
type RenewLeases struct {
	Leases []LeaseRef `json:"leases"`
}

// LeaseRef names one lease.
type LeaseRef struct {
	App   string `json:"app"`
	Token uint64 `json:"token"`
}

// EndLease is the command that ends a lease for good. When the leader expires a lease, it sets the Renewed field to the last
// renewal that it saw. The command then fails if the holder has renewed in the meantime. A voluntary release leaves the
// field 0.
type EndLease struct {
	App     string `json:"app"`
	Token   uint64 `json:"token"`
	Renewed uint64 `json:"renewed,omitempty"`
}

// LeaseObs is the leader's observation of a lease.
type LeaseObs struct {
	Token   uint64        // Lease.Token of the observed lease
	Renewed uint64        // log index of the lease's last logged renewal at the time that the leader measured Age
	Age     time.Duration // time since the last renewal or the start of the term, by the leader's boot clock
	Ended   bool          // the lease holder reports that its copy has ended and will not restart under this lease
}

// Lease returns the lease of an app. A lease may outlive its app.
func (s *State) Lease(app string) (Lease, bool) { return lookupValue(s.leases, app) }

// Leases returns all leases by app.
func (s *State) Leases() []Lease { return listValues(s.leases) }

// leaseEditor grants, renews and ends the leases of singletons and addresses.
type leaseEditor struct {
	state *State
	tx    *txn
}

// grant gives a host the lease of a singleton. The caller checks and stores the placement.
func (ed *leaseEditor) grant(g LeaseGrant, put []Placement) *topology.Rejected {
	app, ok := ed.state.apps.Get([]byte(g.App))
	if !ok || !app.Spec.Singleton {
		return reject(topology.RejectConflict, "grant lease of %s: there is no such singleton", g.App)
	}
	if r := ed.checkGrant(g); r != nil {
		return r
	}
	for _, p := range put {
		if p.App == g.App && p.Host == g.Host {
			ed.storeLease(g)
			return nil
		}
	}
	return reject(topology.RejectInvalid, "grant lease of %s: no copy is placed on %s with it", g.App, g.Host)
}

// checkGrant rejects a stale or unsafe grant, of a singleton or of an address.
func (ed *leaseEditor) checkGrant(g LeaseGrant) *topology.Rejected {
	if _, ok := ed.state.hosts.Get([]byte(g.Host)); !ok {
		return reject(topology.RejectUnknown, "grant lease of %s: there is no host %q", g.App, Clip(g.Host))
	}
	if err := g.Timers.Check(); err != nil {
		return reject(topology.RejectInvalid, "grant lease of %s: %v", g.App, err)
	}
	if g.Boot == "" || len(g.Boot) > MaxID {
		return reject(topology.RejectInvalid, "grant lease of %s: boot id of host %s must have 1 to %d bytes", g.App, g.Host, MaxID)
	}

	var current Lease
	if old, ok := ed.state.leases.Get([]byte(g.App)); ok {
		current = *old
	}
	if current.Token != g.Prev || current.Renewed != g.Renewed {
		return reject(topology.RejectConflict, "grant lease of %s: its token is %d, renewed at %d, not %d and %d; decide again",
			g.App, current.Token, current.Renewed, g.Prev, g.Renewed)
	}
	return nil
}

// storeLease stores the lease of a checked grant.
func (ed *leaseEditor) storeLease(g LeaseGrant) {
	if old, ok := ed.state.leases.Get([]byte(g.App)); ok {
		ed.tx.changedHosts[old.Host] = true
	}
	host, _ := ed.state.hosts.Get([]byte(g.Host))
	ed.tx.changedHosts[g.Host] = true
	ed.state.leases = insert(ed.state.leases, g.App, &Lease{
		App: g.App, Host: g.Host, HostID: host.ID, Boot: g.Boot, Token: ed.tx.index, Renewed: ed.tx.index, RenewedAt: ed.renewalTime(), Timers: g.Timers,
	})
}

// renewalTime returns the value for Lease.RenewedAt.
func (ed *leaseEditor) renewalTime() int64 {
	if ed.state.level < LineageLevel {
		return 0
	}
	return ed.tx.proposedAtMS
}

// checkPlacement enforces one copy of a singleton (S4) independently of the planner: the copy
// runs only on the lease holder.
func (ed *leaseEditor) checkPlacement(p Placement) *topology.Rejected {
	app, _ := ed.state.apps.Get([]byte(p.App))
	if !app.Spec.Singleton || app.WantsCopyStopped(p) {
		return nil
	}
	if l, ok := ed.state.leases.Get([]byte(p.App)); !ok || l.Over || l.Host != p.Host {
		return reject(topology.RejectConflict, "place copy %s: host %s does not have the lease; decide again", p.Key(), p.Host)
	}
	return nil
}

// renew records the renewal of each lease whose token is current. It leaves the revision unchanged, because a renewal
// affects no decision and must wake no watcher.
func (ed *leaseEditor) renew(c RenewLeases) *topology.Rejected {
	for _, r := range c.Leases {
		l, ok := ed.state.leases.Get([]byte(r.App))
		if !ok || l.Token != r.Token || l.Over {
			continue
		}
		next := *l
		next.Renewed, next.RenewedAt = ed.tx.index, ed.renewalTime()
		ed.state.leases = insert(ed.state.leases, r.App, &next)
	}
	return nil
}

func (ed *leaseEditor) end(c EndLease) *topology.Rejected {
	l, ok := ed.state.leases.Get([]byte(c.App))
	if !ok || l.Token != c.Token || c.Renewed != 0 && l.Renewed != c.Renewed {
		return reject(topology.RejectConflict, "end lease of %s: token %d, renewed at %d, is not the current lease; decide again", c.App, c.Token, c.Renewed)
	}

	app, ok := ed.state.apps.Get([]byte(c.App))
	switch {
	case !ok || !app.Spec.Singleton:
		ed.state.leases = remove(ed.state.leases, c.App)
	case l.Over:
		return nil
	default:
		next := *l
		next.Over = true
		ed.state.leases = insert(ed.state.leases, c.App, &next)
	}
	ed.tx.changedHosts[l.Host], ed.tx.changed = true, true
	return nil
}

// grantAddress gives a host the lease of an address.
func (ed *leaseEditor) grantAddress(g LeaseGrant) *topology.Rejected {
	if a, err := netip.ParseAddr(g.App); err != nil || a.String() != g.App || a.Zone() != "" {
		return reject(topology.RejectInvalid, "grant lease of %s: not a valid IP address", Clip(g.App))
	}
	_, known := ed.state.leases.Get([]byte(g.App))
	if n := len(ed.state.HeldAddresses()); !known && n >= MaxAddresses {
		return reject(topology.RejectLimit, "grant lease of %s: %d addresses are leased, the limit", g.App, n)
	}
	if r := ed.checkGrant(g); r != nil {
		return r
	}
	ed.storeLease(g)
	ed.tx.changed = true
	return nil
}
