package leaving

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// leaveTimeout bounds the drain of a host that leaves.
const leaveTimeout = 10 * time.Minute

// Leave drains this host, takes it out of the quorum and off the roster, and ends its membership. The agent deletes the
// identity after the answer has been sent.
func (m *Manager) Leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	last, err := m.isLastHost(ctx)
	if err == nil && !last {
		err = m.drainAndRetire(ctx)
	}
	if api.CodeOf(err) == api.CodeRemoved { // the mesh has already removed this host
		err = m.EndCopies(ctx)
	}
	if api.CodeOf(err) == api.CodeNoLeader {
		return fmt.Errorf("leave needs a leader, and leave --force does not: %w", err)
	}
	if err != nil {
		return err
	}

	if n := len(m.cfg.Copies.Reports()); last && n > 0 {
		return api.Errorf(api.CodeRejected, "leave: this is the last host of mesh %s and %d copies run on it; delete the apps first (ganglion status)",
			m.cfg.Mesh.Self.MeshName(), n)
	}
	m.leaveGossipAndEnd(ctx)
	return nil
}

// ForceLeave stops the copies of this host and ends its membership without a leader, so the roster still lists the host.
// It continues if the caller disconnects, because EndCopies cannot be undone.
func (m *Manager) ForceLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	m.cfg.Logger.Warn("this host leaves its mesh without the leader (ganglion leave --force)")
	if err := m.EndCopies(ctx); err != nil {
		return err
	}
	m.leaveGossipAndEnd(ctx)
	return nil
}

// leaveGossipAndEnd stops the ingress, leaves gossip, and signals the agent to delete its mesh state.
func (m *Manager) leaveGossipAndEnd(ctx context.Context) {
	if err := m.cfg.Ingress.End(context.WithoutCancel(ctx)); err != nil {
		m.cfg.Logger.Warn("leave the mesh", "error", err)
	}
	if err := m.cfg.Mesh.Pool.Leave(ctx); err != nil {
		m.cfg.Logger.Warn("leave gossip", "error", err)
	}
	wakeup.Send(m.left)
}

// EndCopies stops all copies of this host and waits for them: an agent without a mesh
// would not supervise them.
func (m *Manager) EndCopies(ctx context.Context) error {
	none := m.cfg.Assignments.Current()
	// Assign nothing to this host, which stops all copies. Use the maximum index so that this update cannot be taken for a
	// stale one.
	none.Assignments, none.OneOffs, none.Proofs, none.Loads, none.Leases, none.Index = nil, nil, nil, nil, nil, math.MaxUint64
	m.cfg.Copies.Set(none)
	for {
		left, known := m.cfg.Copies.ReportsWithIndex()
		if known != 0 && len(left) == 0 {
			return nil
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("leave: %d copies on host %s have not ended after %s (ganglion status --local)", len(left), m.cfg.Mesh.Self.Name, leaveTimeout)
		}
	}
}

func (m *Manager) isLastHost(ctx context.Context) (bool, error) {
	var hosts []api.Host
	err := m.cfg.Mesh.Links.Client(m.cfg.Mesh.Self.Addr()).Get(ctx, "/v1/hosts", nil, &hosts)
	if err == nil && len(hosts) == 0 {
		err = api.Errorf(api.CodeRejected, "leave: mesh %s is still being founded; try again in a moment", m.cfg.Mesh.Self.MeshName())
	}
	if m.cfg.Mesh.Self.Worker() { // a worker's host list contains only itself
		return false, err
	}
	if len(hosts) > 1 && !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name != m.cfg.Mesh.Self.Name && !h.Worker }) {
		err = api.Errorf(api.CodeRejected, "leave: all other hosts are workers, which cannot lead; remove them, or add a host with ganglion token create")
	}
	return len(hosts) == 1, err
}

// drainAndRetire drains this host, then asks the leader to retire it.
func (m *Manager) drainAndRetire(ctx context.Context) error {
	me := m.cfg.Mesh.Links.Client(m.cfg.Mesh.Self.Addr())
	base := "/v1/hosts/" + m.cfg.Mesh.Self.Name
	if err := me.Post(ctx, base+"/drain", nil, api.DrainRequest{Stop: true}, nil); err != nil { // copies that cannot move are stopped
		return err
	}

	for m.isDrainPending() {
		if !sleep.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("leave: host %s is not empty after %s: some copies have no other host (ganglion status); it is still draining",
				m.cfg.Mesh.Self.Name, leaveTimeout)
		}
	}

	// Ask the leader to remove this host from the mesh. It refuses until that is safe, so keep asking for as long as a
	// leader answers.
	answered := time.Now()
	for {
		err := m.requestRetirement(ctx)
		switch {
		case err == nil:
			return nil
		case api.CodeOf(err) == api.CodeRejected:
			answered = time.Now() // a leader has answered, but retiring this host is not safe yet
		case api.CodeOf(err) != api.CodeNoLeader:
			return err
		case time.Since(answered) > mesh.LeaderTimeout:
			return m.cfg.NoLeader()
		}
		if !sleep.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// requestRetirement asks the leader to take this host off the roster. It asks directly, because a forwarded request would not
// carry this host's certificate. Asking twice is harmless.
func (m *Manager) requestRetirement(ctx context.Context) error {
	addrs := m.cfg.Mesh.Router.LeaderAddrs()
	if m.cfg.Leading() {
		addrs = []string{m.cfg.Mesh.Self.Addr()}
	}
	for _, addr := range addrs {
		actx, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := m.cfg.Mesh.Links.Client(addr).Post(actx, "/v1/hosts/"+m.cfg.Mesh.Self.Name+"/retire", nil, nil, nil)
		cancel()
		switch code := api.CodeOf(err); {
		case err == nil, code == api.CodeRejected, code == api.CodeRemoved, code == api.CodeDenied:
			return err
		}
		m.cfg.Mesh.Router.Hint.MarkNotLeader(addr)
	}
	return api.Errorf(api.CodeNoLeader, "retire host %s: no leader answers", m.cfg.Mesh.Self.Name)
}

// isDrainPending reports whether the drain has not begun yet, or copies are still placed or running here.
func (m *Manager) isDrainPending() bool {
	assigned := m.cfg.Assignments.Current()
	return assigned.Drain == topology.DrainNone || len(assigned.Assignments) > 0 || len(m.cfg.Copies.Reports()) > 0
}

// AwaitLeft returns ErrLeft or ErrRemoved once this host has left its mesh.
func (m *Manager) AwaitLeft(ctx context.Context) error {
	select {
	case <-m.left:
		if gone := m.cfg.Assignments.Current().Gone; gone != nil && !gone.Left {
			return ErrRemoved
		}
		return ErrLeft
	case <-ctx.Done():
		return nil
	}
}
