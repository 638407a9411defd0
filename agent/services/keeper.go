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
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

const (
	// repairInterval is how often routes and names are checked and repaired. The periodic check is for systemd-resolved and
	// for failed watches; other changes are noticed at once.
	repairInterval = 10 * time.Second
	// failureRetry is the pause after the kernel or the forwarder has refused a change.
	failureRetry = time.Second
)

// Values of the agent setting "services", in addition to the modes in package api.
const (
	ModeAuto = "auto"
	// ModeSimulated is for simulated hosts. They track service addresses in memory, but change nothing on the machine.
	ModeSimulated = "simulated"
)

// Host holds the host-specific settings for service addresses, DNS and the firewall.
type Host struct {
	Dir       string // the agent's data directory
	Mode      string // ModeAuto, ModeSimulated, or a mode of package api
	Loopback  bool   // the agent is bound to loopback, as when several agents share a machine
	DNS       bool   // whether service addresses get names
	HostsFile string
	Firewall  firewall.Host
	Forwarder []string // command line that starts the userspace forwarder; see forward.Client.Command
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
	SparePort   int             // a usually unused port in the copies' port range, probed to detect firewall changes
	ReportNow   chan<- struct{} // cap 1: signalled when the host's report to the leader has changed
	Logger      *slog.Logger

	// SetNeighbours receives a function that returns the /etc/hosts entries for the copies of an app. It must not block.
	SetNeighbours func(func(app string, client bool) map[string]netip.Addr)
}

// Keeper maintains the service addresses and names on this host. Its exported methods are safe for concurrent use.
type Keeper struct {
	cfg           Config
	wake          chan struct{} // cap 1: makes Run recompute the service addresses
	own           *localCopyInspector
	provider      *provider
	link          *meshLink
	namePublisher *namePublisher
	portChecker   *portChecker
	paths         *pathMonitor
}

// New returns a Keeper. If the mode and privileges allow nftables, it takes the lock that keeps other agents from using
// ganglion's table. It writes no rules yet and starts no goroutine. The caller must call Run or Close.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, wake: make(chan struct{}, 1)}
	k.own = &localCopyInspector{self: cfg.Mesh.Self, replica: cfg.Replica, inspect: cfg.Host.Mode != ModeSimulated, changed: k.wake}
	k.provider = newProvider(cfg.Host, k.Wake, cfg.Logger)
	k.link = newMeshLink(cfg)
	k.namePublisher = newNamePublisher(cfg.Host, topology.ServiceZone(cfg.Mesh.Self.MeshName()), cfg.Notes)
	k.portChecker = &portChecker{
		mesh: cfg.Mesh, own: k.own, directory: cfg.Directory, notes: cfg.Notes, sparePort: cfg.SparePort,
		rulesChanged: make(chan struct{}, 1), outcomes: map[int]api.PortReach{},
	}
	k.paths = &pathMonitor{
		pool: cfg.Mesh.Pool, dialer: cfg.Dialer, directory: cfg.Directory, inKernel: k.provider.balancer != nil, log: cfg.Logger,
		changed: func() { k.Wake(); wakeup.Send(cfg.ReportNow) }, wake: make(chan struct{}, 1),
	}
	cfg.Directory.publish(&snapshot{provision: k.provider.emptyProvision()})
	return k
}

// Close releases the nftables table and disconnects from the forwarder. Both keep serving traffic.
func (k *Keeper) Close() error {
	k.provider.close()
	return nil
}

// Wake makes the Keeper recompute the service addresses, for example after new assignments. It never blocks.
func (k *Keeper) Wake() { wakeup.Send(k.wake) }

