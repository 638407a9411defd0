package agent

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// leaveDeadline bounds the drain of a host that leaves.
const leaveDeadline = 10 * time.Minute

// leave empties this host, takes it out of the quorum and off the roster,
// and ends its membership. The agent forgets the identity when the answer is
// out.
func (c *decommission) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveDeadline)
	defer cancel()
	last, err := c.isLastHost(ctx)
	if err == nil && !last {
		err = c.withdraw(ctx)
	}
	if api.CodeOf(err) == api.CodeRemoved { // it is off the roster already
		err = c.endCopies(ctx)
	}
	if api.CodeOf(err) == api.CodeNoLeader {
		return fmt.Errorf("leave needs a leader, and leave --force does not: %w", err)
	}
	if err != nil {
		return err
	}
	if n := len(c.copies.Reports()); last && n > 0 {
		return api.Errorf(api.CodeRejected, "leave: this is the last host of mesh %s and %d copies run on it; delete the apps first (ganglion status)", c.self.MeshName(), n)
	}
	c.depart(ctx)
	return nil
}

// forceLeave stops the copies of this host and ends its membership. The roster keeps the host. It
// goes on if the caller hangs up, because endCopies cannot be undone.
func (c *decommission) forceLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveDeadline)
	defer cancel()
	c.log.Warn("this host leaves its mesh without the leader (ganglion leave --force)")
	if err := c.endCopies(ctx); err != nil {
		return err
	}
	c.depart(ctx)
	return nil
}

// depart ends the ingress, leaves gossip, and lets the agent forget the mesh.
func (c *decommission) depart(ctx context.Context) {
	if err := c.ingress.End(context.WithoutCancel(ctx)); err != nil {
		c.log.Warn("leave the mesh", "error", err)
	}
	if err := c.pool.Leave(ctx); err != nil {
		c.log.Warn("leave gossip", "error", err)
	}
	notify.Send(c.left)
}

// endCopies stops all copies of this host and waits for them: an agent without a mesh
// would not supervise them.
func (c *decommission) endCopies(ctx context.Context) error {
	none := c.assignments.Current()
	none.Assignments, none.OneOffs, none.Leases, none.Index = nil, nil, nil, math.MaxUint64 // newer than all that runs
	c.copies.Set(none)
	for {
		left, known := c.copies.Survey()
		if known != 0 && len(left) == 0 {
			return nil
		}
		if !pause.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("leave: %d copies on host %s have not ended after %s (ganglion status --local)", len(left), c.self.Name, leaveDeadline)
		}
	}
}

func (c *decommission) isLastHost(ctx context.Context) (bool, error) {
	var hosts []api.Host
	err := c.links.Client(c.self.Addr()).Get(ctx, "/v1/hosts", nil, &hosts)
	if err == nil && len(hosts) == 0 {
		err = api.Errorf(api.CodeRejected, "leave: mesh %s is still being founded; try again in a moment", c.self.MeshName())
	}
	if c.self.Worker() { // it sees only itself
		return false, err
	}
	if len(hosts) > 1 && !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name != c.self.Name && !h.Worker }) {
		err = api.Errorf(api.CodeRejected, "leave: all other hosts are workers, which cannot lead; remove them, or add a host with ganglion token create")
	}
	return len(hosts) == 1, err
}

// withdraw drains this host, then asks the leader to retire it.
func (c *decommission) withdraw(ctx context.Context) error {
	me := c.links.Client(c.self.Addr())
	base := "/v1/hosts/" + c.self.Name
	err := me.Post(ctx, base+"/drain", nil, api.DrainRequest{Stop: true}, nil) // copies that cannot move are stopped
	if api.CodeOf(err) == api.CodeRejected {
		err = me.Post(ctx, base+"/drain", nil, nil, nil) // some voter is of an earlier release
	}
	if err != nil {
		return err
	}
	for c.busy() {
		if !pause.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("leave: host %s is not empty after %s: some copies have no other host (ganglion status); it is still draining", c.self.Name, leaveDeadline)
		}
	}
	answered := time.Now()
	for {
		err := c.askRetire(ctx)
		switch {
		case err == nil:
			return nil
		case api.CodeOf(err) == api.CodeRejected:
			answered = time.Now() // not yet
		case api.CodeOf(err) != api.CodeNoLeader:
			return err
		case time.Since(answered) > mesh.LeaderTimeout:
			return c.noLeader()
		}
		if !pause.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// askRetire asks the leader to take this host off the roster. It asks directly, because a
// forwarded request lacks this host's authority. Asking twice is harmless.
func (c *decommission) askRetire(ctx context.Context) error {
	addrs := c.router.LeaderAddrs()
	if c.leader.Leading() {
		addrs = []string{c.self.Addr()}
	}
	for _, addr := range addrs {
		actx, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := c.links.Client(addr).Post(actx, "/v1/hosts/"+c.self.Name+"/retire", nil, nil, nil)
		cancel()
		switch code := api.CodeOf(err); {
		case err == nil, code == api.CodeRejected, code == api.CodeRemoved, code == api.CodeDenied:
			return err
		}
		c.router.Hint.Wrong(addr)
	}
	return api.Errorf(api.CodeNoLeader, "retire host %s: no leader answers", c.self.Name)
}

// busy reports whether copies are placed here or still run here.
func (c *decommission) busy() bool {
	sl := c.assignments.Current()
	return sl.Drain == topology.DrainNone || len(sl.Assignments) > 0 || len(c.copies.Reports()) > 0
}

// awaitLeft returns errLeft once this host has left its mesh.
func (c *decommission) awaitLeft(ctx context.Context) error {
	select {
	case <-c.left:
		return errLeft
	case <-ctx.Done():
		return nil
	}
}
