package network

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

const (
	// unansweredPollInterval is how often the kernel is asked for unanswered connections. It must be shorter than
	// kernel.UnansweredFor.
	unansweredPollInterval = 2 * time.Second

	// Timing of a connectivity probe. It waits up to 16 intervals for an answer, and dials anew in each of the first 8. So
	// many attempts make it very unlikely that packet loss alone fails a probe, even at 50 %.
	probeWaitInterval = 125 * time.Millisecond
	probeWaitCount    = 16
	probeDials        = 8

	// maxSuspects is how many backends of one service are probed at a time.
	maxSuspects = 16

	// deadHostProbePeriod is how long the paths to a host are still probed after gossip has called it failed.
	deadHostProbePeriod = time.Minute
)

// connectivityMonitor finds the network paths on which this host cannot connect to copies of other hosts. It is safe for concurrent
// use.
type connectivityMonitor struct {
	pool         *gossip.Pool
	dialer       mesh.Dialer
	directory    *ServiceDirectory
	usesNftables bool   // nftables is in use, and records connection attempts that get no reply
	changed      func() // called when the reported state of a path has changed
	log          *slog.Logger
	wake         chan struct{} // cap 1: wakes the probing loop

	mu      sync.Mutex
	paths   reach.PathMonitor
	current []reach.PathReport
}

// run sends the probes that are due until ctx ends. It sleeps while there is no service to monitor and no suspect path.
func (c *connectivityMonitor) run(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	var unanswered kernel.UnansweredSYNReader
	defer unanswered.Close()

	for {
		s, published := c.directory.watch()
		reads := c.usesNftables && s.mode == api.ServicesKernel && len(s.view.Services) > 0 && len(s.hosts) > 1
		if reads {
			list, err := unanswered.Read(s.view.Range)
			if err != nil {
				c.log.Debug("find copies that do not answer", "error", err)
			}
			c.markPathsForProbing(s, list)
		}

		due, watching := c.refreshPathStates(s)
		for _, p := range due {
			probes.Go(func() { c.probe(ctx, s, p) })
		}

		var tick <-chan time.Time
		if reads || watching {
			tick, published = time.After(sleep.UntilNextTick(unansweredPollInterval)), nil
		}
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-tick:
		case <-published:
		}
	}
}

// markPathsForProbing takes the addresses at which connection attempts got no reply. For each one that belongs to a remote copy,
// it marks the network path for probing.
func (c *connectivityMonitor) markPathsForProbing(s *servicesSnapshot, unanswered []netip.AddrPort) {
	if len(unanswered) == 0 {
		return
	}
	ports := s.ports()

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, destination := range unanswered {
		for _, addr := range copiesBehind(s.view, destination) {
			if p, declared := ports[addr]; declared {
				c.paths.ScheduleProbe(p.WithoutPort())
				c.paths.ScheduleProbe(p)
			} else if host, ok := s.view.Network.HostOf(addr.Addr()); ok && host != s.observer.Name && addr.Port() != kernel.ProbePort {
				c.paths.ScheduleProbe(reach.Path{Host: host, Link: true})
			}
		}
	}
}

// copiesBehind returns the addresses at which a connection to a destination may have got no answer. Behind a service address
// or a published port, any backend may be the silent one. Of a large app it returns a sample.
func copiesBehind(view names.View, destination netip.AddrPort) []netip.AddrPort {
	backends := view.BackendsAt(destination)
	list := []netip.AddrPort{destination}
	for _, i := range rand.Perm(len(backends))[:min(len(backends), maxSuspects)] {
		list = append(list, backends[i].Addr)
	}
	return list
}

// refreshPathStates returns the paths to probe now, and whether any path needs a later step.
func (c *connectivityMonitor) refreshPathStates(s *servicesSnapshot) (toProbe []reach.Path, anyMonitored bool) {
	c.mu.Lock()
	now := time.Now()
	c.paths.PrunePaths(now, func(p reach.Path, asked bool) bool {
		m, _ := gossip.Find(c.pool.Members(), p.Host)
		dead := m.Status != gossip.StatusAlive && now.Sub(m.Since) >= deadHostProbePeriod
		return dead && !asked || !probeAddr(s, m, p).IsValid()
	})
	toProbe, anyMonitored = c.paths.Due(now), c.paths.Len() > 0

	next := c.paths.Reports(now)
	changed := !slices.Equal(next, c.current)
	c.current = next
	c.mu.Unlock()

	if changed {
		c.changed()
	}
	return toProbe, anyMonitored
}

