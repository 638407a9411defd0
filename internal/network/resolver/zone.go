// Package resolver gives service addresses their names on one host: in a block of /etc/hosts,
// and in a DNS server for the mesh's zone, which it makes known to systemd-resolved.
package resolver

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const (
	ttlFixed    = 60 // TTL in seconds of service addresses
	ttlVolatile = 2  // TTL in seconds for negative answers and for addresses that can change
	udpSize     = 1232

	labelCopies = "copies" // DNS label for an app's ready copies, as in copies.web.main.internal
	labelPeers  = "peers"  // DNS label for the fixed addresses of an app's copies, as in peers.db.main.internal
	labelHost   = "host"   // DNS label for hosts, as in h1.host.main.internal
)

// Zone holds the DNS names of a mesh at one moment. It is immutable.
type Zone struct {
	Name  string // the zone's domain name, such as main.internal
	View  names.View
	Hosts map[string]netip.Addr
}

// nameOf returns the name of a service address, without the final dot.
func (z Zone) nameOf(s names.Service) string {
	if key, ok := state.ParsePeerService(s.App); ok {
		return state.PeerName(key.N, key.App+"."+z.Name)
	}
	return s.App + "." + z.Name
}

// ReverseZones returns the zones of the reverse names of the service addresses, without the
// final dot: the IPv6 range, or each IPv4 /24 that is in use.
func (z Zone) ReverseZones() (zones []string) {
	for _, s := range z.View.Services {
		name, _ := dns.ReverseAddr(s.Addr.String())
		host := 1
		if s.Addr.Is6() {
			host = (128 - z.View.Range.Bits()) / 4
		}
		zones = append(zones, strings.Join(dns.SplitDomainName(name)[host:], "."))
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// Answer returns the reply to a query. It is never truncated.
func (z Zone) Answer(query *dns.Msg) *dns.Msg { return z.answer(query, z.lookup) }

// answer builds the reply to a query from the records that lookup returns.
func (z Zone) answer(query *dns.Msg, lookup func(name string) (apex string, records []dns.RR, exists bool)) *dns.Msg {
	m := new(dns.Msg)
	if len(query.Question) != 1 || query.Opcode != dns.OpcodeQuery {
		return m.SetRcode(query, dns.RcodeNotImplemented)
	}
	m.SetReply(query) // keeps the asker's upper and lower case
	if opt := query.IsEdns0(); opt != nil {
		if m.SetEdns0(udpSize, false); opt.Version() != 0 {
			m.Rcode = dns.RcodeBadVers
			return m
		}
	}

	q := query.Question[0]
	apex, records, exists := lookup(strings.ToLower(q.Name))
	if apex == "" || q.Qclass != dns.ClassINET {
		m.Rcode = dns.RcodeRefused
		return m
	}

	m.Authoritative = true
	for _, rr := range records {
		if h := rr.Header(); h.Rrtype == q.Qtype || q.Qtype == dns.TypeANY {
			h.Name = q.Name
			m.Answer = append(m.Answer, rr)
		}
	}
	// A name that exists but has no record of the requested type must not get NXDOMAIN: musl would fail the whole lookup.
	if !exists {
		m.Rcode = dns.RcodeNameError
	}
	if len(m.Answer) == 0 {
		m.Ns = []dns.RR{z.soaRecord(apex)}
	}
	return m
}

// lookup returns all records of a name, and the apex of its zone. The apex is empty for a name
// of another zone.
func (z Zone) lookup(name string) (apex string, records []dns.RR, exists bool) {
	if apex = z.Name + "."; dns.IsSubDomain(apex, name) {
		labels := dns.SplitDomainName(name)
		if labels = labels[:len(labels)-dns.CountLabel(apex)]; len(labels) == 0 {
			return apex, []dns.RR{z.soaRecord(apex)}, true
		}
		records, exists = z.lookupForward(labels)
		return apex, records, exists
	}

	if !strings.HasSuffix(name, ".arpa.") {
		return "", nil, false
	}
	for _, zone := range z.ReverseZones() {
		if apex = zone + "."; name == apex {
			return apex, []dns.RR{z.soaRecord(apex)}, true
		} else if dns.IsSubDomain(apex, name) {
			records = z.lookupReverse(name)
			return apex, records, records != nil
		}
	}
	return "", nil, false
}

// lookupForward returns the address or SRV records of a name, given its labels within the zone.
func (z Zone) lookupForward(labels []string) (records []dns.RR, exists bool) {
	last := labels[len(labels)-1]
	if addr, ok := z.Hosts[labels[0]]; ok && len(labels) == 2 && last == labelHost {
		return []dns.RR{addressRecord(addr, ttlVolatile)}, true
	}

	s, ok := z.View.Service(last)
	switch {
	case !ok:
		return nil, len(labels) == 1 && last == labelHost
	case len(labels) == 1:
		return []dns.RR{addressRecord(s.Addr, ttlFixed)}, true
	case len(labels) == 2 && labels[0] == labelCopies:
		return recordsForReadyCopies(s), true
	case len(labels) == 2 && labels[0] == labelPeers:
		for _, addr := range z.View.Peers(s.App) {
			records = append(records, addressRecord(addr, ttlVolatile))
		}
		return records, records != nil
	case len(labels) == 2:
		return nil, labels[0] == "_tcp" || labels[0] == "_udp"
	case len(labels) == 3 && labels[1] == labelCopies:
		records = z.recordsForOneCopy(s, labels[0])
		return records, records != nil
	case len(labels) == 3:
		return z.srvRecords(s, labels[0], labels[1])
	}
	return nil, false
}

// recordsForReadyCopies returns the addresses of the ready copies: their own, or those of their hosts.
func recordsForReadyCopies(s names.Service) (records []dns.RR) {
	seen := map[netip.Addr]bool{}
	for _, p := range s.Ports {
		for _, b := range p.Backends {
			if addr := b.Addr.Addr(); !seen[addr] {
				seen[addr] = true
				records = append(records, addressRecord(addr, ttlVolatile))
			}
		}
	}
	return records
}

// recordsForOneCopy resolves the name of a single copy, such as 2.copies.db. It returns the copy's stable address, if the app
// sets peers = true. Otherwise it returns the copy's overlay address, provided that the copy has one and is ready.
func (z Zone) recordsForOneCopy(s names.Service, copyNumber string) []dns.RR {
	for peer, addr := range z.View.Peers(s.App) {
		if strconv.Itoa(peer) == copyNumber {
			return []dns.RR{addressRecord(addr, ttlFixed)}
		}
	}
	for _, p := range s.Ports {
		for _, b := range p.Backends {
			if z.isCopyAddr(b.Addr.Addr()) && strconv.Itoa(b.N) == copyNumber {
				return []dns.RR{addressRecord(b.Addr.Addr(), ttlVolatile)}
			}
		}
	}
	return nil
}

// isCopyAddr reports whether addr belongs to the overlay network from which copies get their IP addresses.
func (z Zone) isCopyAddr(addr netip.Addr) bool {
	return z.View.Network != nil && z.View.Network.Range.Contains(addr)
}

// targetName returns the DNS name of a backend, for SRV and PTR records.
func (z Zone) targetName(service string, b names.Backend) string {
	if key, _ := state.ParsePeerService(service); z.isCopyAddr(b.Addr.Addr()) {
		return state.PeerName(b.N, key.App+"."+z.Name+".")
	}
	return b.Host + "." + labelHost + "." + z.Name + "."
}

// srvRecords returns the SRV records for _PORT._PROTOCOL.APP, with the actual ports of the ready copies.
func (z Zone) srvRecords(s names.Service, port, protocol string) (records []dns.RR, exists bool) {
	name, marked := strings.CutPrefix(port, "_")
	p, ok := s.Port(name)
	if !marked || !ok || !(protocol == "_tcp" && p.Port().TCP() || protocol == "_udp" && p.Port().UDP()) {
		return nil, false
	}
	for _, b := range p.Backends {
		if z.Hosts[b.Host] == b.Addr.Addr() || !b.Addr.Addr().IsLoopback() { // skip loopback-only backends, which the host's name would not reach
			records = append(records, &dns.SRV{
				Hdr: recordHeader(dns.TypeSRV, ttlVolatile), Weight: 1, Port: b.Addr.Port(), Target: z.targetName(s.App, b),
			})
		}
	}
	return records, true
}

func (z Zone) lookupReverse(name string) []dns.RR {
	for _, s := range z.View.Services {
		if reverse, _ := dns.ReverseAddr(s.Addr.String()); reverse == name {
			return []dns.RR{&dns.PTR{Hdr: recordHeader(dns.TypePTR, ttlFixed), Ptr: z.nameOf(s) + "."}}
		}
	}
	return nil
}

func (z Zone) soaRecord(apex string) dns.RR {
	soa := &dns.SOA{
		Hdr: recordHeader(dns.TypeSOA, ttlVolatile), Ns: z.Name + ".", Mbox: "root." + z.Name + ".",
		Serial: 1, Refresh: ttlFixed, Retry: ttlFixed, Expire: ttlFixed, Minttl: ttlVolatile,
	}
	soa.Hdr.Name = apex
	return soa
}

func addressRecord(addr netip.Addr, ttl uint32) dns.RR {
	if addr.Is4() {
		return &dns.A{Hdr: recordHeader(dns.TypeA, ttl), A: addr.AsSlice()}
	}
	return &dns.AAAA{Hdr: recordHeader(dns.TypeAAAA, ttl), AAAA: addr.AsSlice()}
}

func recordHeader(kind uint16, ttl uint32) dns.RR_Header {
	return dns.RR_Header{Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}
