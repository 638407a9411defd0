package state

import (
	"cmp"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Service is the stable virtual IP of an app, like a ClusterIP in Kubernetes. Every app with ports or with its own network
// has one. The record stays after the app is deleted, so a recreated app gets the same IP and its clients keep working. A
// single copy can have such an IP too; see PeerService.
type Service struct {
	App  string `json:"app"`
	Slot int    `json:"slot"` // offset of the address in the service range, from 1
	// Ports lists the app's current ports first. After them come ports that have since been renamed, renumbered or removed,
	// because running clients may still connect to those.
	Ports []topology.ServicePort `json:"ports"`
}

func portsCollide(p topology.ServicePort, o topology.ServicePort) bool {
	return p.Number == o.Number && p.Port().SharesProtocol(o.Port())
}

// Services is the part of a State that holds the service addresses.
type Services struct {
	byApp        radix.Tree[*Service]
	rangeSetting string // the setting service_range; empty: DefaultServiceRange
	meshID       string
}

// Services returns the service addresses.
func (s *State) Services() Services { return Services{s.services, s.serviceRange, s.meshID} }

// Of returns the service address record of an app. The record may exist even if the app has been deleted.
func (s Services) Of(app string) (Service, bool) { return lookupValue(s.byApp, app) }

// Len returns the number of services, those of deleted apps included.
func (s Services) Len() int { return s.byApp.Len() }

// serviceEditor gives apps their service addresses.
type serviceEditor struct {
	state *State
	tx    *txn
}

// updateServices brings the service addresses of the changed apps up to date. When an upgraded mesh first enables service
// addresses, it covers all apps.
func (ed *serviceEditor) updateServices(before *State) *topology.Rejected {
	if ed.state.level < ServiceLevel {
		return nil
	}

	names := slices.Sorted(maps.Keys(ed.tx.changedApps))
	if before.level < ServiceLevel {
		names = nil
		for e := range radix.Values(ed.state.apps) {
			names = append(names, e.Spec.Name)
		}
	}

	for _, name := range names {
		if e, ok := ed.state.apps.Get([]byte(name)); ok {
			if r := ed.update(e.Spec); r != nil {
				return r
			}
		} else {
			ed.releasePublishedPorts(name)
		}
	}
	return nil
}

// releasePublishedPorts releases the host ports that a deleted app published.
func (ed *serviceEditor) releasePublishedPorts(app string) {
	x, _ := ed.state.Services().Of(app)
	if !slices.ContainsFunc(x.Ports, func(p topology.ServicePort) bool { return p.Publish.IsValid() }) {
		return
	}
	x.Ports = slices.Clone(x.Ports)
	for i := range x.Ports {
		x.Ports[i].Publish, x.Ports[i].Count, x.Ports[i].Local = netip.AddrPort{}, 0, false
	}
	ed.state.services = insert(ed.state.services, app, &x)
}

// hasService reports whether an app needs a service address. An app in its own network namespace needs one even if it
// declares no ports, because the address then forwards all ports.
func hasService(spec intent.App) bool { return len(spec.Ports) > 0 || spec.Run.OwnNetwork() }

func (ed *serviceEditor) update(spec intent.App) *topology.Rejected {
	old, ok := ed.state.Services().Of(spec.Name)
	if !ok && !hasService(spec) {
		return nil
	}
	if r := ed.put(spec.Name, Service{App: spec.Name, Ports: servicePorts(spec, old.Ports)}); r != nil {
		return r
	}
	return ed.updateCopyServices(spec)
}

// put stores the service of an app or of one of its copies. A new service is allocated an IP address.
func (ed *serviceEditor) put(app string, next Service) *topology.Rejected {
	old, ok := ed.state.Services().Of(next.App)
	if next.Slot = old.Slot; ok && slices.Equal(next.Ports, old.Ports) {
		return nil
	}
	if !ok {
		if next.Slot = ed.takeAddressSlot(); next.Slot == 0 {
			return reject(topology.RejectLimit, "apply app %s: service_range %s has no free address; set a larger one with ganglion mesh set", app, ed.state.Services().Range())
		}
	}
	ed.state.services = insert(ed.state.services, next.App, &next)
	return nil
}

// takeAddressSlot returns an unused offset in the service range. If the range is full, it reuses the slot of a deleted
// app to which no app refers. It returns 0 if there is none.
func (ed *serviceEditor) takeAddressSlot() int {
	if n := ed.state.services.Len(); n < serviceAddressCount(ed.state.Services().Range()) {
		return n + 1 // addresses are allocated consecutively, so the next one is free
	}
	needed := ed.neededServices()
	for x := range radix.Values(ed.state.services) {
		if !needed[x.App] {
			ed.state.services = remove(ed.state.services, x.App)
			return x.Slot
		}
	}
	return 0
}

// neededServices returns the names of the services that must be kept: those of the declared apps, of their copies, and
// of the apps that they refer to.
func (ed *serviceEditor) neededServices() map[string]bool {
	needed := map[string]bool{}
	for e := range radix.Values(ed.state.apps) {
		needed[e.Spec.Name] = true
		for _, ref := range e.Spec.References() {
			needed[ServiceOf(ref)] = true
		}
		for _, name := range PeerServices(e.Spec) {
			needed[name] = true
		}
	}
	return needed
}

// setRange changes the setting service_range. Services keep their slots if all fit. Otherwise the services of deleted
// apps are dropped, and the others are renumbered.
func (ed *serviceEditor) setRange(c SetServiceRange) *topology.Rejected {
	prefix, err := ParseServiceRange(c.Range)
	if err != nil {
		return reject(topology.RejectInvalid, "%v", err)
	}

	old := ed.state.Services().Range()
	if prefix == old {
		return nil
	}
	if users := runningAppsUsingServiceIPs(ed.state); len(users) > 0 {
		return reject(topology.RejectConflict, "set service_range: the copies of %s hold addresses of %s; stop these apps, set the range, and start them again",
			Clip(strings.Join(users, ", ")), old)
	}

	if ed.state.services.Len() > serviceAddressCount(prefix) {
		needed := ed.neededServices()
		kept := slices.DeleteFunc(listValues(ed.state.services), func(x Service) bool { return !needed[x.App] })
		if len(kept) > serviceAddressCount(prefix) {
			return reject(topology.RejectLimit, "set service_range: %s has %d addresses, and the apps need %d; choose a larger range",
				prefix, serviceAddressCount(prefix), len(kept))
		}
		ed.state.services = New().services
		for i, x := range kept {
			x.Slot = i + 1
			ed.state.services = insert(ed.state.services, x.App, &x)
		}
	}

	ed.tx.queueSettingChangeEvent(SettingServiceRange, old.String(), prefix.String())
	ed.state.serviceRange, ed.tx.changed = prefix.String(), true
	return nil
}

// The range of the numbers that the mesh chooses for service ports.
const (
	firstServicePort = 20000
	servicePortCount = 10000
)

// wellKnownPorts maps port names to their default service numbers. It is never modified.
var wellKnownPorts = map[string]int{"http": 80, "https": 443}

// servicePorts chooses the port numbers that clients use at an app's service address. Each port gets the first of these that
// is free: its declared service number, its static port, 80 or 443 if it is named http or https, or the number that it had
// before. Each option is tried for all ports before the next, so explicit numbers win conflicts. The fallback is a hashed
// number, the same that copy 0 gets by default as its dynamic port.
func servicePorts(spec intent.App, previous []topology.ServicePort) []topology.ServicePort {
	var out []topology.ServicePort
	placed, declared := map[string]bool{}, spec.EffectivePorts()
	try := func(name string, number int) {
		d := declared[name]
		p := topology.ServicePort{Name: name, Number: number, Protocol: d.Protocol, Publish: d.Published(), Count: d.Count, Local: d.Local}
		p.Selected = slices.Contains(spec.SelectedPorts(), name)
		// Two named ports may share a number if both declare it as their static port, since they are then the same socket.
		taken := func(o topology.ServicePort) bool {
			return portsCollide(p, o) && (number != d.Static || number != declared[o.Name].Static)
		}
		if !placed[name] && number > 0 && number <= 65535 && !slices.ContainsFunc(out, taken) {
			out, placed[name] = append(out, p), true
		}
	}

	names := slices.Sorted(maps.Keys(spec.Ports))
	for _, rule := range []func(name string) int{
		func(name string) int { return spec.Ports[name].Service },
		func(name string) int { return spec.Ports[name].Static },
		func(name string) int { return wellKnownPorts[name] },
		func(name string) int { return servicePortNumber(previous, name) },
	} {
		for _, name := range names {
			try(name, rule(name))
		}
	}

	// The remaining ports get the first free number from a hashed starting point.
	for _, name := range names {
		start := PortHash(topology.CopyKey{App: spec.Name}, name, servicePortCount)
		for i := 0; !placed[name] && i < servicePortCount; i++ {
			try(name, firstServicePort+(start+i)%servicePortCount)
		}
	}
	slices.SortFunc(out, func(a, b topology.ServicePort) int { return cmp.Compare(a.Name, b.Name) })

	// Former names and numbers stay, because running copies of other apps may still use them.
	for _, p := range previous {
		if p.Former, p.Publish, p.Count, p.Local = true, (netip.AddrPort{}), 0, false; len(out) < 2*intent.MaxPorts && !slices.ContainsFunc(out, func(o topology.ServicePort) bool { return portsCollide(p, o) }) {
			out = append(out, p)
		}
	}
	return out
}

// PortsInsideNetNamespace returns the port numbers that a copy listens on inside its own network namespace. They are the same for all
// copies of a version. A port without a static number gets one derived from a hash of the app's and the port's name, just as
// service ports do.
func PortsInsideNetNamespace(spec intent.App) map[string]int {
	if len(spec.Ports) == 0 {
		return nil
	}
	ports, taken := map[string]int{}, map[int]bool{}
	for name, p := range spec.ListenPorts() {
		ports[name], taken[p.Static] = p.Static, true
	}

	for _, name := range slices.Sorted(maps.Keys(ports)) {
		start := PortHash(topology.CopyKey{App: spec.Name}, name, servicePortCount)
		for i := 0; ports[name] == 0; i++ {
			if n := firstServicePort + (start+i)%servicePortCount; !taken[n] {
				ports[name], taken[n] = n, true
			}
		}
	}
	return ports
}

// servicePortNumber returns the number under which a named port is reachable at the service address, or 0. A current entry
// takes precedence over obsolete ones.
func servicePortNumber(ports []topology.ServicePort, name string) int {
	if i := slices.IndexFunc(ports, func(p topology.ServicePort) bool { return p.Name == name }); i >= 0 {
		return ports[i].Number
	}
	return 0
}

// ServiceZone returns the DNS zone of a mesh, without the final dot.
func ServiceZone(mesh string) string { return mesh + ".internal" }

// ServiceStatus returns the name, addresses and ports of an app's service; nil if it has none.
func (s *State) ServiceStatus(spec intent.App) *topology.ServiceStatus {
	x, ok := s.Services().Of(spec.Name)
	if !ok || !hasService(spec) {
		return nil
	}
	st := &topology.ServiceStatus{
		Name: x.App + "." + ServiceZone(s.meshName), Ports: map[string]int{}, Service: spec.Service, Networks: spec.Networks,
		Addr: ServiceAddr(s.Services().Range(), x.Slot).String(), Addr6: ServiceAddr(s.Services().Range6(), x.Slot).String(),
		Selected: spec.SelectedPorts(), Peers: s.peerStatus(spec),
	}

	for name, p := range spec.EffectivePorts() {
		st.Ports[name] = servicePortNumber(x.Ports, name)
		if p.Of != "" {
			if st.Of == nil {
				st.Of = map[string]string{}
			}
			st.Of[name] = p.Of
		}
		if p.Count > 1 {
			if st.Counts == nil {
				st.Counts = map[string]int{}
			}
			st.Counts[name] = p.Count
		}
		if published := p.Published(); published.IsValid() {
			if st.Published == nil {
				st.Published = map[string]netip.AddrPort{}
			}
			st.Published[name] = published
		}
	}
	return st
}

// PortHash returns the preferred offset of a copy's named port within a range of width ports. Apply uses it too, so its
// result must never change.
func PortHash(key topology.CopyKey, name string, width int) int {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(key.App + "/" + strconv.Itoa(key.N) + "/" + name)) // never fails
	return int(hash.Sum32() % uint32(width))
}
