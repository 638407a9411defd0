package copies

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// copyNet is the network of one copy. It lasts over the restarts of a version, and belongs to the
// runner's goroutine.
type copyNet struct {
	m  *Manager
	id workload.CopyID

	netClaim                 // zero: none is held
	version  string          // of the copy when it took the network
	place    netns.Place     // that it was last held against
	changed  <-chan struct{} // closed when the place or the owner's network may have changed; nil: neither matters
}

// hold makes a claimed network the copy's.
func (c *copyNet) hold(claim netClaim, version string) {
	c.netClaim, c.version, c.place, c.changed = claim, version, netns.Place{}, nil
	if claim.Addr.IsValid() || c.isGuest() { // it may have changed already
		now := make(chan struct{})
		close(now)
		c.changed = now
	}
}

// isGuest reports whether the held network belongs to another app.
func (c *copyNet) isGuest() bool { return c.Namespace != "" && c.owner.ID.App != c.id.App }

// release gives up the network of a copy that does not run.
func (c *copyNet) release() {
	c.m.releaseNet(c.id, c.Net)
	c.hold(netClaim{}, "")
}

// serves reports whether the held network was taken for the version of o.
func (c *copyNet) serves(o *order) bool {
	return c.Namespace != "" && c.version == o.target.Version && !o.app.Run.HostNetwork()
}

// wish returns the network that o needs, and its place. The wish says if o has to wait for either.
func (c *copyNet) wish(o *order) (w netWish, at netns.Place) {
	w = netWish{owner: workload.NetOwner{ID: o.id, Version: o.target.Version}, addr: o.app.Run.OwnNetwork()}
	if app := o.app.Run.NetworkApp(); app != "" {
		w = c.m.wishOfGuest(o.id, app)
	}
	if w.addr {
		at, w.waits = c.m.cfg.Services.Place(w.owner.ID.App, o.app.References()...)
	}
	return w, at
}

// waits returns why this host cannot give o a network yet, or "".
func (c *copyNet) waits(o *order) string {
	if c.serves(o) {
		return ""
	}
	w, _ := c.wish(o)
	return w.waits
}

// provide makes the network that the next start of o needs. A restart keeps the network, even
// while the host does not know its place.
func (c *copyNet) provide(o *order, fast bool) *workload.StartFailed {
	if o.app.Run.HostNetwork() {
		c.release()
		return nil
	}
	if c.serves(o) && c.m.cfg.Networks.Usable(c.Net) && c.follow(!fast) == nil {
		return nil
	}
	c.release()
	w, at := c.wish(o)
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
	c.hold(netClaim{n, w.owner}, o.target.Version)
	c.place = at
	return nil
}

var errOtherBlock = errors.New("its host has another block of addresses")

// follow brings the held network in line with the app's place, if that has changed, or with force.
// It returns an error if the copy needs a new network.
func (c *copyNet) follow(force bool) error {
	if c.isGuest() {
		w := c.m.wishOfGuest(c.id, c.owner.ID.App)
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

// into returns spec with the held network.
func (c *copyNet) into(spec workload.Spec) workload.Spec {
	if spec.Container != nil && spec.Container.Net != c.Net {
		spec.Container = new(*spec.Container) // the order shares it
		if spec.Container.Net = c.Net; c.isGuest() {
			spec.Container.NetOf = c.owner
		}
	}
	return spec
}

// followPlace restarts a running copy whose network no longer fits its place or its owner. A
// job is not run again for its owner. wake is the time of the next step so far.
func (r *runner) followPlace(ctx context.Context, wake time.Time) time.Time {
	guest := r.net.isGuest()
	if r.net.changed = r.m.cfg.Services.Changed(); guest {
		r.net.changed = r.m.Changed()
	}
	if err := r.net.follow(false); err != nil && r.handle != nil && (!guest || !r.handle.Instance().Spec.Once) {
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
