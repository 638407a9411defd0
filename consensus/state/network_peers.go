package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// PeerService returns the name under which a single copy's service address is stored, such as "db.0". It cannot collide with
// an app name.
func PeerService(key topology.CopyKey) string { return key.App + "." + strconv.Itoa(key.N) }

// ParsePeerService is the inverse of PeerService. For the name of an app it returns that app, and false.
func ParsePeerService(name string) (key topology.CopyKey, ok bool) {
	app, number, ok := strings.Cut(name, ".")
	if !ok {
		return topology.CopyKey{App: name}, false
	}
	n, err := strconv.Atoi(number)
	return topology.CopyKey{App: app, N: n}, err == nil
}

// PeerServices returns the names of the services of an app's copies, by number.
func PeerServices(spec intent.App) (names []string) {
	if spec.HasPeers() {
		for n := range spec.Copies() {
			names = append(names, PeerService(topology.CopyKey{App: spec.Name, N: n}))
		}
	}
	return names
}

// ServiceOf returns the name of the Service that a reference points to: that of an app, or of one of its copies.
func ServiceOf(ref syntax.Reference) string {
	if number, _ := ref.Split(); number != "" {
		return ref.App + "." + number
	}
	return ref.App
}

// updateCopyServices gives each copy of an app its own service, with the ports that are declared with peers = true. A
// port has the same number in all these services.
func (ed *serviceEditor) updateCopyServices(spec intent.App) *topology.Rejected {
	names := PeerServices(spec)
	if len(names) == 0 {
		return nil
	}
	peer := intent.App{Name: spec.Name, Ports: map[string]intent.Port{}}
	for name, p := range spec.Ports {
		if p.Peers {
			peer.Ports[name] = intent.Port{Static: p.Static, Service: p.Service, Protocol: p.Protocol}
		}
	}

	first, _ := ed.state.Services().Of(names[0])
	ports := servicePorts(peer, first.Ports)
	for _, name := range names {
		if r := ed.put(spec.Name, Service{App: name, Ports: ports}); r != nil {
			return r
		}
	}
	return nil
}

// PeerName returns the DNS name of the copy n, given that of its app.
func PeerName(n int, app string) string { return strconv.Itoa(n) + ".copies." + app }

func (s *State) peerStatus(spec intent.App) (peers []topology.PeerStatus) {
	for n, name := range PeerServices(spec) {
		x, _ := s.Services().Of(name)
		st := topology.PeerStatus{
			Name: PeerName(n, spec.Name+"."+ServiceZone(s.meshName)), Ports: map[string]int{},
			Addr: ServiceAddr(s.Services().Range(), x.Slot).String(), Addr6: ServiceAddr(s.Services().Range6(), x.Slot).String(),
		}
		for _, p := range x.Ports {
			if !p.Former {
				st.Ports[p.Name] = p.Number
			}
		}
		peers = append(peers, st)
	}
	return peers
}

// Selection lists the ports whose traffic a copy gets because it passes a role check, such as "is the primary"; see
// intent.Check.Selects. The port names are joined into one string, so that structs containing it stay comparable.
type Selection string

// SelectionOf encodes a set of port names as one sorted, space-separated string.
func SelectionOf(portNames ...string) Selection {
	if len(portNames) == 0 {
		return ""
	}
	return Selection(strings.Join(slices.Sorted(slices.Values(portNames)), " "))
}

// Ports returns the names of the ports, sorted.
func (s Selection) Ports() []string {
	if s == "" {
		return nil
	}
	return strings.Fields(string(s))
}
