package copies

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// copyNet is the network of one copy. It lasts over the restarts of a version, and belongs to the
// runner's goroutine.
type copyNet struct {
	cfg *Config
	id  workload.CopyID

	workload.Net                 // zero: none is held
	version      string          // that it was made for
	place        netns.Place     // that it was last held against
	changed      <-chan struct{} // closed when the place may have changed; nil without an address
}

// hold makes n the copy's network.
func (c *copyNet) hold(n workload.Net, version string) {
	c.Net, c.version, c.place, c.changed = n, version, netns.Place{}, nil
	if n.Addr.IsValid() { // the place may have changed already
		now := make(chan struct{})
		close(now)
		c.changed = now
	}
}

// release gives up the network of a copy that does not run.
func (c *copyNet) release() {
	c.cfg.Networks.Release(c.Net)
	c.hold(workload.Net{}, "")
}

// serves reports whether the held network was made for the version of o.
func (c *copyNet) serves(o *order) bool {
	return c.Namespace != "" && c.version == o.target.Version && !o.app.Run.HostNetwork()
}

// waits returns why this host cannot give o a network yet, or "".
func (c *copyNet) waits(o *order) string {
	if !o.app.Run.OwnNetwork() || c.serves(o) {
		return ""
	}
	_, why := c.cfg.Services.Place(o.id.App, o.app.References()...)
	return why
}

// provide makes the network that the next start of o needs. A restart keeps the network, even
// while the host does not know its place.
func (c *copyNet) provide(o *order, fast bool) *workload.StartFailed {
	if o.app.Run.HostNetwork() {
		c.release()
		return nil
	}
	if c.serves(o) && c.cfg.Networks.Usable(c.Net) && c.follow(!fast) == nil {
		return nil
	}
	c.release()
	var at netns.Place
	if o.app.Run.OwnNetwork() {
		var why string
		if at, why = c.cfg.Services.Place(o.id.App, o.app.References()...); why != "" {
			return &workload.StartFailed{Kind: workload.FailedWaiting, Why: why}
		}
	}
	n, err := c.cfg.Networks.Make(o.id, o.target.Version, at)
	if _, full := errors.AsType[*netns.FullError](err); full {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: "waits for an address: " + err.Error()}
	}
	if err != nil {
		return new(startFailed(err))
	}
	c.hold(n, o.target.Version)
	c.place = at
	return nil
}

var errOtherBlock = errors.New("its host has another block of addresses")

// follow brings the held network in line with the app's place, if that has changed, or with force.
// It returns an error if the copy needs a new network.
func (c *copyNet) follow(force bool) error {
	if !c.Addr.IsValid() {
		return nil
	}
	at, why := c.cfg.Services.Place(c.id.App)
	switch {
	case why != "":
		return nil
	case !at.Block.Contains(c.Addr):
		return errOtherBlock
	case at == c.place && !force:
		return nil
	}
	switch err := c.cfg.Networks.Regroup(c.Net, at.Group); {
	case errors.Is(err, netns.ErrNoLink):
		return err
	case err != nil:
		c.cfg.Logger.Warn("set the device group of a copy's link", "copy", c.id.String(), "error", err)
	default:
		c.place = at
	}
	return nil
}

// into returns spec with the held network.
func (c *copyNet) into(spec workload.Spec) workload.Spec {
	if spec.Container != nil && spec.Container.Net != c.Net {
		spec.Container = new(*spec.Container) // the order shares it
		spec.Container.Net = c.Net
	}
	return spec
}

// followPlace restarts a running copy whose network no longer fits its place. wake is the time of
// the next step so far.
func (r *runner) followPlace(ctx context.Context, wake time.Time) time.Time {
	r.net.changed = r.m.cfg.Services.Changed()
	if err := r.net.follow(false); err != nil && r.handle != nil {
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
