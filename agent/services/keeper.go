// Package services gives the programs of one host the service addresses and names of all apps.
// It follows the leader's names table, corrects it by what this host observes, and writes the
// result into the kernel, or into a forwarder. It needs no leader. DESIGN.md has the reasons.
package services

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/agent/services/firewall"
	"github.com/ganglion-mesh/ganglion/agent/services/kernel"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/notify"
)

const (
	// mendEvery is how often routes and names are checked. It covers systemd-resolved and failed
	// watches; other changes are noticed at once.
	mendEvery = 10 * time.Second
	// failureRetry is the pause after the kernel or the forwarder has refused a change.
	failureRetry = time.Second
)

// The values of the setting services, besides the modes of package api.
const (
	ModeAuto = "auto"
	// ModeSimulated is for hosts without a kernel. They keep the table and touch nothing.
	ModeSimulated = "simulated"
)

// Host describes the parts of the host that a Keeper changes.
type Host struct {
	Dir       string // the agent's data directory
	Mode      string // ModeAuto, ModeSimulated, or a mode of package api
	Loopback  bool   // the agent is bound to loopback, as when one machine runs several
	DNS       bool   // whether service addresses get names
	HostsFile string
	Firewall  firewall.Host
	Forwarder []string // see forward.Client.Command
}

// Config configures a Keeper. Every field is required.
type Config struct {
	Host        Host
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Copies      *copies.Manager
	Replica     *Replica
	Fetch       Fetch
	Directory   *Directory
	Dialer      mesh.Dialer // for probes of other hosts
	Notes       *mesh.Notes
	SparePort   int             // a port in the range of copies, at which usually nothing listens
	ReportNow   chan<- struct{} // cap 1: a report would say something new
	Logger      *slog.Logger

	// SetNeighbours gets the names for the hosts files of copies, by app. It must not block.
	SetNeighbours func(func(app string, client bool) map[string]netip.Addr)
}

// Keeper keeps the service addresses of this host. Its exported methods are safe for concurrent
// use.
type Keeper struct {
	cfg      Config
	wake     chan struct{} // cap 1
	own      *ownCopies
	provider *provider
	link     *meshLink
	naming   *naming
	tries    *tries
	paths    *pathWatch
}

// New takes the nftables table of this network namespace, if it may. It changes nothing, and
// starts no goroutine. The caller must call Run or Close.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, wake: make(chan struct{}, 1)}
	k.own = &ownCopies{self: cfg.Mesh.Self, replica: cfg.Replica, inspect: cfg.Host.Mode != ModeSimulated, changed: k.wake}
	k.provider = newProvider(cfg.Host, k.Wake, cfg.Logger)
	k.link = newMeshLink(cfg)
	k.naming = newNaming(cfg.Host, topology.ServiceZone(cfg.Mesh.Self.MeshName()), cfg.Notes)
	k.tries = &tries{
		mesh: cfg.Mesh, own: k.own, directory: cfg.Directory, notes: cfg.Notes, sparePort: cfg.SparePort,
		rules: make(chan struct{}, 1), outcomes: map[int]api.PortReach{},
	}
	k.paths = &pathWatch{
		pool: cfg.Mesh.Pool, dialer: cfg.Dialer, directory: cfg.Directory, inKernel: k.provider.balancer != nil, log: cfg.Logger,
		changed: func() { k.Wake(); notify.Send(cfg.ReportNow) }, wake: make(chan struct{}, 1),
	}
	cfg.Directory.publish(&snapshot{provided: k.provider.idle()})
	return k
}

// Close releases the table and the forwarder, and leaves both in place.
func (k *Keeper) Close() error {
	k.provider.close()
	return nil
}

// Wake makes the Keeper take a step, as after new assignments. It never blocks.
func (k *Keeper) Wake() { notify.Send(k.wake) }

// Run keeps the addresses until ctx ends. They stay as they are afterwards.
func (k *Keeper) Run(ctx context.Context) error {
	var parts sync.WaitGroup
	defer k.provider.close()
	defer parts.Wait()
	walls := newFirewalls(k.cfg.Host.Firewall, k.cfg.Notes, k.cfg.Logger)
	probe := &linkProbe{tries: k.tries, rules: make(chan struct{}, 1)}
	parts.Go(func() { k.cfg.Replica.follow(ctx, k.cfg.Fetch, k.cfg.Mesh) })
	parts.Go(func() { k.paths.run(ctx) })
	if k.cfg.Host.Mode != ModeSimulated {
		parts.Go(func() { k.naming.run(ctx, k.cfg.Directory) })
		parts.Go(func() { k.tries.run(ctx) })
		parts.Go(func() { walls.run(ctx, k.cfg.Directory) })
	}
	if b := k.provider.balancer; b != nil {
		parts.Go(func() { k.serveCopies(ctx) })
		parts.Go(func() { probe.run(ctx) })
		parts.Go(func() { (&sweeper{pool: k.cfg.Mesh.Pool, log: k.cfg.Logger}).run(ctx, k.cfg.Directory) })
		parts.Go(func() {
			if err := b.Watch(ctx, func() { k.Wake(); notify.Send(k.tries.rules); notify.Send(walls.rules); notify.Send(probe.rules) }); err != nil {
				k.cfg.Logger.Warn("a flush of the nftables ruleset will not be noticed until the agent restarts", "error", err)
			}
		})
		parts.Go(func() {
			if err := kernel.WatchAddrs(ctx, k.Wake); err != nil {
				k.cfg.Logger.Warn("service addresses follow a change of this host's address late", "error", err)
			}
		})
	}
	for {
		gossiped, moved, ran := k.cfg.Mesh.Pool.Changed(), k.cfg.Mesh.Self.Moved(), k.cfg.Copies.Changed()
		var again <-chan time.Time
		switch s := k.step(); {
		case s.err != nil:
			again = time.After(failureRetry)
		case len(s.table.Apps) > 0:
			again = time.After(mendEvery)
		default:
			gossiped, ran = nil, nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.cfg.Replica.changed:
		case <-k.wake:
		case <-gossiped:
		case <-moved:
		case <-ran:
		case <-again:
		}
	}
}

