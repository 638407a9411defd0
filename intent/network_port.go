package intent

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Port is a named port of a copy.
type Port struct {
	Static   int      `json:"static,omitempty" hcl:",nonzero"`  // the number that the copy listens on; default: any free one
	Service  int      `json:"service,omitempty" hcl:",nonzero"` // the port number at the app's service address; default: the mesh chooses
	Protocol string   `json:"protocol,omitempty"`               // "tcp" (the default), "udp" or "tcp+udp"
	Scrape   string   `json:"scrape,omitempty"`                 // the HTTP path at which Prometheus reads metrics, without a query
	Publish  HostPort `json:"publish,omitempty"`                // for an app with its own network, the host port that forwards to this port: 8080 or 127.0.0.1:8080
	Count    int      `json:"count,omitempty" hcl:",nonzero"`   // how many consecutive ports are published; Static and Publish give the first numbers; default 1
	Local    bool     `json:"local,omitempty"`                  // only hosts that run a copy answer on the published port, so copies see the client's address
	Peers    bool     `json:"peers,omitempty"`                  // each copy also has an address of its own with this port, which works before the copy is ready
	Of       string   `json:"of,omitempty"`                     // Of names another port of the app, to which this port forwards. Only the copies that pass a check get the connections, so a check must name this port in selects.
	// Clients lists the addresses and networks that may connect to a port on the host's network, besides the mesh's hosts.
	// The default is "private" for a dynamic port, and all for a static one. The clients of the port's routes narrow that default.
	Clients Clients `json:"clients,omitempty"`
}

// TCP reports whether the port takes TCP connections.
func (p Port) TCP() bool { return p.Protocol != ProtocolUDP }

// UDP reports whether the port takes UDP datagrams.
func (p Port) UDP() bool { return p.Protocol == ProtocolUDP || p.Protocol == ProtocolBoth }

// SharesProtocol reports whether two ports would collide at the same number.
func (p Port) SharesProtocol(o Port) bool { return p.TCP() && o.TCP() || p.UDP() && o.UDP() }

// unpublish clears Publish, and the fields that need it.
func (p *Port) unpublish() { p.Publish, p.Count, p.Local = "", 0, false }

// mapPorts returns a copy of ports in which change was applied to each port.
func mapPorts(ports map[string]Port, change func(name string, p *Port)) map[string]Port {
	ports = maps.Clone(ports)
	for name, p := range ports {
		change(name, &p)
		ports[name] = p
	}
	return ports
}

// normalizePorts clears the default protocol tcp, so that an app keeps the version that it had before ports had a protocol.
// It gives Publish its shortest form.
func normalizePorts(ports map[string]Port) map[string]Port {
	return mapPorts(ports, func(_ string, p *Port) {
		clearDefault(&p.Protocol, ProtocolTCP)
		clearDefault(&p.Count, 1)
		p.Publish = cmp.Or(HostPortOf(p.Published()), p.Publish)
		p.Clients = p.Clients.normalized()
	})
}

// WithPortsOf returns the app with its ports replaced by those of the given version. Port.Service, Port.Scrape, Port.Clients
// and the publishing settings are not versioned, so they keep their current values. However, unless both versions use NetworkOwn,
// the publishing settings and the networks come from the given version too. Routes are adjusted to the new ports.
func (a App) WithPortsOf(made App) App {
	a.Ports = mapPorts(made.Ports, func(name string, p *Port) {
		if current, ok := a.Ports[name]; ok {
			p.Service, p.Scrape, p.Clients = current.Service, current.Scrape, current.Clients
			if a.Run.OwnNetwork() && made.Run.OwnNetwork() {
				if p.Publish, p.Count, p.Local = current.Publish, current.Count, current.Local; p.Static == 0 || p.Static+p.Count > math.MaxUint16+1 {
					p.Count = 0
				}
			}
		}
		if !p.TCP() || slices.Contains(made.SelectedPorts(), name) { // a port that is UDP-only or reaches only some copies cannot be scraped
			p.Scrape = ""
		}
		if p.Publish != "" || p.Of != "" {
			p.Clients = ""
		}
	})

	if made.Run.OwnNetwork() {
		unpublishConflicts(a.Ports)
	}
	if !a.Run.OwnNetwork() || !made.Run.OwnNetwork() {
		a.Networks = made.Networks
	}

	if a.HasPeers() && (a.Update.Strategy == StrategyBlueGreen || a.Update.Order == OrderStartFirst) {
		a.Update.Strategy, a.Update.Order = StrategyRolling, ""
	}
	a.Routes = a.routesAdaptedToPorts(made)
	return a
}

// unpublishConflicts unpublishes each port that conflicts on the host with a port whose name sorts earlier.
func unpublishConflicts(ports map[string]Port) {
	names := sortedKeys(ports)
	for i, name := range names {
		if p := ports[name]; slices.ContainsFunc(names[:i], func(other string) bool { return p.PublishedWith(ports[other]) }) {
			p.unpublish()
			ports[name] = p
		}
	}
}

// maxPorts returns how many ports an app may declare.
func (r Run) maxPorts() int {
	if r.OwnNetwork() {
		return maxOwnPorts
	}
	return MaxPorts
}

func checkPorts(f field, ports map[string]Port, r Run) {
	if len(ports) > r.maxPorts() {
		f.fail("%d ports; at most %d are allowed", len(ports), r.maxPorts())
		return
	}

	names := sortedKeys(ports)
	for i, name := range names {
		if err := syntax.CheckName(name); err != nil {
			f.key(name).fail("%v", err)
			continue
		}
		p, at := ports[name], f.key(name)
		at.at("static").checkPort(p.Static)
		at.at("service").checkPort(p.Service)
		if p.Protocol != "" {
			at.at("protocol").checkOneOf(p.Protocol, ProtocolTCP, ProtocolUDP, ProtocolBoth)
		}
		checkScrape(at.at("scrape"), p)
		p.Clients.checkAllowedAddresses(at.at("clients"))

		for _, other := range names[:i] {
			switch o := ports[other]; {
			case p.Static > 0 && p.Static == o.Static && !r.OwnNetwork() && !p.SharesProtocol(o):
				at.at("static").fail("%d is the port %s already; declare one port with protocol = %q", p.Static, syntax.Quote(other), ProtocolBoth)
			case p.Static > 0 && p.Static == o.Static && !r.OwnNetwork(): // allowed with NetworkOwn, where two host ports may map to one container port
				at.at("static").fail("%d is the port %s already", p.Static, syntax.Quote(other))
			case p.Service > 0 && p.Service == o.Service && p.SharesProtocol(o):
				at.at("service").fail("%d is the service number of port %s already", p.Service, syntax.Quote(other))
			default:
				continue
			}
			break
		}
	}
}

func checkScrape(f field, p Port) {
	switch {
	case p.Scrape == "":
	case !p.TCP():
		f.fail("the port is UDP, and Prometheus needs TCP")
	case !strings.HasPrefix(p.Scrape, "/") || strings.ContainsAny(p.Scrape, "?#%") || strings.ContainsFunc(p.Scrape, isInvalidPathRune):
		f.fail("%s is not a path such as \"/metrics\"; it begins with / and has no space, ?, # or %%", syntax.Quote(p.Scrape))
	default:
		f.checkText(p.Scrape, syntax.MaxText)
	}
}

// checkPort validates an optional port number.
func (f field) checkPort(n int) {
	if n < 0 || n > math.MaxUint16 {
		f.fail("%d is not a port from 1 to 65535", n)
	}
}
