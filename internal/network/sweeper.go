package network

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// deadHostTimeout is how long a failed host's kernel may take to answer a connection attempt. Without an answer, the
// connections to that host's copies are ended.
const deadHostTimeout = 400 * time.Millisecond

// Connections may break while the nftables table is missing. Once it is back, their clients are sent packets that make them
// notice, so that they fail instead of hanging. This is repeated, because packets may be lost and the kernel rate-limits its
// replies to them.
const (
	resetAttempts     = 3
	resetAttemptPause = time.Second
)

// flowSweeper ends the conntrack flows to copies that are no longer backends, and the connections that broke while the
// nftables table was missing. It runs in its own goroutine, because a sweep reads the whole conntrack table.
type flowSweeper struct {
	pool *gossip.Pool
	log  *slog.Logger

	// spared lists the failed hosts whose kernels still answer. Their open connections are left alone for now.
	spared []gossip.Member
}

func (f *flowSweeper) run(ctx context.Context, d *ServiceDirectory) {
	var nextReset <-chan time.Time
	resetsLeft := 0 // remaining attempts to make broken connections fail
	for last := (&servicesSnapshot{}); ; {
		s, changed := d.watch()
		if s.mode == api.ServicesKernel && len(s.view.Services) > 0 && s.err == nil {
			if s.replaced != last.replaced {
				resetsLeft, nextReset = resetAttempts, nil
			}
			if resetsLeft > 0 && nextReset == nil {
				resetsLeft, nextReset = resetsLeft-1, time.After(resetAttemptPause)
				if err := kernel.ResetBrokenConnections(s.view.Range); err != nil && resetsLeft == 0 {
					f.log.Warn("connections that broke while the nftables table was missing may hang", "error", err)
				}
			}
			if mayLeaveStaleFlows(last, s) {
				f.sweep(ctx, s.view)
			}
			f.endFlowsToDeadHosts(ctx, s.view)
			last = s
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-nextReset:
			nextReset = nil
		}
	}
}

// mayLeaveStaleFlows reports whether a change of the services may have left stale conntrack entries. Stopping a copy on a live host
// closes its TCP connections anyway. But a copy that only loses a role, such as primary, keeps them open.
func mayLeaveStaleFlows(before, after *servicesSnapshot) bool {
	if before.replaced != after.replaced || before.observer.Down == nil {
		return true // flows that began while the nftables table was missing have no NAT
	}

	for host := range after.hosts {
		if after.observer.Down(host) && !before.observer.Down(host) {
			return true
		}
	}
	// If a host became unreachable, pending connection attempts must be redirected to other backends.
	for p, state := range after.observer.Paths {
		if state == reach.PathSilent && before.observer.Paths[p] != state {
			return true
		}
	}

	for _, old := range before.view.Services {
		service, _ := after.view.Service(old.App)
		if service.Equal(old) {
			continue
		}
		if slices.ContainsFunc(old.Others, func(b names.Backend) bool { return !slices.Contains(service.Others, b) }) {
			return true // a removed backend may still have UDP flows on undeclared ports
		}
		if slices.ContainsFunc(service.Ports, func(p names.Port) bool { return p.Selected }) {
			return true
		}
		for _, p := range old.Ports {
			port, _ := service.Port(p.Name)
			for _, b := range p.Backends {
				if (p.Port().UDP() || p.Unreachable || after.observer.Down(b.Host)) && !slices.Contains(port.Backends, b) {
					return true
				}
			}
		}
	}

	// A UDP flow that began before its port was published gets no NAT until its conntrack entry is deleted.
	return slices.ContainsFunc(after.view.Services, func(s names.Service) bool {
		return slices.ContainsFunc(s.Ports, func(p names.Port) bool {
			if !p.Publish.IsValid() || !p.Port().UDP() {
				return false
			}
			old, _ := before.view.Service(s.App)
			port, _ := old.Port(p.Name)
			return port.ServicePort != p.ServicePort || !slices.Equal(port.Busy, p.Busy)
		})
	})
}

// sweep deletes stale conntrack entries, so that their traffic goes to current backends. It leaves established connections
// to failed hosts alone, and remembers those hosts for endFlowsToDeadHosts.
func (f *flowSweeper) sweep(ctx context.Context, view names.View) {
	left, err := kernel.EndFlows(view, nil)
	if err != nil && ctx.Err() == nil {
		f.log.Warn("connections to copies that are gone may hang", "error", err)
	}
	f.spared = slices.DeleteFunc(slices.Clone(f.pool.Members()), func(m gossip.Member) bool {
		return m.Status == gossip.StatusAlive || !slices.Contains(left, memberAddr(m))
	})
}

// endFlowsToDeadHosts cuts the established connections to hosts that are really down. A host that gossip reports as failed
// may have lost only its agent, while its copies still serve. So each host is dialed first, and counts as down only if it
// does not respond at all.
func (f *flowSweeper) endFlowsToDeadHosts(ctx context.Context, view names.View) {
	if len(f.spared) == 0 {
		return
	}
	now := mesh.ByName(f.pool.Members())
	f.spared = slices.DeleteFunc(f.spared, func(m gossip.Member) bool { return now[m.Name].Status == gossip.StatusAlive })

	var dead []netip.Addr
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, m := range f.spared {
		probes.Go(func() {
			if !respondsToTCPConnect(ctx, m.Tags[mesh.TagMesh]) {
				mu.Lock()
				defer mu.Unlock()
				dead = append(dead, memberAddr(m))
			}
		})
	}

	if probes.Wait(); len(dead) == 0 || ctx.Err() != nil {
		return
	}
	left, err := kernel.EndFlows(view, dead)
	if err != nil {
		f.log.Warn("connections to copies that are gone may hang", "error", err)
	}
	f.spared = slices.DeleteFunc(f.spared, func(m gossip.Member) bool { return !slices.Contains(left, memberAddr(m)) })
}

// respondsToTCPConnect reports whether a connection to addr is accepted or refused.
func respondsToTCPConnect(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: deadHostTimeout}).DialContext(ctx, "tcp", addr)
	if err == nil {
		conn.Close()
	}
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}

func memberAddr(m gossip.Member) netip.Addr {
	addr, _ := netip.ParseAddr(m.Addr)
	return addr.Unmap()
}
