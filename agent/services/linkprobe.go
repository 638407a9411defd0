package services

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
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/services/link"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// probeWait is how long the datagrams of a probe may take.
const probeWait = time.Second

// linkProbe has the next host send datagrams to this one, to find out why the link carries nothing.
// It does so once after a change of the link, of one of the two hosts or of this host's firewall,
// and again only while the probe fails.
type linkProbe struct {
	tries *tries
	rules chan struct{} // cap 1: the host's ruleset has changed
}

// probeSubject has all that the outcome of a probe holds for.
type probeSubject struct {
	settings   topology.NetworkSettings
	self, next names.Peer
}

func (p *linkProbe) run(ctx context.Context) {
	var (
		done    probeSubject
		due     bool
		faults  int // in a row
		backoff time.Duration
		retry   <-chan time.Time
	)
	for {
		s, changed := p.tries.directory.watch()
		peers, subject := probePeers(s), probeSubject{}
		if len(peers) > 0 {
			subject = probeSubject{s.view.Network.Settings(), s.view.Self, s.view.Network.Hosts[peers[0]]}
		}
		if subject != done {
			done, due, faults, backoff = subject, true, 0, 0
		}
		if due {
			if len(peers) > 0 && !pause.For(ctx, tryGap) { // the other host makes the same change
				return
			}
			note, err := p.probe(ctx, s, peers, faults > 0)
			due, retry, backoff = false, nil, pause.Doubled(backoff, tryGap, retrySpare)
			switch {
			case err != nil: // no host could send
				retry = time.After(backoff)
			case note == "":
				faults, backoff = 0, 0
			case faults == 0: // one failure may be a lost handshake, or a firewall that is being opened
				faults, due = 1, true
				continue
			default:
				retry = time.After(retryBlocked)
			}
			p.tries.notes.Set(health.HostNetwork, "link probe", note)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-p.rules:
			due = true
		case <-retry:
			due = true
		}
	}
}

// probePeers returns the next live hosts of the link, in the order of names.
func probePeers(s *snapshot) (peers []string) {
	n := s.view.Network
	if n == nil || s.mode != api.ServicesKernel || !n.Linked(s.view.Self) {
		return nil
	}
	hosts := slices.Sorted(maps.Keys(n.Hosts))
	at, _ := slices.BinarySearch(hosts, s.observer.Name)
	for i := 1; i < len(hosts) && len(peers) < tryPeers; i++ {
		if name := hosts[(at+i)%len(hosts)]; n.Linked(n.Hosts[name]) && !s.observer.Down(name) {
			peers = append(peers, name)
		}
	}
	return peers
}

// probe asks the first of peers that can send, and returns the note for the outcome.
func (p *linkProbe) probe(ctx context.Context, s *snapshot, peers []string, ladder bool) (note string, err error) {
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
		peer, _ := gossip.Find(p.tries.mesh.Pool.Members(), name)
		one, cancel := context.WithTimeout(ctx, mesh.TryTimeout)
		err = p.tries.mesh.Links.To(peer).Post(one, "/v1/try/link", nil, api.TryLinkRequest{Nonce: l.Nonce, Ladder: ladder}, &o.sent)
		if cancel(); err != nil {
			continue
		}
		one, cancel = context.WithTimeout(ctx, probeWait)
		o.arrived = l.Await(one, o.sent.MTU)
		cancel()
		o.translated = !isLocal(o.sent.Caller)
		return o.note(func() string { return p.tries.remedy(name) }), ctx.Err()
	}
	return "", err
}

func isLocal(addr netip.Addr) bool {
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
	advertised netip.Addr // of this host
	translated bool       // the peer sees this host at an address that this host does not have
	sent       api.TryLinkResponse
	arrived    link.Arrived
}

// note names the fault and its remedy, or returns "". firewall returns the command that opens this
// host's firewall.
func (o probeOutcome) note(firewall func() string) string {
	const effect = "copies with their own network on other hosts cannot reach those here"
	// WireGuard passes a closed port for as long as a firewall remembers this host's own packets.
	closed := !o.arrived.Port && (o.arrived.Largest == 0 || o.link == topology.LinkWireGuard)
	switch {
	case closed && o.translated && o.sent.Caller != o.advertised:
		return fmt.Sprintf("this host is behind NAT: host %s sees it as %s and cannot reach it at %s, so %s; put all hosts in a VPN, and set advertise to their addresses in it",
			o.peer, o.sent.Caller, o.advertised, effect)
	case closed && o.translated:
		return fmt.Sprintf("this host is behind NAT at %s, and UDP port %d does not reach it from host %s, so %s; forward and open that port, or put all hosts in a VPN",
			o.advertised, o.port, o.peer, effect)
	case closed:
		return fmt.Sprintf("UDP port %d of the link is closed to host %s, so %s; open it in each firewall between them, or run ganglion mesh set link_port=PORT; for its own firewall, %s",
			o.port, o.peer, effect, firewall())
	case o.arrived.Largest == 0:
		return fmt.Sprintf("the link carries nothing from host %s, although UDP port %d is open; check that both hosts report to the leader, and that no firewall filters %s", o.peer, o.port, o.link)
	case o.arrived.Largest >= o.sent.MTU:
		return ""
	}
	works := max(o.arrived.Largest, topology.MinLinkMTU)
	return fmt.Sprintf("the link's MTU is too high: packets of %d bytes from host %s get lost and smaller ones arrive, so connections of copies hang; run: ganglion mesh set link_mtu=%d",
		o.sent.MTU, o.peer, works)
}

// TryLink sends the datagrams of a probe to the host that asks for them.
func (k *Keeper) TryLink(host string, req api.TryLinkRequest) (mtu int, err error) {
	s, _ := k.cfg.Directory.watch()
	n := s.view.Network
	if peer, _ := n.Peer(host); n != nil && n.Linked(peer) && s.mode == api.ServicesKernel && k.cfg.Host.Mode != ModeSimulated {
		return link.Send(s.observer.Addr, peer, n.Port, req.Nonce, req.Ladder)
	}
	return 0, errors.New("this host has no link to it")
}
