package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	checkGap     = time.Second      // minimum time between two rounds of port checks
	retryBlocked = 10 * time.Second // delay before a blocked port is checked again
	// retrySpare is how often an unused port is probed from another host, to notice firewall changes that nftables does not
	// report.
	retrySpare     = 5 * time.Minute
	maxHelperHosts = 2 // how many other hosts are asked before a check fails
)

// portChecker asks another host to connect to the TCP ports of this host's copies, to detect a firewall.
//
// An open port is normally checked only once, because some programs log every empty connection. To notice later firewall
// changes, an unused port is probed periodically. If the result for that port changes, all ports are checked again.
type portChecker struct {
	mesh         mesh.Membership
	localCopies  *localCopyInspector
	directory    *ServiceDirectory
	warnings     *mesh.HostWarnings
	sparePort    int
	rulesChanged chan struct{} // cap 1: the host's ruleset has changed

	mu       sync.Mutex
	outcomes map[int]api.PortReach // the latest outcome by port number
}

func (c *portChecker) run(ctx context.Context) {
	var due time.Time // time of the next round of port checks, unless a new port appears earlier
	for sleep.For(ctx, checkGap) {
		s, changed := c.directory.watch()
		ports := c.listeningPorts(s)
		untried, blocked := c.untriedAndBlocked(ports)
		if len(untried) > 0 || len(ports) > 0 && !time.Now().Before(due) {
			err := c.checkPorts(ctx, slices.Concat(untried, blocked))
			untried, blocked = c.untriedAndBlocked(ports)
			if due = time.Now().Add(retrySpare); len(blocked) > 0 {
				due = time.Now().Add(retryBlocked)
			}
			if err == nil && len(untried) > 0 {
				continue
			}
		}

		c.warnings.Set(troubles.HostNetwork, "firewall", c.blockedPortsWarning(blocked))
		select { // no timer is needed: a service update arrives at least every repairInterval
		case <-ctx.Done():
		case <-changed:
		case <-c.rulesChanged:
			due = time.Time{}
		}
	}
}

