package intent

import (
	"maps"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// CopyRef refers to one copy of an app. A copy has an address of its own only for ports that set Port.Peers.
type CopyRef struct{ app, copy string }

// Copy returns the reference to the copy with the number n.
func (r AppRef) Copy(n int) CopyRef { return CopyRef{r.Name(), strconv.Itoa(n)} }

// Self returns the reference by which each copy of the app learns its own address.
func (r AppRef) Self() CopyRef { return CopyRef{r.Name(), syntax.CopySelf} }

// Addr returns the placeholder for the copy's address of a port, as HOST:PORT.
func (r CopyRef) Addr(port string) string {
	return syntax.Reference{App: r.app, Port: r.copy + "." + port}.String()
}

// Host returns the placeholder for the IP address of the copy's port, without the port number.
func (r CopyRef) Host(port string) string { return r.Addr(port + "." + syntax.PartHost) }

// Port returns the placeholder for the number of the copy's port, without the IP address.
func (r CopyRef) Port(port string) string { return r.Addr(port + "." + syntax.PartPort) }

// HasPeers reports whether a port of the app sets Port.Peers, so that each copy has an address of its own.
func (a App) HasPeers() bool {
	for _, p := range a.Ports {
		if p.Peers {
			return true
		}
	}
	return false
}

// DumpPort returns the name of the port that leads to the copy responsible for dump backups, such as a database's primary. A
// clustered app (Port.Peers) needs only one dump, which that copy makes and restores. The port is the app's first
// Check.Selects. The result is "" if the app has no dump, or if each copy makes its own.
func (a App) DumpPort() string {
	if b, _ := a.Backup(); b.Dump == nil || !a.HasPeers() {
		return ""
	}
	for _, c := range a.Checks {
		if c.Selects != "" {
			return c.Selects
		}
	}
	return ""
}

// Provides reports whether the app has the port that ref names. If ref names one copy, that copy must also exist and have
// its own address.
func (a App) Provides(ref syntax.Reference) bool {
	number, port := ref.Split()
	p, ok := a.Ports[port]
	n, _ := strconv.Atoi(number)
	return ok && (number == "" || p.Peers && (n < a.Copies() || a.Copies() == 0))
}

// ListenPorts returns the ports that a copy listens on. It leaves out those that only forward to another port (Port.Of). The
// map is read-only.
func (a App) ListenPorts() map[string]Port {
	for _, p := range a.Ports {
		if p.Of != "" {
			ports := maps.Clone(a.Ports)
			maps.DeleteFunc(ports, func(_ string, p Port) bool { return p.Of != "" })
			return ports
		}
	}
	return a.Ports
}

// SelectedPorts returns the sorted names of the ports that lead only to the copies which pass a check; see Check.Selects.
func (a App) SelectedPorts() (names []string) {
	for _, c := range a.Checks {
		if c.Selects != "" {
			names = append(names, c.Selects)
		}
	}
	slices.Sort(names)
	return names
}

// checkPeerAndForwardPorts validates the ports that set Port.Peers or Port.Of.
func (a App) checkPeerAndForwardPorts(f field) {
	if len(a.Ports) > a.Run.maxPorts() {
		return // checkPorts reports that there are too many ports
	}

	for _, name := range sortedKeys(a.Ports) {
		p, at := a.Ports[name], f.key(name)
		switch peers := at.at("peers"); {
		case p.Of != "":
			a.checkForwardingPort(at, name)
		case !p.Peers:
		case a.Kind() != KindReplicated:
			peers.fail("the copies of an app with %s have no fixed numbers; use count", a.Kind())
		case a.Copies() > maxPeers:
			peers.fail("%d copies; at most %d can have an address each", a.Copies(), maxPeers)
		case name == syntax.PartHost || name == syntax.PartPort:
			peers.fail("a reference to a copy cannot name a port %s; choose another name", syntax.Quote(name))
		case a.Update.Strategy == StrategyBlueGreen || a.Update.Order == OrderStartFirst:
			peers.fail("a copy that starts beside the old one would have no address; remove update.strategy and update.order")
		}
	}
}

func (a App) checkForwardingPort(f field, name string) {
	p, listens := a.Ports[name], a.ListenPorts()
	switch base, known := listens[p.Of]; {
	case len(listens) == 0:
		f.at("of").fail("the app declares no port to listen on; add one, and name it here")
	case !known:
		f.at("of").fail("%s is not a port that the app listens on: %s", syntax.Quote(p.Of), syntax.AllowedValuesHint(p.Of, sortedKeys(listens)))
	case p.Static != 0:
		f.at("static").fail("the copies listen on port %s; for the number at the service address, write service = %d", syntax.Quote(p.Of), p.Static)
	case p.Peers || p.Scrape != "" || p.Clients != "":
		f.at("of").fail("peers, scrape and clients belong to port %s", syntax.Quote(p.Of))
	case p.TCP() && !base.TCP() || p.UDP() && !base.UDP():
		f.at("protocol").fail("port %s has another protocol; write the same in both", syntax.Quote(p.Of))
	case !slices.Contains(a.SelectedPorts(), name):
		f.at("of").fail("no check chooses the copies behind the port; add selects = %q to a check", name)
	}
}

// checkSelectedPort validates Check.Selects, which routes a port's traffic only to the copies that pass the health check.
func (c Check) checkSelectedPort(f field, a App) {
	all := a.SelectedPorts()
	switch p, known := a.Ports[c.Selects]; {
	case c.Type == CheckProcess || c.Type == CheckSmoke:
		f.at("selects").fail("only http, tcp and exec checks select, not %s", c.Type)
	case a.Once || a.Schedule != "":
		f.at("selects").fail("a job has no copies to choose from; remove selects")
	case !known:
		f.at("selects").fail("%s is not a port of the app; add port %s { of = \"PORT\" }", syntax.Quote(c.Selects), syntax.Quote(c.Selects))
	case p.Peers || p.Scrape != "":
		f.at("selects").fail("port %s has peers or scrape, which reach every copy; add a port with of = %s, and select that", syntax.Quote(c.Selects), syntax.Quote(c.Selects))
	case slices.Contains(all[slices.Index(all, c.Selects)+1:], c.Selects):
		f.at("selects").fail("two checks select port %s; keep one", syntax.Quote(c.Selects))
	case c.Grace != 0 || c.Live != nil && *c.Live:
		f.at("selects").fail("a check that selects does not judge health; remove grace and live")
	}
}

// checkCopyReference validates a reference to one of a's ports or copies. user is the name of the app that has the reference.
func (a App) checkCopyReference(f field, ref syntax.Reference, user string) {
	switch number, port := ref.Split(); {
	case number == syntax.CopySelf && user != a.Name:
		f.fail("%v: only %s itself can use self; write the number of a copy", ref, a.Name)
	case a.Provides(ref):
	case a.Ports[port].Of != "":
		f.fail("%v: a check chooses the copy behind that port; write %v", ref, syntax.Reference{App: ref.App, Port: port})
	case !a.Ports[port].Peers:
		f.fail("%v: the copies have no address for that port; add peers = true to it", ref)
	default:
		f.fail("%v: app %s has the copies 0 to %d", ref, a.Name, a.Copies()-1)
	}
}
