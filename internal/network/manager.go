// Package network gives the programs of one host the service addresses and names of all apps.
// It follows the leader's names table, corrects it by what this host observes, and writes the
// result into the kernel, or into a forwarder. It needs no leader. DESIGN.md has the reasons.
package network

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/firewall"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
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

// HostSettings holds the host-specific settings for service addresses, DNS and the firewall.
type HostSettings struct {
	Dir       string // the agent's data directory
	Mode      string // ModeAuto, ModeSimulated, or a mode of package api
	Loopback  bool   // the agent is bound to loopback, as when several agents share a machine
	DNS       bool   // whether service addresses get names
	HostsFile string
	Firewall  firewall.Host
	Forwarder []string // command line that starts the userspace forwarder; see forward.Client.Command
}

// Config configures a Manager. Every field is required.
type Config struct {
	Host        HostSettings
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Copies      *copies.Manager
	Replica     *NamesTableCache
	Fetch       Fetch
	Directory   *ServiceDirectory
	Dialer      mesh.Dialer // for probes of other hosts
	Notes       *mesh.HostWarnings
	SparePort   int             // a usually unused port in the copies' port range, probed to detect firewall changes
	ReportNow   chan<- struct{} // cap 1: signalled when the host's report to the leader has changed
	Logger      *slog.Logger

	// SetNeighbours receives a function that returns the /etc/hosts entries for the copies of an app. It must not block.
	SetNeighbours func(func(app string, client bool) map[string]netip.Addr)
}

// Manager maintains the service addresses and names on this host. Its exported methods are safe for concurrent use.
type Manager struct {
	cfg           Config
	wake          chan struct{} // cap 1: makes Run recompute the service addresses
	localCopies   *localCopyInspector
	dataPlane     *serviceDataPlane
	link          *overlayLink
	namePublisher *namePublisher
	portChecker   *portChecker
	paths         *connectivityMonitor
	sourcesAt     time.Time // when Run last looked up the sources of this host
}

// New returns a Manager. If the mode and privileges allow nftables, it takes the lock that keeps other agents from using
// ganglion's table. It writes no rules yet and starts no goroutine. The caller must call Run or Close.
func New(cfg Config) *Manager {
	k := &Manager{cfg: cfg, wake: make(chan struct{}, 1)}
	k.localCopies = &localCopyInspector{self: cfg.Mesh.Self, namesTable: cfg.Replica, inspect: cfg.Host.Mode != ModeSimulated, changed: k.wake}
	k.dataPlane = newServiceDataPlane(cfg.Host, k.Wake, cfg.Logger)
	k.link = newOverlayLink(cfg)
	k.namePublisher = newNamePublisher(cfg.Host, state.ServiceZone(cfg.Mesh.Self.MeshName()), cfg.Notes)
	k.portChecker = &portChecker{
		mesh: cfg.Mesh, localCopies: k.localCopies, directory: cfg.Directory, warnings: cfg.Notes, sparePort: cfg.SparePort,
		rulesChanged: make(chan struct{}, 1), outcomes: map[int]api.PortReach{},
	}
	k.paths = &connectivityMonitor{
		pool: cfg.Mesh.Pool, dialer: cfg.Dialer, directory: cfg.Directory, usesNftables: k.dataPlane.balancer != nil, log: cfg.Logger,
		changed: func() { k.Wake(); wakeup.Send(cfg.ReportNow) }, wake: make(chan struct{}, 1),
	}
	cfg.Directory.publish(&servicesSnapshot{dataPlaneStatus: k.dataPlane.modeStatus()})
	return k
}

// Close releases the nftables table and disconnects from the forwarder. Both keep serving traffic.
func (m *Manager) Close() error {
	m.dataPlane.close()
	return nil
}

// Wake makes the Manager recompute the service addresses, for example after new assignments. It never blocks.
func (m *Manager) Wake() { wakeup.Send(m.wake) }

// Run maintains the service addresses until ctx ends. They stay as they are afterwards.
func (m *Manager) Run(ctx context.Context) error {
	var parts sync.WaitGroup
	defer m.dataPlane.close()
	defer parts.Wait()

	firewallSync := newFirewallSyncer(m.cfg.Host.Firewall, m.cfg.Notes, m.cfg.Logger)
	probe := &linkProbe{checker: m.portChecker, rulesChanged: make(chan struct{}, 1)}
	parts.Go(func() { m.cfg.Replica.followLeader(ctx, m.cfg.Fetch, m.cfg.Mesh) })
	parts.Go(func() { m.paths.run(ctx) })
	if m.cfg.Host.Mode != ModeSimulated {
		parts.Go(func() { m.namePublisher.run(ctx, m.cfg.Directory) })
		parts.Go(func() { m.portChecker.run(ctx) })
		parts.Go(func() { firewallSync.run(ctx, m.cfg.Directory) })
	}

	if b := m.dataPlane.balancer; b != nil {
		parts.Go(func() { m.serveCopyDNS(ctx) })
		parts.Go(func() { probe.run(ctx) })
		parts.Go(func() { (&flowSweeper{pool: m.cfg.Mesh.Pool, log: m.cfg.Logger}).run(ctx, m.cfg.Directory) })
		parts.Go(func() {
			if err := b.Watch(ctx, func() {
				m.Wake()
				wakeup.Send(m.portChecker.rulesChanged)
				wakeup.Send(firewallSync.rulesChanged)
				wakeup.Send(probe.rulesChanged)
			}); err != nil {
				m.cfg.Logger.Warn("a flush of the nftables ruleset will not be noticed until the agent restarts", "error", err)
			}
		})
		parts.Go(func() {
			if err := kernel.WatchAddrs(ctx, m.Wake); err != nil {
				m.cfg.Logger.Warn("service addresses follow a change of this host's address late", "error", err)
			}
		})
	}

	for {
		membersChanged, addrChanged, copiesChanged := m.cfg.Mesh.Pool.Changed(), m.cfg.Mesh.Self.IPChanged(), m.cfg.Copies.Changed()
		var recheck <-chan time.Time
		switch s := m.reconcileServices(); {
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
		case <-m.cfg.Replica.changed:
		case <-m.wake:
		case <-membersChanged:
		case <-addrChanged:
		case <-copiesChanged:
		case <-recheck:
		}
	}
}

