package copies

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// copyNet is the network namespace of one copy. It is kept across the restarts of one version, and belongs to the runner's
// goroutine.
type copyNet struct {
	m  *Manager
	id workload.CopyID

	netClaim                 // the network that the copy uses; zero if it has none
	version  string          // the copy's version when it claimed the network
	place    netns.Place     // the subnet and firewall group that were last applied to the network
	changed  <-chan struct{} // closed when the address block or a shared network may have changed; nil if irrelevant
}

// setClaim records which network namespace the copy now uses, and for which app version.
func (c *copyNet) setClaim(claim netClaim, version string) {
	c.netClaim, c.version, c.place, c.changed = claim, version, netns.Place{}, nil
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
func (c *copyNet) matchesVersion(o *copyOrder) bool {
	return c.Namespace != "" && c.version == o.target.Version && !o.app.Run.HostNetwork()
}

// wantedNetwork describes the network namespace that a copy needs, with its subnet and firewall group. If these are not
// available yet, the returned request has a waitReason.
func (c *copyNet) wantedNetwork(o *copyOrder) (w netRequest, at netns.Place) {
	w = netRequest{owner: workload.NetOwner{ID: o.id, Version: o.target.Version}, needsAddr: o.app.Run.OwnNetwork()}
	if app := o.app.Run.NetworkApp(); app != "" {
		w = c.m.networkToShareWith(o.id, app)
	}
	if w.needsAddr {
		at, w.waits = c.m.cfg.Services.Place(w.owner.ID.App, o.app.References()...)
	}
	return w, at
}

// waitReason returns why this host cannot give the copy a network yet, or "".
func (c *copyNet) waitReason(o *copyOrder) string {
	if c.matchesVersion(o) {
		return ""
	}
	w, _ := c.wantedNetwork(o)
	return w.waits
}

// ensureNetwork sets up the network namespace for a copy that is about to start. A restart of the same version reuses the
// old namespace, so it works even before the leader has sent the network settings.
func (c *copyNet) ensureNetwork(o *copyOrder, fastRestart bool) *workload.StartFailed {
	if o.app.Run.HostNetwork() {
		c.release()
		return nil
	}
	if c.matchesVersion(o) && c.m.cfg.Networks.Usable(c.Net) && c.syncAddressBlockAndGroup(!fastRestart) == nil {
		return nil
	}

	c.release()
	w, at := c.wantedNetwork(o)
	if w.waits != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: w.waits}
	}

	n, err := c.m.claimNet(o.id, w, at)
	if _, full := errors.AsType[*netns.FullError](err); full {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: "waits for an address: " + err.Error()}
	}
	if err != nil {
		return new(startFailed(err))
	}
	c.setClaim(netClaim{n, w.owner}, o.target.Version)
	c.place = at
	return nil
}

var errOtherBlock = errors.New("its host has another block of addresses")

// syncAddressBlockAndGroup brings the copy's network interface in line with the current settings. It updates the interface's
// Linux device group, on which firewall rules match. With force, it does so even if nothing seems to have changed. It
// returns an error if the namespace must be replaced, as when the host's subnet has changed.
func (c *copyNet) syncAddressBlockAndGroup(force bool) error {
	if c.isOwnedByOtherApp() {
		w := c.m.networkToShareWith(c.id, c.owner.ID.App)
		if w.waits == "" && (w.owner != c.owner || w.held.Namespace != "" && w.held != c.Net) {
			return fmt.Errorf("app %s has another one", c.owner.ID.App)
		}
	}

	if !c.Addr.IsValid() {
		return nil
	}
	at, why := c.m.cfg.Services.Place(c.owner.ID.App)
	switch {
	case why != "":
		return nil
	case !at.Block.Contains(c.Addr):
		return errOtherBlock
	case at == c.place && !force:
		return nil
	}

	switch err := c.m.cfg.Networks.Regroup(c.Net, at.Group); {
	case errors.Is(err, netns.ErrNoLink):
		return err
	case err != nil:
		c.m.log.Warn("set the device group of a copy's link", "copy", c.id.String(), "error", err)
	default:
		c.place = at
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
func (r *runner) restartIfNetworkStale(ctx context.Context, wake time.Time) time.Time {
	guest := r.net.isOwnedByOtherApp()
	if r.net.changed = r.m.cfg.Services.Changed(); guest {
		r.net.changed = r.m.Changed()
	}
	if err := r.net.syncAddressBlockAndGroup(false); err != nil && r.handle != nil && (!guest || !r.handle.Instance().Spec.Once) {
		return r.step(ctx, workload.RestartAsked{Why: "it needs a new network: " + err.Error()})
	}
	return wake
}

// adoptNetworks returns the networks of the adopted copies, and has all others deleted.
func adoptNetworks(host *netns.Host, adopted []workload.Handle) map[workload.Handle]workload.Net {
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
