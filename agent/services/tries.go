package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/services/kernel"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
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
	own          *localCopyInspector
	directory    *Directory
	notes        *mesh.Notes
	sparePort    int
	rulesChanged chan struct{} // cap 1: the host's ruleset has changed

	mu       sync.Mutex
	outcomes map[int]api.PortReach // the latest outcome by port number
}

func (t *portChecker) run(ctx context.Context) {
	var due time.Time // time of the next round of port checks, unless a new port appears earlier
	for sleep.For(ctx, checkGap) {
		s, changed := t.directory.watch()
		ports := t.listeningPorts(s)
		untried, blocked := t.untriedAndBlocked(ports)
		if len(untried) > 0 || len(ports) > 0 && !time.Now().Before(due) {
			err := t.checkPorts(ctx, slices.Concat(untried, blocked))
			untried, blocked = t.untriedAndBlocked(ports)
			if due = time.Now().Add(retrySpare); len(blocked) > 0 {
				due = time.Now().Add(retryBlocked)
			}
			if err == nil && len(untried) > 0 {
				continue
			}
		}

		t.notes.Set(health.HostNetwork, "firewall", t.blockedPortsNote(blocked))
		select { // no timer is needed: a service update arrives at least every repairInterval
		case <-ctx.Done():
		case <-changed:
		case <-t.rulesChanged:
			due = time.Time{}
		}
	}
}

// listeningPorts returns the TCP service ports on which local copies accept connections at the host's address.
func (t *portChecker) listeningPorts(s *snapshot) (ports []int) {
	for key, l := range s.observer.Ready {
		service, _ := s.view.Service(key.App)
		for name, number := range l.Ports {
			if p, ok := service.Port(name); ok && !l.Own.IsValid() && p.Port().TCP() && t.own.isListening(key, name) {
				ports = append(ports, number)
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

func (t *portChecker) untriedAndBlocked(ports []int) (untried, blocked []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, port := range ports {
		if last, ok := t.outcomes[port]; !ok {
			untried = append(untried, port)
		} else if last.Outcome != api.ReachOpen {
			blocked = append(blocked, port)
		}
	}
	return untried, blocked
}

// checkPorts has another host connect to the given ports, up to the limit of one request, and records the results. It also
// tests one unused port, to notice firewall changes.
func (t *portChecker) checkPorts(ctx context.Context, ports []int) error {
	found, err := t.probeFromOtherHost(ctx, append([]int{t.sparePort}, ports...))
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if found[t.sparePort].Outcome != t.outcomes[t.sparePort].Outcome {
		clear(t.outcomes)
	}
	maps.Copy(t.outcomes, found)
	return nil
}

// probeFromOtherHost asks another host to connect to the given ports here, and returns the result for each. It picks the
// live host that follows this one alphabetically. At most api.MaxTried ports are tested.
func (t *portChecker) probeFromOtherHost(ctx context.Context, ports []int) (map[int]api.PortReach, error) {
	ports = ports[:min(len(ports), api.MaxTried)]
	peers := slices.DeleteFunc(slices.Clone(t.mesh.Pool.Members()), func(m gossip.Member) bool {
		level, _ := strconv.Atoi(m.Tags[mesh.TagLevel])
		return m.Name == t.mesh.Self.Name || m.Status != gossip.StatusAlive || level < topology.ServiceLevel
	})
	next, _ := slices.BinarySearchFunc(peers, t.mesh.Self.Name, func(m gossip.Member, name string) int { return cmp.Compare(m.Name, name) })

	err := errors.New("no other host can try it")
	for i := range min(len(peers), maxHelperHosts) {
		peer := peers[(next+i)%len(peers)]
		var outcomes []string
		requestCtx, cancel := context.WithTimeout(ctx, mesh.TryTimeout+time.Second)
		err = t.mesh.Links.To(peer).Post(requestCtx, "/v1/try", nil, api.TryRequest{Ports: ports}, &outcomes)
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

// blockedPortsNote returns a warning that a firewall blocks the given ports, or "" if there are none.
func (t *portChecker) blockedPortsNote(blocked []int) string {
	if len(blocked) == 0 {
		return ""
	}
	t.mu.Lock()
	from := t.outcomes[blocked[0]].From
	t.mu.Unlock()
	which := fmt.Sprintf("port %d of a copy", blocked[0])
	if len(blocked) > 1 {
		which = fmt.Sprintf("port %d and other ports of copies", blocked[0])
	}
	return fmt.Sprintf("a firewall keeps host %s from %s; %s", from, which, t.firewallRemedy(from))
}

// firewallRemedy returns advice with a command that opens this host's firewall. If all hosts share one private subnet, the
// command admits that subnet. Otherwise it admits only the blocked host.
func (t *portChecker) firewallRemedy(from string) string {
	s, _ := t.directory.watch()
	self := ownAddr(t.mesh.Self)
	networks, _ := net.InterfaceAddrs()
	for _, n := range networks {
		prefix, _ := netip.ParsePrefix(n.String())
		if prefix.Addr() == self && self.IsPrivate() && !slices.ContainsFunc(slices.Collect(maps.Values(s.hosts)), func(a netip.Addr) bool { return !prefix.Contains(a) }) {
			return "on " + t.mesh.Self.Name + " run: " + kernel.AllowCommand(prefix.Masked())
		}
	}
	peer := s.hosts[from]
	return "on " + t.mesh.Self.Name + " run this for each other host: " + kernel.AllowCommand(netip.PrefixFrom(peer, peer.BitLen()))
}

// checkApp checks the ports of an app's ready copies now, and returns the outcomes by copy and port name.
func (t *portChecker) checkApp(ctx context.Context, app string) map[string]map[string]api.PortReach {
	s, _ := t.directory.watch()
	service, _ := s.view.Service(app)
	copies := maps.Clone(s.observer.Ready)
	maps.DeleteFunc(copies, func(key topology.CopyKey, _ names.Listening) bool { return key.App != app })
	var ports []int
	for _, l := range copies {
		if !l.Own.IsValid() {
			ports = slices.AppendSeq(ports, maps.Values(l.Ports))
		}
	}

	found, err := t.probeFromOtherHost(ctx, ports)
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
				r = api.PortReach{Outcome: api.ReachLoopback, Why: api.LoopbackRemedyOf(l, name)}
			case !port.Port().TCP():
				r = api.PortReach{Outcome: api.ReachUnknown, Why: "UDP is not tried"}
			case r.Outcome == "":
				r = api.PortReach{Outcome: api.ReachUnknown, Why: cmp.Or(err, errors.New("the host has too many ports to try")).Error()}
			case r.Outcome == api.ReachRefused && !t.own.isListening(key, name):
				r.Why = fmt.Sprintf("nothing listens at %s", netip.AddrPortFrom(ownAddr(t.mesh.Self), uint16(number)))
			default:
				r.Why = "a firewall blocks it; " + t.firewallRemedy(r.From)
			}
			out[key.String()][name] = r
		}
	}
	return out
}