// step computes the view, provides it, and publishes it.
func (k *Keeper) step() *snapshot {
	before, _ := k.cfg.Directory.watch()
	s := &snapshot{}
	s.table, s.current = k.cfg.Replica.read()
	if !s.current && len(s.table.Apps) == 0 {
		return before // the stored table may be lost, while the kernel's still works
	}
	running, index := k.cfg.Copies.Survey()
	self := ownAddr(k.cfg.Mesh.Self)
	s.observer = names.Observer{Name: k.cfg.Mesh.Self.Name, Reported: names.NewReported(k.provider.localAddr(self), k.own.ready(running, index))}
	s.observer.Version = versionsOf(running)
	s.hosts, s.observer.Down = observeHosts(k.cfg.Mesh.Pool)
	s.observer.Paths = k.paths.states()
	if !k.cfg.Assignments.Current().SelfCordonOff {
		s.observer.Cordons = mesh.Cordons(k.cfg.Mesh.Pool.Members())
	}
	s.ports = sync.OnceValue(func() map[netip.AddrPort]reach.Path { return s.table.PathsTo(s.observer) })
	s.table.Network = k.link.provide(s, k.provider.idle().mode == api.ServicesKernel)
	s.view = s.table.View(s.observer)
	s.unreached = s.view.Unreached()
	k.nameNeighbours(before, s)
	s.provided = k.provider.provide(s, k.cfg.Assignments.Current(), running)
	k.cfg.Directory.publish(s)
	k.cfg.Notes.Set(health.HostNetwork, "services", s.note())
	k.cfg.Notes.Replace("published", s.unpublished...)
	if s.mode != before.mode || s.why != before.why || !slices.Equal(s.unreached, before.unreached) {
		notify.Send(k.cfg.ReportNow)
	}
	return s
}

func (s *snapshot) note() string {
	switch {
	case s.err != nil:
		return "service addresses are out of date: " + s.err.Error()
	case s.unrouted != nil:
		return "this host does not route for copies with their own network: " + s.unrouted.Error()
	case s.overlap != nil:
		return lateOverlap + s.overlap.Error()
	case s.view.Foreign != "":
		return "service addresses here leave out the copies on host " + s.view.Foreign + ", which advertises an address of the other IP family; set advertise so that all hosts use one"
	}
	return ""
}

func ownAddr(self *mesh.Self) netip.Addr {
	addr, _ := netip.ParseAddr(self.IP()) // the configuration has checked it
	return addr.Unmap()
}

// observeHosts returns the addresses of the hosts, and whether gossip holds one for down. Once
// this host has joined, a host that gossip does not know is down.
func observeHosts(pool *gossip.Pool) (map[string]netip.Addr, func(host string) bool) {
	joined, _ := pool.JoinState()
	members := pool.Members()
	addrs, alive := make(map[string]netip.Addr, len(members)), make(map[string]bool, len(members))
	for _, m := range members {
		if addr := memberAddr(m); addr.IsValid() {
			addrs[m.Name] = addr
		}
		alive[m.Name] = m.Status == gossip.StatusAlive
	}
	return addrs, func(host string) bool {
		up, known := alive[host]
		return !up && (known || joined)
	}
}

// Report returns this host's part of its report, given the result of copies.Manager.Survey.
func (k *Keeper) Report(running []copies.CopyReport, index uint64) *api.ServicesReport {
	s, _ := k.cfg.Directory.watch()
	return &api.ServicesReport{
		Mode: s.mode, Why: s.why, Ready: k.own.ready(running, index), Link: k.link.report(s.mode),
		Paths: k.paths.reports(), Unreached: s.unreached,
	}
}

// Describe returns the service addresses as this host has them.
func (k *Keeper) Describe() api.Services {
	s, _ := k.cfg.Directory.watch()
	out := api.Services{Host: k.cfg.Mesh.Self.Name, Mode: s.mode, Why: s.why, Zone: k.naming.zone, Names: k.naming.list(), Current: s.current, View: s.view}
	if out.Services == nil {
		out.Services = []names.Service{}
	}
	return out
}

// TryCopies has another host connect to the ready copies of an app on this host. It returns the
// outcomes by copy and port.
func (k *Keeper) TryCopies(ctx context.Context, app string) map[string]map[string]api.PortReach {
	return k.tries.tryApp(ctx, app)
}
