package copies

import (
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// A guest is a copy with network = "app:X". It runs in the network of a copy of X, the owner. Whoever
// starts first makes that network, and the last one to leave it has it deleted.

// netClaim is the use of a network by one copy.
type netClaim struct {
	workload.Net
	owner workload.NetOwner
}

// claimOf returns the claim of an adopted copy.
func claimOf(spec workload.Spec, n workload.Net) netClaim {
	if c := spec.Container; c != nil && c.NetOf.ID.App != "" {
		return netClaim{n, c.NetOf}
	}
	return netClaim{n, workload.NetOwner{ID: spec.ID, Version: spec.Version}}
}

// netWish describes the network that a copy should have.
type netWish struct {
	owner workload.NetOwner
	addr  bool         // it has an address
	held  workload.Net // for a guest: the network that the owner has now, if any
	waits string       // why there is none to wish for
}

// wishOfGuest returns the network that a guest should share with an app. Among several copies of that
// app, one that is not stopped wins, then the one with the guest's number, and then the first.
func (m *Manager) wishOfGuest(guest workload.CopyID, app string) netWish {
	m.mu.Lock()
	defer m.mu.Unlock()
	rank := func(o order) []int {
		r := []int{0, 1, o.id.N}
		if o.target.Stopped != "" {
			r[0] = 1
		}
		if o.id.N == guest.N {
			r[1] = 0
		}
		return r
	}
	var best *order
	for id := range m.orders {
		if id.App == app && (best == nil || slices.Compare(rank(m.orders[id]), rank(*best)) < 0) {
			best = new(m.orders[id])
		}
	}
	if best == nil {
		return netWish{waits: "waits for a copy of app " + app + " on this host, whose network it shares"}
	}
	if c, ok := m.claims[best.id]; ok {
		return netWish{owner: c.owner, addr: c.Addr.IsValid(), held: c.Net}
	}
	if run := best.app.Run; run.HostNetwork() || run.NetworkApp() != "" {
		return netWish{waits: "waits for app " + app + ` to have network = "own", which it shares`}
	}
	return netWish{owner: workload.NetOwner{ID: best.id, Version: best.target.Version}, addr: best.app.Run.OwnNetwork()}
}

// claimNet gives a copy without a claim the network that it wishes for. It makes one unless another
// copy has a sound one.
func (m *Manager) claimNet(id workload.CopyID, wish netWish, at netns.Place) (workload.Net, error) {
	m.making.Lock()
	defer m.making.Unlock()
	for tried := []workload.Net{}; ; {
		n, ok := m.joinNet(id, wish, tried)
		if !ok {
			break
		}
		if m.cfg.Networks.Usable(n) && (!n.Addr.IsValid() || at.Block.Contains(n.Addr) && !errors.Is(m.cfg.Networks.Regroup(n, at.Group), netns.ErrNoLink)) {
			return n, nil
		}
		m.releaseNet(id, n)
		tried = append(tried, n)
	}
	n, err := m.cfg.Networks.Make(wish.owner.ID, wish.owner.Version, at)
	if err == nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.claims[id] = netClaim{n, wish.owner}
	}
	return n, err
}

// joinNet claims a network of the wished owner that another copy has. The owner's own comes first.
func (m *Manager) joinNet(id workload.CopyID, wish netWish, except []workload.Net) (n workload.Net, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, c := range m.claims {
		if c.owner == wish.owner && !slices.Contains(except, c.Net) && (!ok || other == wish.owner.ID) {
			n, ok = c.Net, true
		}
	}
	if ok {
		m.claims[id] = netClaim{n, wish.owner}
	}
	return n, ok
}

// releaseNet ends a copy's claim to n, if it has one, and has n deleted unless another copy claims it.
func (m *Manager) releaseNet(id workload.CopyID, n workload.Net) {
	if n.Namespace == "" {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.claims[id].Net == n {
		delete(m.claims, id)
	}
	for _, c := range m.claims {
		if c.Net == n {
			return
		}
	}
	m.cfg.Networks.Release(n)
}
