package copies

import (
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// A guest is a copy with network = "app:X". It runs in the network of a copy of X, the owner. The first of them to start
// creates that network, and the last to leave has it deleted.

// netClaim records that one copy uses a network, and which copy owns that network.
type netClaim struct {
	workload.Net
	owner workload.NetOwner
}

// networkOwnershipOf works out which copy owns the network namespace of a process that was found running at startup.
func networkOwnershipOf(spec workload.Spec, n workload.Net) netClaim {
	if c := spec.Container; c != nil && c.NetOf.ID.App != "" {
		return netClaim{n, c.NetOf}
	}
	return netClaim{n, workload.NetOwner{ID: spec.ID, Version: spec.Version}}
}

// netRequest describes the network that a copy should have.
type netRequest struct {
	owner      workload.NetOwner
	needsAddr  bool         // the network needs an IP address
	existing   workload.Net // when joining another app's network: that app's current namespace, if it has one
	waitReason string       // why the network is not available yet
}

// networkToShareWith returns the network for guest, a copy that runs in the network of another app. Among several copies of
// that app it prefers one that is not stopped, then the one with the guest's number, and then the lowest number.
func (m *Manager) networkToShareWith(guest workload.CopyID, app string) netRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	rank := func(o copyAssignment) []int {
		r := []int{0, 1, o.id.N}
		if o.target.Stopped != "" {
			r[0] = 1
		}
		if o.id.N == guest.N {
			r[1] = 0
		}
		return r
	}

	var best *copyAssignment
	for id := range m.assignments {
		if id.App == app && (best == nil || slices.Compare(rank(m.assignments[id]), rank(*best)) < 0) {
			best = new(m.assignments[id])
		}
	}

	if best == nil {
		return netRequest{waitReason: "waits for a copy of app " + app + " on this host, whose network it shares"}
	}
	if c, ok := m.networksInUse[best.id]; ok {
		return netRequest{owner: c.owner, needsAddr: c.Addr.IsValid(), existing: c.Net}
	}
	if run := best.app.Run; run.HostNetwork() || run.NetworkApp() != "" {
		return netRequest{waitReason: "waits for app " + app + ` to have network = "own", which it shares`}
	}
	return netRequest{owner: workload.NetOwner{ID: best.id, Version: best.target.Version}, needsAddr: best.app.Run.OwnNetwork()}
}

// claimNet gives the requested network to a copy that has none. It joins a usable network of another copy, and otherwise
// creates one.
func (m *Manager) claimNet(id workload.CopyID, req netRequest, place netns.Subnet) (workload.Net, error) {
	m.networkMu.Lock()
	defer m.networkMu.Unlock()
	for tried := []workload.Net{}; ; {
		n, ok := m.joinNet(id, req, tried)
		if !ok {
			break
		}
		if m.cfg.Networks.Usable(n) &&
			(!n.Addr.IsValid() || place.Block.Contains(n.Addr) && !errors.Is(m.cfg.Networks.SetVethDeviceGroup(n, place.Group), netns.ErrNoLink)) {
			return n, nil
		}
		m.releaseNet(id, n)
		tried = append(tried, n)
	}

	n, err := m.cfg.Networks.CreateNetwork(req.owner.ID, req.owner.Version, place)
	if err == nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.networksInUse[id] = netClaim{n, req.owner}
	}
	return n, err
}

// joinNet looks for an existing network namespace that satisfies the request, and registers the copy as one of its users.
// Several can match while a shared namespace is being replaced. It then prefers the one that the providing app itself runs
// in.
func (m *Manager) joinNet(id workload.CopyID, req netRequest, except []workload.Net) (n workload.Net, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, c := range m.networksInUse {
		if c.owner == req.owner && !slices.Contains(except, c.Net) && (!ok || other == req.owner.ID) {
			n, ok = c.Net, true
		}
	}
	if ok {
		m.networksInUse[id] = netClaim{n, req.owner}
	}
	return n, ok
}

// releaseNet records that a copy no longer uses a network namespace. The namespace is deleted when its last user is gone.
func (m *Manager) releaseNet(id workload.CopyID, n workload.Net) {
	if n.Namespace == "" {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.networksInUse[id].Net == n {
		delete(m.networksInUse, id)
	}
	for _, c := range m.networksInUse {
		if c.Net == n {
			return
		}
	}
	m.cfg.Networks.Release(n)
}