// Run maintains the service addresses until ctx ends. They stay as they are afterwards.
func (k *Keeper) Run(ctx context.Context) error {
	var parts sync.WaitGroup
	defer k.provider.close()
	defer parts.Wait()

	firewallSync := newFirewallSyncer(k.cfg.Host.Firewall, k.cfg.Notes, k.cfg.Logger)
	probe := &linkProbe{checker: k.portChecker, rulesChanged: make(chan struct{}, 1)}
	parts.Go(func() { k.cfg.Replica.followLeader(ctx, k.cfg.Fetch, k.cfg.Mesh) })
	parts.Go(func() { k.paths.run(ctx) })
	if k.cfg.Host.Mode != ModeSimulated {
		parts.Go(func() { k.namePublisher.run(ctx, k.cfg.Directory) })
		parts.Go(func() { k.portChecker.run(ctx) })
		parts.Go(func() { firewallSync.run(ctx, k.cfg.Directory) })
	}

	if b := k.provider.balancer; b != nil {
		parts.Go(func() { k.serveCopyDNS(ctx) })
		parts.Go(func() { probe.run(ctx) })
		parts.Go(func() { (&flowSweeper{pool: k.cfg.Mesh.Pool, log: k.cfg.Logger}).run(ctx, k.cfg.Directory) })
		parts.Go(func() {
			if err := b.Watch(ctx, func() {
				k.Wake()
				wakeup.Send(k.portChecker.rulesChanged)
				wakeup.Send(firewallSync.rulesChanged)
				wakeup.Send(probe.rulesChanged)
			}); err != nil {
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
		membersChanged, addrChanged, copiesChanged := k.cfg.Mesh.Pool.Changed(), k.cfg.Mesh.Self.Moved(), k.cfg.Copies.Changed()
		var recheck <-chan time.Time
		switch s := k.step(); {
		case s.err != nil:
			recheck = time.After(failureRetry)
		case len(s.table.Apps) > 0:
			recheck = time.After(repairInterval)
		default:
			membersChanged, copiesChanged = nil, nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.cfg.Replica.changed:
		case <-k.wake:
		case <-membersChanged:
		case <-addrChanged:
		case <-copiesChanged:
		case <-recheck:
		}
	}
}

// step recomputes the backends of all services as seen from this host. It programs them into the kernel or the userspace
// forwarder, and then publishes the new state to the rest of the agent.
func (k *Keeper) step() *snapshot {
	before, _ := k.cfg.Directory.watch()
	s := &snapshot{}
	s.table, s.current = k.cfg.Replica.read()
	if !s.current && len(s.table.Apps) == 0 {
		// The table may be empty only because its file was lost. Keep the existing kernel rules until the leader answers.
		return before
	}

	// Correct the leader's table by what this host observes itself.
	running, index := k.cfg.Copies.Survey()
	self := ownAddr(k.cfg.Mesh.Self)
	s.observer = names.Observer{Name: k.cfg.Mesh.Self.Name, Reported: names.NewReported(k.provider.localAddr(self), k.own.readyCopies(running, index))}
	s.observer.Version = copyVersionLookup(running)
	s.hosts, s.observer.Down = observeHosts(k.cfg.Mesh.Pool)
	s.observer.Paths = k.paths.states()
	if !k.cfg.Assignments.Current().SelfCordonOff {
		s.observer.Cordons = mesh.Cordons(k.cfg.Mesh.Pool.Members())
	}
	s.ports = sync.OnceValue(func() map[netip.AddrPort]reach.Path { return s.table.PathsTo(s.observer) })

	s.table.Network = k.link.ensureNetwork(s, k.provider.emptyProvision().mode == api.ServicesKernel)
	s.view = s.table.View(s.observer)
	s.unreached = s.view.Unreached()
	k.updateNeighbourNames(before, s)
	s.provision = k.provider.applyServices(s, k.cfg.Assignments.Current(), running)
	k.cfg.Directory.publish(s)

	k.cfg.Notes.Set(health.HostNetwork, "services", s.troubleNote())
	k.cfg.Notes.Replace("published", s.unpublished...)
	if s.mode != before.mode || s.why != before.why || !slices.Equal(s.unreached, before.unreached) {
		wakeup.Send(k.cfg.ReportNow)
	}
	return s
}

func (s *snapshot) troubleNote() string {
	switch {
	case s.err != nil:
		return "service addresses are out of date: " + s.err.Error()
	case s.unrouted != nil:
		return "this host does not route for copies with their own network: " + s.unrouted.Error()
	case s.overlap != nil:
		return lateOverlapNote + s.overlap.Error()
	case s.view.Foreign != "":
		return "service addresses here leave out the copies on host " + s.view.Foreign + ", which advertises an address of the other IP family; set advertise so that all hosts use one"
	}
	return ""
}

func ownAddr(self *mesh.Self) netip.Addr {
	addr, _ := netip.ParseAddr(self.IP()) // the address was validated with the configuration
	return addr.Unmap()
}

// observeHosts returns the hosts' addresses, and a function that reports whether gossip considers a host down. Once this
// host has joined the gossip pool, a host that gossip does not know counts as down.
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

// Report returns the services section of this host's report to the leader. Its arguments are the result of
// copies.Manager.Survey.
func (k *Keeper) Report(running []copies.CopyReport, index uint64) *api.ServicesReport {
	s, _ := k.cfg.Directory.watch()
	return &api.ServicesReport{
		Mode: s.mode, Why: s.why, Ready: k.own.readyCopies(running, index), Link: k.link.report(s.mode),
		Paths: k.paths.reports(), Unreached: s.unreached,
	}
}

// Describe returns this host's current view of the service addresses, for the API.
func (k *Keeper) Describe() api.Services {
	s, _ := k.cfg.Directory.watch()
	out := api.Services{Host: k.cfg.Mesh.Self.Name, Mode: s.mode, Why: s.why, Zone: k.namePublisher.zone, Names: k.namePublisher.publishedLocations(), Current: s.current, View: s.view}
	if out.Services == nil {
		out.Services = []names.Service{}
	}
	return out
}

// TryCopies has another host connect to the ready copies of an app on this host. It returns the
// outcomes by copy and port.
func (k *Keeper) TryCopies(ctx context.Context, app string) map[string]map[string]api.PortReach {
	return k.portChecker.checkApp(ctx, app)
}
