package names

import (
	"cmp"
	"hash/fnv"
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// MaxBackends bounds the number of copies over which one host balances a port, because they must fit into one netlink
// attribute. For a larger app, each host uses a different subset of the copies.
const MaxBackends = 1024

// LocalHostState holds what one host knows first-hand: the state of its own copies, and which other hosts it can reach. When the
// host chooses backends, this overrides the leader's service discovery table.
type LocalHostState struct {
	Name string
	Reported
	// Down reports whether gossip considers another host failed or gone.
	Down func(host string) bool
	// Cordons holds the hosts that are out of service, possibly including this one.
	Cordons map[string]topology.Cordon
	// Paths holds the connectivity state of the hosts and ports that this host has recently failed to reach.
	Paths map[reach.Path]reach.PathState
}

// View is one host's load-balancing configuration: each service address with its backends. It uses that host's IP family.
type View struct {
	Range    netip.Prefix `json:"range,omitzero"`
	Services []Service    `json:"services"` // sorted by app name
	// Foreign names a host whose ready copies this host cannot use, because that host has the other IP family. It is empty
	// if there is none.
	Foreign string `json:"foreign,omitempty"`
	// Network is the overlay network of the copies, or nil if this host has no subnet in it. Self is this host's entry in
	// that network.
	Network *Network `json:"network,omitempty"`
	Self    Peer     `json:"self,omitzero"`

	Access Access `json:"-"` // Table.View leaves it empty, because it follows from the host's assignments
}

// Service is the address of one app, or of one copy; see IsPerCopyAddress.
type Service struct {
	App    string     `json:"app"`
	Addr   netip.Addr `json:"addr"`
	Ports  []Port     `json:"ports"`
	Asleep bool       `json:"-"` // the app has ingress routes but is scaled to zero copies

	// The fields below are set only in a View with a Network.
	Set      string      `json:"set,omitempty"`
	Networks []NetworkID `json:"networks,omitempty"`
	Internal bool        `json:"internal,omitempty"` // no outside access: the app reaches only its networks and the apps it depends on
	Unready  bool        `json:"unready,omitempty"`  // no copy is ready, so the backends are copies that run but are not ready
	// Sender is the device group of the copies' interfaces, by which nftables recognizes the app's packets. It is 0 if no
	// copy has a network of its own.
	Sender int `json:"-"`
	// Refers lists the addresses of the apps that this app depends on. It may reach them even if they are on other networks.
	Refers []netip.Addr `json:"-"`
	// Own lists the addresses of the app's running copies, ready or not, that have their own network namespace.
	Own []netip.Addr `json:"-"`
	// Others are the backends for connections to undeclared ports. Their port number is 0.
	Others []Backend `json:"others,omitempty"`
}

// Port is a port of a service, with the copies that get its new connections.
type Port struct {
	topology.ServicePort
	Backends []Backend `json:"backends"`
	// Down lists the copies on failed hosts, but only if no other copy is left. Open connections to them are kept, because a
	// copy may outlive its agent. Normally they are also in Backends, as a last resort. For a port that routes by role they
	// are not, because they may have lost the role.
	Down []Backend `json:"-"`
	// Spares and Doubted list the ready copies from which new connections are diverted. Spares are presumed to work: only
	// their host or its path is avoided. A port that routes by role has neither.
	Spares  []Backend `json:"-"`
	Doubted []Backend `json:"-"`
	// Readers lists those of Spares that may well serve requests that write nothing: the disk of their host is broken, or the
	// cause of its cordon has ended.
	Readers []Backend `json:"-"`
	// Lost lists the copies on failed hosts while other copies serve. They may still run, if only their agent is away.
	Lost []Backend `json:"-"`
	// Unreachable is set if the host can connect to none of Backends, although their hosts are up.
	Unreachable bool `json:"unreachable,omitempty"`
	// Busy lists the ports of a published range that programs of this host already use. These ports are not forwarded to the
	// copy.
	Busy []int `json:"busy,omitempty"`
}

// IsRange reports whether p is published as a range of ports.
func (p Port) IsRange() bool { return p.Publish.IsValid() && p.Count > 1 }

// Backend is the port of one copy.
type Backend struct {
	N    int            `json:"n"`
	Host string         `json:"host"`
	Addr netip.AddrPort `json:"addr"`
	// Version is the version that the copy runs. Only an app with routes has it.
	Version string `json:"version,omitempty"`
}

// View computes the backends of every service for one host. For the copies that run on that host, its local knowledge
// overrides the table. Each port gets the healthiest copies available, so even a doubtful copy is used if it is the last
// one.
func (t Table) View(local LocalHostState) View {
	v := View{Range: t.Range, Services: []Service{}}
	if local.Addr.Is6() {
		v.Range = t.Range6
	}
	if self, ok := t.Network.Peer(local.Name); ok && local.Addr.Is4() {
		v.Network, v.Self = t.Network, self
	}

	for _, name := range slices.Sorted(maps.Keys(t.Apps)) {
		a := t.Apps[name]
		if a.Slot == 0 || !v.Range.IsValid() {
			continue
		}
		if key, ok := state.ParsePeerService(name); ok {
			v.Services = append(v.Services, t.peerService(v, local, name, key))
			continue
		}

		s := Service{App: name, Addr: state.ServiceAddr(v.Range, a.Slot), Asleep: a.Asleep}
		running := v.dropUnroutable(local.runningCopies(name, a))
		ready := servingCopies(a, running)
		s.Unready = len(ready) > 0 && !ready[0].Ready
		for _, p := range a.Ports {
			if v.Network == nil {
				p.Publish = netip.AddrPort{}
			}
			s.Ports = append(s.Ports, local.portWithBackends(p, ready))
		}
		if v.Network != nil {
			t.addNetwork(&s, local, running, ready)
		}
		if i := slices.IndexFunc(ready, func(c Copy) bool { return !c.Own.IsValid() && c.Addr.Is4() != local.Addr.Is4() }); i >= 0 {
			v.Foreign = ready[i].Host
		}
		v.Services = append(v.Services, s)
	}

	// Now that all services have their addresses, look up those of the apps that each one depends on.
	for i, s := range v.Services {
		if s.Sender != 0 {
			v.Services[i].Refers = v.addrsOf(t.Apps[s.App].Refers)
		}
	}
	return v
}

// addrsOf returns the addresses of some apps and of their copies.
func (v View) addrsOf(apps []string) (addrs []netip.Addr) {
	for _, app := range apps {
		if s, ok := v.Service(app); ok {
			addrs = append(addrs, s.Addr)
		}
		for _, addr := range v.Peers(app) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// dropUnroutable filters out the copies whose overlay network address this host cannot route to. Copies that use their
// host's network always stay.
func (v View) dropUnroutable(copies []Copy) []Copy {
	return slices.DeleteFunc(copies, func(c Copy) bool {
		peer, _ := v.Network.Peer(c.Host)
		return c.Own.IsValid() && !peer.Block.Contains(c.Own)
	})
}

// servingCopies returns the running copies that get the connections to an app's address, normally the ready ones. A Compose
// service with its own network falls back to all running copies if none is ready.
func servingCopies(a App, running []Copy) []Copy {
	unready := func(c Copy) bool { return !c.Ready }
	if !slices.ContainsFunc(running, unready) {
		return running
	}
	ready := slices.DeleteFunc(slices.Clone(running), unready)
	if len(ready) == 0 && a.Own && a.Service != "" {
		return running
	}
	return ready
}

// addNetwork fills in the overlay network fields of a service, such as the networks it has joined and the addresses of its
// copies.
func (t Table) addNetwork(s *Service, o LocalHostState, running, ready []Copy) {
	a := t.Apps[s.App]
	if s.Set, s.Networks = a.Set, a.JoinedNetworks(); !a.Own {
		return
	}
	s.Sender, s.Internal = a.Slot, intent.Internal(a.Networks)
	for _, c := range running {
		if c.Own.IsValid() {
			s.Own = append(s.Own, c.Own)
		}
	}
	s.Others = o.undeclaredPortBackends(ready)
}

// undeclaredPortBackends returns the backends for ports that the app has not declared; see Service.Others.
func (l LocalHostState) undeclaredPortBackends(copies []Copy) []Backend {
	return l.bestBackends(copies, topology.ServicePort{}, func(c Copy) netip.AddrPort { return netip.AddrPortFrom(c.Own, 0) }).Backends
}

// portWithBackends returns a port with its backends.
func (l LocalHostState) portWithBackends(p topology.ServicePort, copies []Copy) Port {
	return l.bestBackends(copies, p, func(c Copy) netip.AddrPort { return l.portOf(c, p.Name) })
}

// runningCopies returns the running copies of an app, ready or not. For copies on this host, it uses the local state. It
// still ignores a local copy that the leader's table omits, because the leader may be keeping traffic away from that copy on
// purpose.
func (l LocalHostState) runningCopies(name string, a App) []Copy {
	out := make([]Copy, 0, len(a.Copies))
	for _, c := range a.Copies {
		c.Ready = c.Ready || c.Withdrawn
		if c.Host == l.Name {
			key := topology.CopyKey{App: name, N: c.N}
			c.Addr = l.Addr
			c.Listening, c.Ready = l.Ready[key]
			c.Ready = c.Ready && !c.Unready
			if a.Routed {
				c.Version = cmp.Or(l.versionOf(key), c.Version) // a starting agent does not know its copies yet
			}
		}
		if c.Ready || c.Unready {
			out = append(out, c)
		}
	}
	return out
}

// portOf returns the address at which this host reaches a port of a copy, or the zero value if it cannot.
func (l LocalHostState) portOf(c Copy, port string) netip.AddrPort {
	addr, number := cmp.Or(c.Own, c.Addr), c.Ports[port]
	loopback, confined := c.Loopback[port]
	if confined {
		addr = loopback
	}
	if number < 1 || number > math.MaxUint16 || confined && (c.Host != l.Name || c.Own.IsValid()) || addr.Is4() != l.Addr.Is4() {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(addr, uint16(number))
}

// bestBackends chooses the copies that get a port's new connections. It groups the copies by health, and takes the best
// group that is not empty. Copies without a valid address are skipped. If the port is published for host-local traffic only,
// this host's copies are included even with a worse rank, because no others can serve it.
func (l LocalHostState) bestBackends(ready []Copy, p topology.ServicePort, address func(Copy) netip.AddrPort) Port {
	var byTier [hostDown + 1][]Backend
	byTier[inService] = make([]Backend, 0, len(ready))
	var kept, readers []Backend
	busy := false
	for _, c := range ready {
		b := Backend{c.N, c.Host, address(c), c.Version}
		if !b.Addr.IsValid() {
			continue
		}
		s := l.rankBackend(c, b.Addr, p.Selected)
		busy = busy || c.Busy && s == inService
		if s == cordoned && allowsReads(l.Cordons[c.Host]) {
			readers = append(readers, b)
		}
		if byTier[s] = append(byTier[s], b); p.Local && c.Host == l.Name && !c.Withdrawn {
			kept = append(kept, b)
		}
	}

	// A diversion must not overload the other copies. Checks show that too late if a cordon covers most of them.
	merge := func(from, into backendTier) { byTier[into], byTier[from] = append(byTier[into], byTier[from]...), nil }
	if len(byTier[cordoned]) > len(ready)/2 {
		merge(cordoned, inService)
	} else {
		merge(cordoned, avoided)
	}
	if busy {
		merge(avoided, inService)
		merge(doubtful, inService)
	}

	rank := backendTier(max(slices.IndexFunc(byTier[:], func(list []Backend) bool { return len(list) > 0 }), 0))
	best := byTier[rank]
	if byTier[rank] = nil; !slices.ContainsFunc(best, func(b Backend) bool { return b.Host == l.Name }) {
		best = append(best, kept...)
	}

	port := Port{ServicePort: p, Backends: l.capBackendCount(best), Unreachable: rank == unreachable}
	switch {
	case rank == hostDown && p.Selected:
		port.Backends, port.Down = []Backend{}, port.Backends
	case rank == hostDown:
		port.Down = port.Backends
	case !p.Selected:
		port.Spares, port.Doubted, port.Lost = byTier[avoided], append(byTier[doubtful], byTier[unreachable]...), byTier[hostDown]
		port.Readers = slices.DeleteFunc(readers, func(b Backend) bool { return !slices.Contains(port.Spares, b) })
	}
	return port
}

// capBackendCount returns all backends, or this host's subset of them if there are more than MaxBackends.
func (l LocalHostState) capBackendCount(all []Backend) []Backend {
	if len(all) <= MaxBackends {
		return all
	}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(l.Name)) // never fails
	first := int(hash.Sum32() % uint32(len(all)))
	return slices.Concat(all[first:], all[:first])[:MaxBackends]
}

// IsAppAvailable reports whether an app is available to the apps that depend on it. It is if it has completed, or has a copy that passes
// its checks on a live host. A table that was only loaded from disk may list remote copies that are long gone. Unless
// tableIsCurrent is true, only local copies therefore count.
func (t Table) IsAppAvailable(app string, local LocalHostState, tableIsCurrent bool) bool {
	a := t.Apps[app]
	return a.Done || slices.ContainsFunc(local.runningCopies(app, a), func(c Copy) bool {
		return c.Ready && !c.Assumed && (c.Host == local.Name || tableIsCurrent && !local.Down(c.Host))
	})
}

// Service returns the service of an app.
func (v View) Service(app string) (Service, bool) {
	i, ok := v.searchService(app)
	if !ok {
		return Service{}, false
	}
	return v.Services[i], true
}

func (v View) searchService(app string) (int, bool) {
	return slices.BinarySearchFunc(v.Services, app, func(s Service, app string) int { return cmp.Compare(s.App, app) })
}

// Referred returns the service address and the port that a reference such as app:port names.
func (v View) Referred(ref syntax.Reference) (netip.Addr, Port, bool) {
	service, _ := v.Service(state.ServiceOf(ref))
	_, name := ref.Split()
	port, ok := service.Port(name)
	return service.Addr, port, ok
}

// Published returns the copies that get new connections to a published port. It prefers this host's copies, because only
// they see the client's address. If there are none and p.Local is false, it returns all copies that have their own network
// namespace.
func (v View) Published(p Port) []Backend {
	within := func(prefix netip.Prefix) []Backend {
		return slices.DeleteFunc(slices.Clone(p.Backends), func(b Backend) bool { return !prefix.Contains(b.Addr.Addr()) })
	}
	if local := within(v.Self.Block); len(local) > 0 || p.Local {
		return local
	}
	return within(v.Network.Range)
}

// Port returns the service's port with the given name. If the port has had several numbers, it returns the latest.
func (s Service) Port(name string) (Port, bool) {
	i := slices.IndexFunc(s.Ports, func(p Port) bool { return p.Name == name })
	if i < 0 {
		return Port{}, false
	}
	return s.Ports[i], true
}

// Equal reports whether two services have the same address, ports and backends.
func (s Service) Equal(o Service) bool {
	return s.App == o.App && s.Addr == o.Addr && s.Unready == o.Unready &&
		slices.Equal(s.Others, o.Others) && slices.EqualFunc(s.Ports, o.Ports, func(a, b Port) bool {
		return a.ServicePort == b.ServicePort && slices.Equal(a.Backends, b.Backends) && slices.Equal(a.Down, b.Down)
	})
}

// NewlyDiverted returns the apps whose copies in service have got more traffic since an earlier view, and have diverted
// copies that could share it.
func (v View) NewlyDiverted(earlier View) (apps []string) {
	for _, s := range v.Services {
		if serving, diverted := s.countBackends(); diverted > 0 {
			before, _ := earlier.Service(s.App)
			if servingBefore, divertedBefore := before.countBackends(); diverted > divertedBefore || serving < servingBefore {
				apps = append(apps, s.App)
			}
		}
	}
	return apps
}

func (s Service) countBackends() (serving, diverted int) {
	for _, p := range s.Ports {
		serving, diverted = serving+len(p.Backends), diverted+len(p.Spares)+len(p.Doubted)
	}
	return serving, diverted
}
