package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/link"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// probeArrivalTimeout is how long the datagrams of a link probe may take to arrive.
const probeArrivalTimeout = time.Second

// linkProbe tests the overlay link. It asks another host to send test datagrams to this host, and raises a warning if they
// do not arrive. A test runs whenever the overlay configuration or the local firewall changes. It is repeated only while it
// fails.
type linkProbe struct {
	checker      *portChecker
	rulesChanged chan struct{} // cap 1: the host's ruleset has changed
}

// probeInputs are the facts that a link probe's outcome depends on. A change of any of them triggers a new probe.
type probeInputs struct {
	settings   state.NetworkSettings
	self, next names.Peer
}

func (p *linkProbe) run(ctx context.Context) {
	var (
		probed  probeInputs
		due     bool
		faults  int // consecutive failed probes
		backoff time.Duration
		retry   <-chan time.Time
	)
	for {
		s, changed := p.checker.directory.watch()
		peers, inputs := pickProbeSenders(s), probeInputs{}
		if len(peers) > 0 {
			inputs = probeInputs{s.view.Network.Settings(), s.view.Self, s.view.Network.Hosts[peers[0]]}
		}
		if inputs != probed {
			probed, due, faults, backoff = inputs, true, 0, 0
		}

		if due {
			if len(peers) > 0 && !sleep.For(ctx, checkGap) { // give the other host time to apply new overlay settings too
				return
			}
			note, err := p.probe(ctx, s, peers, faults > 0)
			due, retry, backoff = false, nil, doubling.Next(backoff, checkGap, retrySpare)
			switch {
			case err != nil: // no other host could send the probe
				retry = time.After(backoff)
			case note == "":
				faults, backoff = 0, 0
			case faults == 0: // one failure may be a lost handshake, or a firewall that is being opened
				faults, due = 1, true
				continue
			default:
				retry = time.After(retryBlocked)
			}
			p.checker.warnings.Set(troubles.HostNetwork, "link probe", note)
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-p.rulesChanged:
			due = true
		case <-retry:
			due = true
		}
	}
}

// pickProbeSenders returns up to maxHelperHosts hosts that can send a link probe to this host: the next ones in name order that
// are alive and on the overlay link.
func pickProbeSenders(s *servicesSnapshot) (peers []string) {
	n := s.view.Network
	if n == nil || s.mode != api.ServicesKernel || !n.Linked(s.view.Self) {
		return nil
	}
	hosts := slices.Sorted(maps.Keys(n.Hosts))
	at, _ := slices.BinarySearch(hosts, s.observer.Name)
	for i := 1; i < len(hosts) && len(peers) < maxHelperHosts; i++ {
		if name := hosts[(at+i)%len(hosts)]; n.Linked(n.Hosts[name]) && !s.observer.Down(name) {
			peers = append(peers, name)
		}
	}
	return peers
}

// probe asks peers in turn until one sends test datagrams to this host. It returns a warning that describes the fault, if
// any. If varySizes is set, the peer sends datagrams of several sizes, to find the largest that arrives.
func (p *linkProbe) probe(ctx context.Context, s *servicesSnapshot, peers []string, varySizes bool) (warning string, err error) {
	if len(peers) == 0 {
		return "", nil
	}
	l, err := link.Listen()
	if err != nil {
		return "", err
	}
	defer l.Close()

	for _, name := range peers {
		o := probeOutcome{peer: name, port: s.view.Network.Port, link: s.view.Network.Link, advertised: s.view.Self.Addr}
		peer, _ := gossip.Find(p.checker.mesh.Pool.Members(), name)
		stepCtx, cancel := context.WithTimeout(ctx, mesh.TryTimeout)
		err = p.checker.mesh.Links.ClientForMember(peer).Post(stepCtx, "/v1/try/link", nil, peerapi.TryLinkRequest{Nonce: l.Nonce, Ladder: varySizes}, &o.sent)
		if cancel(); err != nil {
			continue
		}

		stepCtx, cancel = context.WithTimeout(ctx, probeArrivalTimeout)
		o.arrived = l.Await(stepCtx, o.sent.MTU)
		cancel()
		o.behindNAT = !isLocalAddr(o.sent.Caller)
		return o.describeFault(func() string { return p.checker.firewallRemedy(name) }), ctx.Err()
	}
	return "", err
}

func isLocalAddr(addr netip.Addr) bool {
	list, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(list, func(a net.Addr) bool {
		prefix, _ := netip.ParsePrefix(a.String())
		return prefix.Addr() == addr
	})
}

// probeOutcome is the result of a probe that another host has sent.
type probeOutcome struct {
	peer       string
	link       string
	port       int
	advertised netip.Addr // the address that this host advertises
	behindNAT  bool       // the peer sees this host at an address that this host does not have
	sent       peerapi.TryLinkResponse
	arrived    link.ProbeResult
}

// describeFault describes the link's fault and how to fix it, or returns "" if the link works. The callback supplies
// instructions for opening this host's firewall.
func (o probeOutcome) describeFault(firewallAdvice func() string) string {
	const effect = "copies with their own network on other hosts cannot reach those here"
	// With WireGuard, report a closed port even if tunnel traffic arrives. That traffic may pass only because a stateful
	// firewall treats it as a reply to this host's packets.
	closed := !o.arrived.Port && (o.arrived.Largest == 0 || o.link == state.LinkWireGuard)
	switch {
	case closed && o.behindNAT && o.sent.Caller != o.advertised:
		return fmt.Sprintf("this host is behind NAT: host %s sees it as %s and cannot reach it at %s, so %s; "+
			"put all hosts in a VPN, and set advertise to their addresses in it",
			o.peer, o.sent.Caller, o.advertised, effect)
	case closed && o.behindNAT:
		return fmt.Sprintf("this host is behind NAT at %s, and UDP port %d does not reach it from host %s, so %s; "+
			"forward and open that port, or put all hosts in a VPN",
			o.advertised, o.port, o.peer, effect)
	case closed:
		return fmt.Sprintf("UDP port %d of the link is closed to host %s, so %s; "+
			"open it in each firewall between them, or run ganglion mesh set link_port=PORT; for its own firewall, %s",
			o.port, o.peer, effect, firewallAdvice())
	case o.arrived.Largest == 0:
		return fmt.Sprintf("the link carries nothing from host %s, although UDP port %d is open; "+
			"check that both hosts report to the leader, and that no firewall filters %s", o.peer, o.port, o.link)
	case o.arrived.Largest >= o.sent.MTU:
		return ""
	}

	works := max(o.arrived.Largest, state.MinLinkMTU)
	return fmt.Sprintf("the link's MTU is too high: packets of %d bytes from host %s get lost and smaller ones arrive, "+
		"so connections of copies hang; run: ganglion mesh set link_mtu=%d",
		o.sent.MTU, o.peer, works)
}

// TryLink sends test datagrams to the named host, which has requested them to test its overlay link. It returns the link's
// MTU.
func (m *Manager) TryLink(host string, req peerapi.TryLinkRequest) (mtu int, err error) {
	s, _ := m.cfg.Directory.watch()
	n := s.view.Network
	if peer, _ := n.Peer(host); n != nil && n.Linked(peer) && s.mode == api.ServicesKernel && m.cfg.Host.Mode != ModeSimulated {
		return link.SendProbePackets(s.observer.Addr, peer, n.Port, req.Nonce, req.Ladder)
	}
	return 0, errors.New("this host has no link to it")
}