// probeAddr returns the address to connect to in order to probe path p to host m, or an invalid address if there is none.
func probeAddr(s *servicesSnapshot, m gossip.Member, p reach.Path) (addr netip.AddrPort) {
	switch {
	case p.Host == s.observer.Name:
	case p.Port.IsValid(): // s.ports is not nil here, because markPathsForProbing used it to add this path
		addr = s.ports()[p.Port].Port
	case !p.Link:
		addr, _ = netip.ParseAddrPort(m.Tags[mesh.TagMesh])
	case s.view.Network != nil:
		// A host below the floor may not answer probes on the overlay network. It would be cordoned, and lose its copies.
		if peer, ok := s.view.Network.Peer(p.Host); ok && s.view.Network.Linked(peer) && mesh.LevelOf(m) >= state.MinLevel {
			addr = netip.AddrPortFrom(peer.Gateway(), kernel.ProbePort)
		}
	}
	return addr
}

func (c *connectivityMonitor) probe(ctx context.Context, s *servicesSnapshot, p reach.Path) {
	m, _ := gossip.Find(c.pool.Members(), p.Host)
	addrs := []netip.AddrPort{probeAddr(s, m, p)}
	// When probing a whole host, also try one of its copies' ports. A firewall may block only the agent's port.
	if p == (reach.Path{Host: p.Host}) && s.ports != nil {
		for addr, to := range s.ports() {
			if to.WithoutPort() == p {
				addrs = append(addrs, addr)
				break
			}
		}
	}
	answered := anyAddrAnswers(ctx, c.dialer, addrs)
	largeLost := answered && p == (reach.Path{Host: p.Host}) && losesLargePackets(ctx, c.dialer, addrs[0])
	if ctx.Err() != nil {
		return
	}

	c.mu.Lock()
	c.paths.RecordProbeResult(p, answered, time.Now())
	c.paths.RecordLargePackets(p, largeLost)
	c.mu.Unlock()
	wakeup.Send(c.wake)
}

// anyAddrAnswers dials the addresses in turn, and reports whether one accepts or refuses a connection.
func anyAddrAnswers(ctx context.Context, dialer mesh.Dialer, addrs []netip.AddrPort) bool {
	return anyAttemptSucceeds(ctx, func(ctx context.Context, n int) bool {
		conn, err := dialer.Dial(ctx, addrs[n%len(addrs)].String())
		if err == nil {
			conn.Close()
		}
		return err == nil || errors.Is(err, syscall.ECONNREFUSED)
	})
}

// losesLargePackets reports whether a mesh port answers small packets and no large one. It sends both sizes in turn, so that
// a busy agent or a lossy link fails both.
func losesLargePackets(ctx context.Context, dialer mesh.Dialer, meshPort netip.AddrPort) bool {
	var smallEchoes atomic.Int32
	settled := anyAttemptSucceeds(ctx, func(ctx context.Context, n int) bool {
		conn, err := dialer.Dial(ctx, meshPort.String())
		if err != nil {
			return errors.Is(err, syscall.ECONNREFUSED) // no agent is there to ask
		}
		large := n%2 == 0
		if err = trust.Echo(ctx, conn, large); !large && err == nil {
			smallEchoes.Add(1)
		}
		return large && err == nil || errors.Is(err, trust.ErrNoEcho)
	})
	return !settled && smallEchoes.Load() == probeDials/2
}

// anyAttemptSucceeds starts the numbered attempts of a probe one after the other, and reports whether one succeeds. It times
// out after a number of short sleeps, not at a deadline, so that CPU starvation does not fail the probe.
func anyAttemptSucceeds(ctx context.Context, attempt func(ctx context.Context, n int) bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	defer cancel()

	succeeded := make(chan struct{}, 1)
	for step := range probeWaitCount {
		if step < probeDials {
			attempts.Go(func() {
				if attempt(ctx, step) {
					wakeup.Send(succeeded)
				}
			})
		}
		select {
		case <-succeeded:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(probeWaitInterval):
		}
	}
	return len(succeeded) > 0
}

// reports returns the last state of the paths. The caller must not change it.
func (c *connectivityMonitor) reports() []reach.PathReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current
}

// states returns the state of each monitored path, for names.LocalHostState.Paths.
func (c *connectivityMonitor) states() map[reach.Path]reach.PathState {
	states := map[reach.Path]reach.PathState{}
	for _, r := range c.reports() {
		states[r.Path] = r.State
	}
	return states
}

// ScheduleHostProbe schedules a probe of the path to a host, after a failure to connect there. It never blocks.
func (m *Manager) ScheduleHostProbe(host string) {
	m.paths.mu.Lock()
	defer m.paths.mu.Unlock()
	m.paths.paths.ScheduleProbe(reach.Path{Host: host})
	wakeup.Send(m.paths.wake)
}

// Probe schedules connectivity tests from this host to other hosts, at the leader's request. It never blocks.
func (m *Manager) Probe(paths []reach.Path) {
	m.paths.mu.Lock()
	defer m.paths.mu.Unlock()
	for _, p := range paths {
		m.paths.paths.ScheduleProbeForLeader(p.WithoutPort(), time.Now())
		wakeup.Send(m.paths.wake)
	}
}