// listeningPorts returns the TCP service ports on which local copies accept connections at the host's address.
func (c *portChecker) listeningPorts(s *servicesSnapshot) (ports []int) {
	for key, l := range s.observer.Ready {
		service, _ := s.view.Service(key.App)
		for name, number := range l.Ports {
			if p, ok := service.Port(name); ok && !l.Own.IsValid() && p.Port().TCP() && c.localCopies.isListening(key, name) {
				ports = append(ports, number)
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

func (c *portChecker) untriedAndBlocked(ports []int) (untried, blocked []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, port := range ports {
		if last, ok := c.outcomes[port]; !ok {
			untried = append(untried, port)
		} else if last.Outcome != api.ReachOpen {
			blocked = append(blocked, port)
		}
	}
	return untried, blocked
}

// checkPorts has another host connect to the given ports, up to the limit of one request, and records the results. It also
// tests one unused port, to notice firewall changes.
func (c *portChecker) checkPorts(ctx context.Context, ports []int) error {
	found, err := c.probeFromOtherHost(ctx, append([]int{c.sparePort}, ports...))
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if found[c.sparePort].Outcome != c.outcomes[c.sparePort].Outcome {
		clear(c.outcomes)
	}
	maps.Copy(c.outcomes, found)
	return nil
}

// probeFromOtherHost asks another host to connect to the given ports here, and returns the result for each. It picks the
// live host that follows this one alphabetically. At most peerapi.MaxTried ports are tested.
func (c *portChecker) probeFromOtherHost(ctx context.Context, ports []int) (map[int]api.PortReach, error) {
	ports = ports[:min(len(ports), peerapi.MaxTried)]
	peers := slices.DeleteFunc(slices.Clone(c.mesh.Pool.Members()), func(m gossip.Member) bool {
		return m.Name == c.mesh.Self.Name || m.Status != gossip.StatusAlive
	})
	next, _ := slices.BinarySearchFunc(peers, c.mesh.Self.Name, func(m gossip.Member, name string) int { return cmp.Compare(m.Name, name) })

	err := errors.New("no other host can try it")
	for i := range min(len(peers), maxHelperHosts) {
		peer := peers[(next+i)%len(peers)]
		var outcomes []string
		requestCtx, cancel := context.WithTimeout(ctx, mesh.TryTimeout+time.Second)
		err = c.mesh.Links.ClientForMember(peer).Post(requestCtx, "/v1/try", nil, peerapi.TryRequest{Ports: ports}, &outcomes)
		cancel()
		if err == nil {
			found := map[int]api.PortReach{}
			for j, outcome := range outcomes[:min(len(outcomes), len(ports))] {
				found[ports[j]] = api.PortReach{Outcome: outcome, From: peer.Name}
			}
			return found, nil
		}
	}
	return nil, err
}

// blockedPortsWarning returns a warning that a firewall blocks the given ports, or "" if there are none.
func (c *portChecker) blockedPortsWarning(blocked []int) string {
	if len(blocked) == 0 {
		return ""
	}
	c.mu.Lock()
	from := c.outcomes[blocked[0]].From
	c.mu.Unlock()
	which := fmt.Sprintf("port %d of a copy", blocked[0])
	if len(blocked) > 1 {
		which = fmt.Sprintf("port %d and other ports of copies", blocked[0])
	}
	return fmt.Sprintf("a firewall keeps host %s from %s; %s", from, which, c.firewallRemedy(from))
}

// firewallRemedy returns advice with a command that opens this host's firewall. If all hosts share one private subnet, the
// command admits that subnet. Otherwise it admits only the blocked host.
func (c *portChecker) firewallRemedy(blockedHost string) string {
	s, _ := c.directory.watch()
	self := ownAddr(c.mesh.Self)
	networks, _ := net.InterfaceAddrs()
	for _, n := range networks {
		prefix, _ := netip.ParsePrefix(n.String())
		if prefix.Addr() == self && self.IsPrivate() &&
			!slices.ContainsFunc(slices.Collect(maps.Values(s.hosts)), func(a netip.Addr) bool { return !prefix.Contains(a) }) {
			return "on " + c.mesh.Self.Name + " run: " + kernel.AllowCommand(prefix.Masked())
		}
	}
	peer := s.hosts[blockedHost]
	return "on " + c.mesh.Self.Name + " run this for each other host: " + kernel.AllowCommand(netip.PrefixFrom(peer, peer.BitLen()))
}

// checkApp checks the ports of an app's ready copies now, and returns the outcomes by copy and port name.
func (c *portChecker) checkApp(ctx context.Context, app string) map[string]map[string]api.PortReach {
	s, _ := c.directory.watch()
	service, _ := s.view.Service(app)
	copies := maps.Clone(s.observer.Ready)
	maps.DeleteFunc(copies, func(key topology.CopyKey, _ names.Listening) bool { return key.App != app })
	var ports []int
	for _, l := range copies {
		if !l.Own.IsValid() {
			ports = slices.AppendSeq(ports, maps.Values(l.Ports))
		}
	}

	found, err := c.probeFromOtherHost(ctx, ports)
	out := map[string]map[string]api.PortReach{}
	for key, l := range copies {
		out[key.String()] = map[string]api.PortReach{}
		for name, number := range l.Ports {
			r := found[number]
			port, _ := service.Port(name)
			switch _, confined := l.Loopback[name]; {
			case l.Own.IsValid() && !confined:
				r = api.PortReach{Outcome: api.ReachUnknown, Why: "a copy with its own network is not tried; ganglion hosts reports a closed link"}
			case r.Outcome == api.ReachOpen && port.Port().TCP() && !l.Own.IsValid():
			case confined:
				r = api.PortReach{Outcome: api.ReachLoopback, Why: peerapi.LoopbackRemedyOf(l, name)}
			case !port.Port().TCP():
				r = api.PortReach{Outcome: api.ReachUnknown, Why: "UDP is not tried"}
			case r.Outcome == "":
				r = api.PortReach{Outcome: api.ReachUnknown, Why: cmp.Or(err, errors.New("the host has too many ports to try")).Error()}
			case r.Outcome == api.ReachRefused && !c.localCopies.isListening(key, name):
				r.Why = fmt.Sprintf("nothing listens at %s", netip.AddrPortFrom(ownAddr(c.mesh.Self), uint16(number)))
			default:
				r.Why = "a firewall blocks it; " + c.firewallRemedy(r.From)
			}
			out[key.String()][name] = r
		}
	}
	return out
}