// reconcileServices recomputes the backends of all services as seen from this host. It programs them into the kernel or the userspace
// forwarder, and then publishes the new state to the rest of the agent.
func (m *Manager) reconcileServices() *servicesSnapshot {
	before, _ := m.cfg.Directory.watch()
	s := &servicesSnapshot{}
	s.table, s.current = m.cfg.Replica.read()
	if !s.current && len(s.table.Apps) == 0 {
		// The table may be empty only because its file was lost. Keep the existing kernel rules until the leader answers.
		return before
	}

	// Correct the leader's table by what this host observes itself.
	running, index := m.cfg.Copies.ReportsWithIndex()
	self := ownAddr(m.cfg.Mesh.Self)
	s.observer = names.LocalHostState{
		Name:     m.cfg.Mesh.Self.Name,
		Reported: names.IndexReadyCopies(m.dataPlane.localAddr(self), m.localCopies.readyCopies(running, index)),
	}
	s.observer.Version = copyVersionLookup(running)
	s.hosts, s.observer.Down = observeHosts(m.cfg.Mesh.Pool)
	s.observer.Paths = m.paths.states()
	if !m.cfg.Assignments.Current().SelfCordonOff {
		s.observer.Cordons = mesh.Cordons(m.cfg.Mesh.Pool.Members())
	}
	s.ports = sync.OnceValue(func() map[netip.AddrPort]reach.Path { return s.table.PathsTo(s.observer) })

	s.table.Network = m.link.ensureNetwork(s, m.dataPlane.modeStatus().mode == api.ServicesKernel)
	s.view = s.table.View(s.observer)
	assigned := m.cfg.Assignments.Current()
	m.addAccess(before, s, assigned, running)
	s.unreached = s.view.Unreached()
	m.updateCopyHostsEntries(before, s)
	s.dataPlaneStatus = m.dataPlane.applyServices(s, assigned, running)
	m.cfg.Directory.publish(s)
	for _, app := range s.view.NewlyDiverted(before.view) {
		m.cfg.Copies.WatchLoad(app)
	}

	m.cfg.Notes.Set(troubles.HostNetwork, "services", s.hostWarning())
	m.cfg.Notes.Replace("published", s.unpublished...)
	if s.mode != before.mode || s.modeReason != before.modeReason || !slices.Equal(s.unreached, before.unreached) ||
		!slices.Equal(s.observer.Sources, before.observer.Sources) {
		wakeup.Send(m.cfg.ReportNow)
	}
	return s
}

// addAccess fills in the clients that this host's ports admit, and the sources that other hosts must admit.
func (m *Manager) addAccess(before, s *servicesSnapshot, assigned state.HostAssignments, running []copies.CopyReport) {
	if m.cfg.Host.Mode == ModeSimulated {
		return
	}
	s.view.Access = names.Access{
		PrivateRanges: assigned.PrivateRanges, Members: s.table.Members,
		Ports: restrictedPorts(assigned.Assignments, running, before.view.Access.Ports),
	}
	s.observer.Sources = before.observer.Sources
	if s.table.Members != before.table.Members || time.Since(m.sourcesAt) >= repairInterval {
		s.observer.Sources, m.sourcesAt = otherSources(s.table.Members, s.observer), time.Now()
	}
}

func (s *servicesSnapshot) hostWarning() string {
	switch {
	case s.err != nil:
		return "service addresses are out of date: " + s.err.Error()
	case s.forwardingErr != nil:
		return "this host does not route for copies with their own network: " + s.forwardingErr.Error()
	case s.overlap != nil:
		return overlapWarningPrefix + s.overlap.Error()
	case s.view.Foreign != "":
		return "service addresses here leave out the copies on host " + s.view.Foreign +
			", which advertises an address of the other IP family; set advertise so that all hosts use one"
	}
	return s.unrestrictedPortsWarning()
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
// copies.Manager.ReportsWithIndex.
func (m *Manager) Report(running []copies.CopyReport, index uint64) *peerapi.ServicesReport {
	s, _ := m.cfg.Directory.watch()
	return &peerapi.ServicesReport{
		Mode: s.mode, Why: s.modeReason, Ready: m.localCopies.readyCopies(running, index), Link: m.link.report(s.mode),
		Paths: m.paths.reports(), Unreached: s.unreached, Sources: s.observer.Sources,
	}
}

// Describe returns this host's current view of the service addresses, for the API.
func (m *Manager) Describe() api.Services {
	s, _ := m.cfg.Directory.watch()
	out := api.Services{
		Host: m.cfg.Mesh.Self.Name, Mode: s.mode, Why: s.modeReason, Zone: m.namePublisher.zone,
		Names: m.namePublisher.publishedLocations(), Current: s.current,
	}
	describeView(&out, s.view)
	return out
}

// TryCopies has another host connect to the ready copies of an app on this host. It returns the
// outcomes by copy and port.
func (m *Manager) TryCopies(ctx context.Context, app string) map[string]map[string]api.PortReach {
	return m.portChecker.checkApp(ctx, app)
}
