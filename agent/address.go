package agent

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/vip"
)

const (
	// goneFor is how long the advertised address must be missing before it counts as
	// gone: links flap. If its interface has another one that would do, as after a new
	// DHCP lease, replacedFor is enough: the mesh takes a host for lost after 5 s.
	goneFor     = 3 * time.Second
	replacedFor = time.Second
	// pollInterval is how often the interfaces are read without a notification from the kernel.
	pollInterval = time.Minute
	// coalesceDelay batches changes that arrive together.
	coalesceDelay = 100 * time.Millisecond
)

// addressWatch chooses the advertised address from this host's interfaces. It is pure.
type addressWatch struct {
	ip    net.IP
	roams bool      // another address may replace ip
	had   bool      // the host had it since the agent started; behind NAT it never has
	dev   string    // the interface that had it last
	since time.Time // when it went missing; zero: it is present
	gone  bool      // it is missing and has no replacement
}

// observe takes the current interfaces. It returns the new address to advertise, nil if
// unchanged, and the longest time until the next call.
func (w *addressWatch) observe(found []iface, now time.Time) (next net.IP, again time.Duration) {
	has, rank := false, rankNone
	for _, i := range found {
		if slices.ContainsFunc(i.addrs, w.ip.Equal) {
			has, rank, w.dev = true, max(rank, i.rank(w.ip)), i.name
		}
	}
	best, most := likeliest(found)
	if has && (!w.roams || rank > rankBridge || most <= rankBridge) || !has && !w.had {
		w.had, w.since, w.gone = w.had || has, time.Time{}, false
		return nil, pollInterval
	}
	if w.since.IsZero() {
		w.since = now
	}
	missing := goneFor
	if !has && w.roams && w.replaced(found, best) {
		missing = replacedFor
	}
	if left := missing - now.Sub(w.since); left > 0 {
		return nil, left
	}
	if !w.roams || best == nil {
		w.gone = true
		return nil, pollInterval
	}
	w.ip, w.had, w.since, w.gone = best, true, time.Time{}, false
	return best, pollInterval
}

// replaced reports whether the interface that had the address has ip.
func (w *addressWatch) replaced(found []iface, ip net.IP) bool {
	return slices.ContainsFunc(found, func(i iface) bool { return i.name == w.dev && slices.ContainsFunc(i.addrs, ip.Equal) })
}

// addressFollower follows the host to a new IP address.
type addressFollower struct {
	self     *mesh.Self
	cfg      *Config
	notes    *mesh.Notes
	reflexes *reflexer.Runtime
	log      *slog.Logger

	moveTo func(ip string)

	network netip.Prefix // of the mesh, see fileNetwork; belongs to run
	settles chan *settlement
}

// settlement asks an addressFollower to advertise addr, and to keep to its network.
type settlement struct {
	addr    netip.Addr
	network netip.Prefix
	done    chan struct{}
}

// settle returns when addr is advertised, or ctx has ended.
func (f *addressFollower) settle(ctx context.Context, addr netip.Addr, network netip.Prefix) error {
	s := &settlement{addr: addr, network: network, done: make(chan struct{})}
	select {
	case f.settles <- s:
		<-s.done
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// run advertises another address when the current one leaves this host's interfaces, until ctx ends.
func (f *addressFollower) run(ctx context.Context) error {
	if f.cfg.Seams.Network != nil {
		return waitDone(ctx) // its addresses are on no interface
	}
	news := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		if err := (vip.Kernel{}).Watch(ctx, func() { notify.Send(news); f.reflexes.Addresses().Recheck() }); err != nil {
			f.log.Warn("cannot watch addresses; polling every minute instead", "error", err)
		}
	})
	w := addressWatch{ip: net.ParseIP(f.self.IP()), roams: f.cfg.roams, had: f.cfg.roams}
	for {
		again := pollInterval
		if found, err := interfaces(); err != nil {
			f.log.Warn("list the addresses of this host", "error", err)
		} else {
			var next net.IP
			next, again = w.observe(within(f.withoutClaimed(found), f.network), time.Now())
			if next != nil {
				f.moveTo(next.String())
			}
		}
		f.noteAddress(&w)
		timer := time.NewTimer(again)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case s := <-f.settles:
			f.network, w.ip = s.network, s.addr.AsSlice()
			f.moveTo(s.addr.String())
			close(s.done)
		case <-news:
			pause.For(ctx, coalesceDelay)
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// noteAddress sets or clears the host note about a lost address.
func (f *addressFollower) noteAddress(w *addressWatch) {
	switch {
	case !w.gone:
		f.notes.Set(health.HostNetwork, "address", "")
	case w.roams:
		f.notes.Set(health.HostNetwork, "address", "its address "+w.ip.String()+" is gone and it has no other; connect it to a network")
	default:
		f.notes.Set(health.HostNetwork, "address", "advertise or bind is "+w.ip.String()+", which this host no longer has; set advertise to another address or remove it, then restart the agent")
	}
}

// withoutClaimed leaves out the addresses that reflexes have taken over: they belong to
// whichever host has their lease.
func (f *addressFollower) withoutClaimed(found []iface) []iface {
	for i := range found {
		found[i].addrs = slices.DeleteFunc(found[i].addrs, func(ip net.IP) bool {
			a, ok := netip.AddrFromSlice(ip)
			return ok && f.reflexes.Addresses().Has(a.Unmap())
		})
	}
	return found
}

// currentIP finds the address to advertise anew: it may have changed since the agent was configured.
func (c *Config) currentIP(network netip.Prefix) string {
	if c.roams {
		if ip, err := advertised(c.Bind, network); err == nil {
			return ip
		}
	}
	return c.Advertise
}
