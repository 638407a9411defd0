package copies

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// copyNet is the network namespace of one copy. It is kept across the restarts of one version, and belongs to the runner's
// goroutine.
type copyNet struct {
	m  *Manager
	id workload.CopyID

	netClaim                 // the network that the copy uses; zero if it has none
	version  string          // the copy's version when it claimed the network
	place    netns.Subnet    // the subnet and firewall group that were last applied to the network
	changed  <-chan struct{} // closed when the address block or a shared network may have changed; nil if irrelevant
}

// setClaim records which network namespace the copy now uses, and for which app version.
func (c *copyNet) setClaim(claim netClaim, version string) {
	c.netClaim, c.version, c.place, c.changed = claim, version, netns.Subnet{}, nil
	// Signal a change right away, so that the runner rechecks the network. The host's subnet may already have changed, or
	// the app that shares its namespace may have a new one.
	if claim.Addr.IsValid() || c.isOwnedByOtherApp() {
		now := make(chan struct{})
		close(now)
		c.changed = now
	}
}

// isOwnedByOtherApp reports whether the copy's network belongs to another app.
func (c *copyNet) isOwnedByOtherApp() bool { return c.Namespace != "" && c.owner.ID.App != c.id.App }

// release gives up the network of a copy that does not run.
func (c *copyNet) release() {
	c.m.releaseNet(c.id, c.Net)
	c.setClaim(netClaim{}, "")
}

// matchesVersion reports whether the copy already has a network namespace that was set up for the assigned app version.
func (c *copyNet) matchesVersion(assigned *copyAssignment) bool {
	return c.Namespace != "" && c.version == assigned.target.Version && !assigned.app.Run.HostNetwork()
}

// wantedNetwork describes the network namespace that a copy needs, with its subnet and firewall group. If these are not
// available yet, the returned request has a waitReason.
func (c *copyNet) wantedNetwork(assigned *copyAssignment) (req netRequest, place netns.Subnet) {
	req = netRequest{owner: workload.NetOwner{ID: assigned.id, Version: assigned.target.Version}, needsAddr: assigned.app.Run.OwnNetwork()}
	if app := assigned.app.Run.NetworkApp(); app != "" {
		req = c.m.networkToShareWith(assigned.id, app)
	}
	if req.needsAddr {
		place, req.waitReason = c.m.cfg.Services.Place(req.owner.ID.App, assigned.app.References()...)
	}
	return req, place
}

// waitReason returns why this host cannot give the copy a network yet, or "".
func (c *copyNet) waitReason(assigned *copyAssignment) string {
	if c.matchesVersion(assigned) {
		return ""
	}
	w, _ := c.wantedNetwork(assigned)
	return w.waitReason
}

// ensureNetwork sets up the network namespace for a copy that is about to start. A restart of the same version reuses the
// old namespace, so it works even before the leader has sent the network settings.
func (c *copyNet) ensureNetwork(assigned *copyAssignment, fastRestart bool) *workload.StartFailed {
	if assigned.app.Run.HostNetwork() {
		c.release()
		return nil
	}
	if c.matchesVersion(assigned) && c.m.cfg.Networks.Usable(c.Net) && c.syncNetworkSettings(!fastRestart) == nil {
		return nil
	}

	c.release()
	req, place := c.wantedNetwork(assigned)
	if req.waitReason != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: req.waitReason}
	}

	n, err := c.m.claimNet(assigned.id, req, place)
	if _, full := errors.AsType[*netns.FullError](err); full {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: "waits for an address: " + err.Error()}
	}
	if err != nil {
		return new(startFailed(err))
	}
	c.setClaim(netClaim{n, req.owner}, assigned.target.Version)
	c.place = place
	return nil
}

var errOtherBlock = errors.New("its host has another block of addresses")

// syncNetworkSettings brings the copy's network interface in line with the current settings. It updates the interface's
// Linux device group, on which firewall rules match. With force, it does so even if nothing seems to have changed. It
// returns an error if the namespace must be replaced, as when the host's subnet has changed.
func (c *copyNet) syncNetworkSettings(force bool) error {
	if c.isOwnedByOtherApp() {
		req := c.m.networkToShareWith(c.id, c.owner.ID.App)
		if req.waitReason == "" && (req.owner != c.owner || req.existing.Namespace != "" && req.existing != c.Net) {
			return fmt.Errorf("app %s has another one", c.owner.ID.App)
		}
	}

	if !c.Addr.IsValid() {
		return nil
	}
	place, why := c.m.cfg.Services.Place(c.owner.ID.App)
	switch {
	case why != "":
		return nil
	case !place.Block.Contains(c.Addr):
		return errOtherBlock
	case place == c.place && !force:
		return nil
	}

	switch err := c.m.cfg.Networks.SetVethDeviceGroup(c.Net, place.Group); {
	case errors.Is(err, netns.ErrNoLink):
		return err
	case err != nil:
		c.m.log.Warn("set the device group of a copy's link", "copy", c.id.String(), "error", err)
	default:
		c.place = place
	}
	return nil
}

// applyTo returns spec with the copy's network set.
func (c *copyNet) applyTo(spec workload.Spec) workload.Spec {
	if spec.Container != nil && spec.Container.Net != c.Net {
		spec.Container = new(*spec.Container) // clone before changing it: the immutable assignment points to the same struct
		if spec.Container.Net = c.Net; c.isOwnedByOtherApp() {
			spec.Container.NetOf = c.owner
		}
	}
	return spec
}

// restartIfNetworkStale restarts a running copy whose network namespace is outdated. That happens when the host's subnet
// changes, or when a namespace shared with another app is replaced. A job in another app's namespace is left to finish. It
// returns when the supervisor must run next; without a restart, that is the time passed in.
func (r *runner) restartIfNetworkStale(ctx context.Context, nextStep time.Time) time.Time {
	guest := r.net.isOwnedByOtherApp()
	if r.net.changed = r.m.cfg.Services.Changed(); guest {
		r.net.changed = r.m.Changed()
	}
	if err := r.net.syncNetworkSettings(false); err != nil && r.handle != nil && (!guest || !r.handle.Instance().Spec.Once) {
		return r.step(ctx, workload.RestartAsked{Why: "it needs a new network: " + err.Error()})
	}
	return nextStep
}

// adoptNetworks returns the networks of the adopted copies, and has all others deleted.
func adoptNetworks(host *netns.Manager, adopted []workload.Handle) map[workload.Handle]workload.Net {
	running := make([]workload.Instance, len(adopted))
	for i, h := range adopted {
		running[i] = h.Instance()
	}
	nets := map[workload.Handle]workload.Net{}
	for i, n := range host.Adopt(running) {
		if n.Namespace != "" {
			nets[adopted[i]] = n
		}
	}
	return nets
}
