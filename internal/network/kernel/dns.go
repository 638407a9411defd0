package kernel

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/flows"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// DNS failover for copies. The agent's DNS server sends heartbeat datagrams to itself. An nftables rule matches each one and
// refreshes an expiring entry in the set "dns-alive". Queries go to the agent while that entry exists, and otherwise to the
// host's name server. Refreshing the entry through netlink would wake every program that watches the ruleset.
const (
	DNSAlive = ""  // payload of a heartbeat; the nftables rule recognizes it by its length of zero
	DNSGone  = "x" // payload of the datagram that signals that the agent's DNS server stops

	// DNSLapse is how long after the last DNSAlive datagram the kernel still sends queries to the agent.
	DNSLapse = 5 * time.Second

	priorityDNS  = priorityTranslate - 1
	dynsetDelete = 2 // NFT_DYNSET_OP_DELETE
)

// SetFallbackDNSServer sets the name server that gets the copies' queries while no agent answers; the zero Addr means none. A change
// makes the next Apply replace the table.
func (b *Balancer) SetFallbackDNSServer(server netip.Addr) {
	if server != b.fallback {
		b.fallback = server
		b.needsReplace.Store(true)
	}
}

// addDNS adds the chains that redirect the copies' DNS queries to the agent, or to the fallback server while the agent is
// down. It does nothing if the host has no subnet for its copies.
func (r *ruleset) addDNS(self names.Peer, fallback netip.Addr) {
	if !self.Block.IsValid() {
		return
	}
	alive := &nftables.Set{Table: r.table, Name: "dns-alive", KeyType: nftables.TypeEtherType, Dynamic: true, HasTimeout: true, Timeout: DNSLapse}
	r.err = cmp.Or(r.err, r.conn.AddSet(alive, nil))
	// The set needs just one key, but the nft tool cannot list a rule whose key is a literal. So use the packet's EtherType,
	// which never varies here.
	element := exprList(&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: reg})
	gateway := self.Gateway().AsSlice()
	field := func(offset uint32, value int) []expr.Any { // matches a 16-bit field of the UDP header
		return append(exprList(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2}), equals(bigEndianUint16(value))...)
	}
	to := func(addr []byte, port int) []expr.Any {
		return []expr.Any{
			&expr.Immediate{Register: reg, Data: addr}, &expr.Immediate{Register: reg + 1, Data: bigEndianUint16(port)},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: reg, RegProtoMin: reg + 1, Specified: true},
		}
	}
	const sourcePort, destinationPort, udpLength, udpHeader = 0, 2, 4, 8

	var rules [][]expr.Any
	for _, proto := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
		query := slices.Concat(r.loadDaddr(), equals(self.Resolver().AsSlice()), matchDestPort(proto, 53),
			matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), addrIn(saddrOffset, expr.CmpOpEq, self.Block))
		if !fallback.IsValid() {
			rules = append(rules, slices.Concat(query, to(gateway, netns.DNSPort)))
			continue
		}
		rules = append(rules,
			slices.Concat(query, matchInternalOnlySender(), to(gateway, netns.DNSPort)),
			slices.Concat(query, element, exprList(&expr.Lookup{SourceRegister: reg, SetName: alive.Name, SetID: alive.ID}), to(gateway, netns.DNSPort)),
			slices.Concat(query, to(fallback.AsSlice(), 53)))
	}
	r.addBaseChain("dns-prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, priorityDNS, rules...)

	// Match the datagrams that the agent's DNS server sends to show that it is alive or stopping, and update the set. Then
	// drop them, so that they create no conntrack entry. Otherwise this NAT chain would see only the first one.
	signal := func(payload string, operation uint32) []expr.Any {
		return slices.Concat(r.loadDaddr(), equals(gateway), matchProtocol(unix.IPPROTO_UDP),
			field(sourcePort, netns.DNSPort), field(destinationPort, netns.DNSPort), field(udpLength, udpHeader+len(payload)), element,
			exprList(&expr.Dynset{SrcRegKey: reg, SetName: alive.Name, SetID: alive.ID, Operation: operation}), drop())
	}
	r.addBaseChain("dns-output", nftables.ChainTypeNAT, nftables.ChainHookOutput,
		priorityDNS, signal(DNSAlive, unix.NFT_DYNSET_OP_UPDATE), signal(DNSGone, dynsetDelete))
}

func bigEndianUint16(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

// EndDNSFlows deletes conntrack entries of the copies' UDP DNS queries: those that lead to the agent if toAgent is set, and
// otherwise all the rest. A client such as nginx keeps its socket, and would stay with the server that it reached first.
func EndDNSFlows(self names.Peer, toAgent bool) error {
	queries := func(f flows.Flow) bool {
		return f.Protocol == unix.IPPROTO_UDP && f.Dest.Addr() == self.Resolver() && (f.Server.Port() == netns.DNSPort) == toAgent
	}
	if err := flows.Delete(unix.AF_INET, queries, nil); err != nil {
		return fmt.Errorf("delete conntrack entries of DNS queries: %w", err)
	}
	return nil
}
