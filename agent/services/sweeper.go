package services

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
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/agent/services/kernel"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// deadAfter is how long the kernel of a failed host has to answer before the connections to its
// copies are ended.
const deadAfter = 400 * time.Millisecond

// After the table was replaced, clients are prompted so often, with a pause between: a prompt may
// be lost, and a socket answers only one in 500 ms.
const (
	prompts     = 3
	promptPause = time.Second
)

// sweeper ends the flows to copies that have left the view, and the connections that broke while the
// table was missing. It has a goroutine of its own, because a sweep reads the whole conntrack
// table.
type sweeper struct {
	pool *gossip.Pool
	log  *slog.Logger

	// spared lists the failed hosts whose kernels answer, and to which connections are open.
	spared []gossip.Member
}

func (w *sweeper) run(ctx context.Context, d *Directory) {
	var again <-chan time.Time
	owed := 0 // prompts
	for last := (&snapshot{}); ; {
		s, changed := d.watch()
		if s.mode == api.ServicesKernel && len(s.view.Services) > 0 && s.err == nil {
			if s.replaced != last.replaced {
				owed, again = prompts, nil
			}
			if owed > 0 && again == nil {
				owed, again = owed-1, time.After(promptPause)
				if err := kernel.Prompt(s.view.Range); err != nil && owed == 0 {
					w.log.Warn("connections that broke while the nftables table was missing may hang", "error", err)
				}
			}
			if needsSweep(last, s) {
				w.sweep(ctx, s.view)
			}
			w.endDead(ctx, s.view)
			last = s
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
			again = nil
		}
	}
}

// needsSweep reports whether flows may hang after a step. TCP connections to a copy that leaves
// a live host end by themselves, but a copy that loses its role runs on.
func needsSweep(before, now *snapshot) bool {
	if before.replaced != now.replaced || before.observer.Down == nil {
		return true // flows that began without the table are untranslated
	}
	for host := range now.hosts {
		if now.observer.Down(host) && !before.observer.Down(host) {
			return true
		}
	}
	for p, state := range now.observer.Paths { // a connect that waits for such a copy gets another
		if state == reach.PathSilent && before.observer.Paths[p] != state {
			return true
		}
	}
	for _, old := range before.view.Services {
		service, _ := now.view.Service(old.App)
		if service.Equal(old) {
			continue
		}
		if slices.ContainsFunc(old.Others, func(b names.Backend) bool { return !slices.Contains(service.Others, b) }) {
			return true // any port may have UDP flows
		}
		if slices.ContainsFunc(service.Ports, func(p names.Port) bool { return p.Selected }) {
			return true
		}
		for _, p := range old.Ports {
			port, _ := service.Port(p.Name)
			for _, b := range p.Backends {
				if (p.Port().UDP() || p.Unreachable || now.observer.Down(b.Host)) && !slices.Contains(port.Backends, b) {
					return true
				}
			}
		}
	}
	return slices.ContainsFunc(now.view.Services, func(s names.Service) bool {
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

// sweep moves the flows that can move, and notes the failed hosts with open connections.
func (w *sweeper) sweep(ctx context.Context, view names.View) {
	left, err := kernel.EndFlows(view, nil)
	if err != nil && ctx.Err() == nil {
		w.log.Warn("connections to copies that are gone may hang", "error", err)
	}
	w.spared = slices.DeleteFunc(slices.Clone(w.pool.Members()), func(m gossip.Member) bool {
		return m.Status == gossip.StatusAlive || !slices.Contains(left, memberAddr(m))
	})
}

// endDead ends the open connections to the spared hosts whose kernels have stopped answering.
// Copies outlive their agent, so gossip alone does not prove a connection dead.
func (w *sweeper) endDead(ctx context.Context, view names.View) {
	if len(w.spared) == 0 {
		return
	}
	now := mesh.ByName(w.pool.Members())
	w.spared = slices.DeleteFunc(w.spared, func(m gossip.Member) bool { return now[m.Name].Status == gossip.StatusAlive })
	var dead []netip.Addr
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, m := range w.spared {
		probes.Go(func() {
			if !kernelAnswers(ctx, m.Tags[mesh.TagMesh]) {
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
		w.log.Warn("connections to copies that are gone may hang", "error", err)
	}
	w.spared = slices.DeleteFunc(w.spared, func(m gossip.Member) bool { return !slices.Contains(left, memberAddr(m)) })
}

// kernelAnswers reports whether a connection to addr is accepted or refused.
func kernelAnswers(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: deadAfter}).DialContext(ctx, "tcp", addr)
	if err == nil {
		conn.Close()
	}
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}

func memberAddr(m gossip.Member) netip.Addr {
	addr, _ := netip.ParseAddr(m.Addr)
	return addr.Unmap()
}
