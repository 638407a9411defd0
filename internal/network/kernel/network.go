package kernel

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

const (
	// allowedPacketMark is the packet mark bit that the routing rules require before they forward a packet to a copy. markNoRetry uses
	// the same bit in the connection mark. Tailscale, Calico, Cilium, kube-proxy and CNI use other bits.
	allowedPacketMark = 0x1000

	priorityGuard   = -310 // anti-spoofing chains, which run before conntrack
	priorityIsolate = -120 // isolation chains, which run after conntrack and before destination NAT
	priorityAdmit   = -40  // the chain that marks permitted packets, which runs after destination NAT
	priorityForward = -10
)

var loopbackRange = netip.MustParsePrefix("127.0.0.0/8")

// networkLayout holds the facts about the copies' network on which the base chains depend. A change replaces the whole
// table.
type networkLayout struct {
	copyRange       netip.Prefix
	block           netip.Prefix
	port            int  // UDP port of the link between hosts
	unauthenticated bool // the link does not authenticate its packets
	uplinks         []string
	sources         []netip.Prefix // source prefixes for which the host has its own routing rules
	privateRanges   string         // the setting private_ranges
}

func layoutOf(view names.View, uplinks []string) networkLayout {
	if view.Network == nil {
		return networkLayout{privateRanges: view.Access.PrivateRanges}
	}
	return networkLayout{
		view.Network.Range, view.Self.Block, view.Network.Port,
		view.Network.Link == state.LinkVXLAN && len(view.Network.Hosts) > 1, uplinks, nil, view.Access.PrivateRanges,
	}
}

func (l networkLayout) equal(o networkLayout) bool {
	return l.copyRange == o.copyRange && l.block == o.block && l.port == o.port && l.unauthenticated == o.unauthenticated &&
		l.privateRanges == o.privateRanges && slices.Equal(l.uplinks, o.uplinks) && slices.Equal(l.sources, o.sources)
}

func (l networkLayout) gateway() netip.Addr { return names.Peer{Block: l.block}.Gateway() }

// addNetwork adds the app-independent nftables sets and chains for copies that have their own network. DESIGN.md of package
// services follows a packet through them.
func (r *ruleset) addNetwork() {
	if !r.network.copyRange.IsValid() {
		return
	}
	for _, name := range []string{setSenders, setInternal, setHosts, setRefers, setPublished, setBound} {
		r.err = cmp.Or(r.err, r.conn.AddSet(r.nftSetByName(name), nil))
	}

	var same []nftables.SetElement
	for a := r.network.gateway().Next(); r.network.block.Contains(a); a = a.Next() {
		same = append(same, nftables.SetElement{Key: slices.Concat(a.AsSlice(), a.AsSlice())})
	}
	r.err = cmp.Or(r.err, r.conn.AddSet(r.nftSetByName(setSame), same))

	r.addSpoofGuard()
	r.addVXLANSourceFilter()
	r.addIsolation()
	r.addPacketMarkingChains()
	r.addForwardChain()

	r.addRegularChain(chainRanges)
	r.addRegularChain("published",
		slices.Concat(exprList(loadAddr(firstWord, daddrOffset)), loadProtoPort(firstWord+1), applyVerdictMap(setBound)),
		slices.Concat(loadProtoPort(firstWord), applyVerdictMap(setPublished)),
		goTo(chainRanges))
	r.addSourceNATToCopies()
}

// PublicClient is the address that a copy sees in place of a public client whose connection another host has forwarded. It is
// in the block of the retired 6to4 relays (RFC 7526): no client has it, and programs do not take it for a private address, as
// some do with the ranges for documentation and benchmarks.
const PublicClient = "192.88.99.99"

// addSourceNATToCopies adds the chain that changes the source of a packet to a copy, if the answer would miss this host.
//
// The link carries only addresses of the hosts' blocks. So a public client becomes names.Peer.PublicSource on the host that
// it has called, and PublicClient on the host of the copy.
func (r *ruleset) addSourceNATToCopies() {
	toGateway := sourceNAT(r.network.gateway())
	r.addRegularChain("to-other-hosts", append(r.rulesForPrivateSources(toGateway), sourceNAT(names.Peer{Block: r.network.block}.PublicSource()))...)

	anyBlock := net.CIDRMask(r.network.copyRange.Bits(), 32)
	anyBlock[3] = math.MaxUint8
	fromPublicSource := append(exprList(loadAddr(reg, saddrOffset)), maskedEquals(anyBlock, names.Peer{Block: r.network.copyRange}.PublicSource().AsSlice())...)
	r.addRegularChain("to-copies",
		slices.Concat(matchLocalAddr(&expr.Fib{FlagSADDR: true}), toGateway),
		slices.Concat([]expr.Any{loadAddr(firstWord, saddrOffset), loadAddr(firstWord+1, daddrOffset)}, matchSetMember(setSame), toGateway),
		slices.Concat(matchLinkName(expr.MetaKeyOIFNAME, expr.CmpOpEq, netns.MeshLink), addrIn(saddrOffset, expr.CmpOpNeq, r.network.copyRange), goTo("to-other-hosts")),
		slices.Concat(fromPublicSource, sourceNAT(netip.MustParseAddr(PublicClient))))
}

func sourceNAT(to netip.Addr) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg, Data: to.AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(familyOf(to).table), RegAddrMin: reg},
	}
}

// addSpoofGuard adds the chains that drop packets whose addresses cannot occur on the interface that they came from.
func (r *ruleset) addSpoofGuard() {
	r.addRegularChain("from-copies",
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, loopbackRange), drop()), // the copies' interfaces have route_localnet set, so the kernel would allow this
		slices.Concat(exprList(&expr.Fib{Register: reg, FlagSADDR: true, FlagIIF: true, ResultOIF: true}), equals(nativeUint32(0)), drop()))
	r.addBaseChain("guard-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityGuard,
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), goTo("from-copies")),
		slices.Concat(matchLinkName(expr.MetaKeyIIFNAME, expr.CmpOpEq, "lo"), accept()),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copyRange), drop()),
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, r.network.copyRange), drop()))
}

// addVXLANSourceFilter protects the VXLAN tunnel between hosts, which has no authentication. It drops packets for the tunnel's UDP
// port unless they come from a host of the mesh. With WireGuard it does nothing.
func (r *ruleset) addVXLANSourceFilter() {
	if r.network.unauthenticated {
		stranger := []expr.Any{loadAddr(firstWord, saddrOffset), &expr.Lookup{SourceRegister: firstWord, SetName: setHosts, Invert: true}}
		r.addBaseChain("guard-input", nftables.ChainTypeFilter, nftables.ChainHookInput, priorityGuard,
			slices.Concat(matchDestPort(unix.IPPROTO_UDP, uint16(r.network.port)), stranger, drop()))
	}
}

// addIsolation adds the chains that isolate app networks. They refuse connections from this host's copies to apps in other
// networks. An app whose networks are all internal also cannot connect to the outside.
func (r *ruleset) addIsolation() {
	r.addRegularChain("isolate",
		slices.Concat(r.loadDaddr(), equals(r.network.gateway().AsSlice()), matchInternalOnlySender(), goTo(chainRefuse)),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, netip.PrefixFrom(r.network.block.Addr(), 31)), accept()), // resolver and gateway
		slices.Concat([]expr.Any{&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}, loadAddr(firstWord+1, daddrOffset)},
			matchSetMember(setRefers), accept()),
		slices.Concat(exprList(&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}), applyVerdictMap(setSenders)),
		goTo(chainRefuse))
	r.addBaseChain("isolate-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityIsolate,
		slices.Concat(matchCtState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept()),
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), accept()),
		slices.Concat(matchCtState(expr.CtStateBitINVALID), drop()), // an invalid packet would skip NAT and be answered with a reset
		r.ruleToRejectProbePort(),
		slices.Concat(matchLinkName(expr.MetaKeyIIFNAME, expr.CmpOpEq, netns.MeshLink), accept()),
		slices.Concat(matchDestPort(unix.IPPROTO_UDP, uint16(r.network.port)), drop()), // a copy must not inject packets into the tunnel between hosts
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.serviceRange), goTo("isolate")),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copyRange), goTo("isolate")),
		slices.Concat(matchInternalOnlySender(), goTo(chainRefuse)))
}

// matchInternalOnlySender matches the packets of copies whose networks are all internal.
func matchInternalOnlySender() []expr.Any {
	return append(exprList(&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}), matchSetMember(setInternal)...)
}

// addPacketMarkingChains adds the chains that set allowedPacketMark on the packets that may be routed to or from copies; see isolationRoutingRules.
func (r *ruleset) addPacketMarkingChains() {
	r.addBaseChain("admit-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityAdmit, append(r.addReplyRoutingChain(),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copyRange), markPacket(), accept()),
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), accept()),
		// Refuse new connections to the host's loopback: an app there could not answer a copy.
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, loopbackRange), matchCtState(expr.CtStateBitNEW), goTo(chainRefuse)),
		markPacket())...)
	r.addBaseChain("admit-output", nftables.ChainTypeFilter, nftables.ChainHookOutput, priorityIsolate,
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, loopbackRange), compareDNATBit(expr.CmpOpNeq), markPacket()))
}

// addForwardChain adds the forward chain. It lets other networks reach only published ports, and keeps the host from acting as
// their router.
func (r *ruleset) addForwardChain() {
	var leaving [][]expr.Any
	for _, name := range r.network.uplinks {
		from := matchLinkName(expr.MetaKeyIIFNAME, expr.CmpOpEq, name)
		if l, err := netlink.LinkByName(name); err == nil && l.Type() == "bridge" { // with br_netfilter, frames within a bridge pass this chain too; do not drop them
			from = append(from, matchLinkName(expr.MetaKeyOIFNAME, expr.CmpOpNeq, name)...)
		}
		leaving = append(leaving, slices.Concat(from, compareDNATBit(expr.CmpOpEq), drop()))
	}

	r.addRegularChain("leaving", leaving...)
	r.addRegularChain("clamp",
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq),
			matchOurLink(expr.MetaKeyOIFNAME, expr.CmpOpNeq), exprList(&expr.Verdict{Kind: expr.VerdictReturn})),
		clampMSS())
	r.addBaseChain("filter-forward", nftables.ChainTypeFilter, nftables.ChainHookForward, priorityForward,
		slices.Concat(matchProtocol(unix.IPPROTO_TCP),
			exprList(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpFlagsOffset, Len: 1}),
			maskedEquals([]byte{tcpSYN}, []byte{tcpSYN}), jump("clamp")),
		slices.Concat(matchCtState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept()),
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), accept()), // the sender's host has already applied the isolation rules
		slices.Concat(matchOurLink(expr.MetaKeyOIFNAME, expr.CmpOpNeq), goTo("leaving")),
		slices.Concat(r.matchServiceConnection(), goTo(chainRefuse)),
		slices.Concat(compareDNATBit(expr.CmpOpEq), goTo(chainRefuse)))
}

// publishedPortRules returns the rules of a NAT chain that send packets for local addresses to the chain "published".
func (r *ruleset) publishedPortRules(hook *nftables.ChainHook) [][]expr.Any {
	if !r.network.copyRange.IsValid() {
		return nil
	}
	rule := slices.Concat(matchLocalAddr(&expr.Fib{FlagDADDR: true}), jump("published"))
	if hook == nftables.ChainHookPrerouting { // another machine on the LAN could send packets to 127.0.0.1
		rule = slices.Concat(addrIn(daddrOffset, expr.CmpOpNeq, loopbackRange), rule)
	}
	return [][]expr.Any{rule}
}

// sourceNATRules returns the rules that translate the source of packets to and from copies.
func (r *ruleset) sourceNATRules() [][]expr.Any {
	if !r.network.copyRange.IsValid() {
		return nil
	}
	return [][]expr.Any{
		slices.Concat(matchOurLink(expr.MetaKeyOIFNAME, expr.CmpOpEq), goTo("to-copies")),
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, r.network.copyRange), notLoopback(expr.MetaKeyOIFNAME), exprList(&expr.Masq{})),
	}
}

// markNoRetry returns expressions that mark a connection to fail at once if it is refused. Normally the backend's TCP reset
// is dropped, so that the client resends its SYN and may reach another backend (see addAnswerChains).
func markNoRetry() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: reg}, setAllowedBitInMark(), &expr.Ct{Key: expr.CtKeyMARK, Register: reg, SourceRegister: true}}
}

// matchWithoutNoRetryMark matches the connections that markNoRetry has not marked.
func matchWithoutNoRetryMark() []expr.Any {
	return append(exprList(&expr.Ct{Key: expr.CtKeyMARK, Register: reg}), maskedEquals(nativeUint32(allowedPacketMark), nativeUint32(0))...)
}

func (r *ruleset) addRegularChain(name string, rules ...[]expr.Any) {
	r.addRules(r.conn.AddChain(&nftables.Chain{Name: name, Table: r.table}), rules...)
}

// Offsets in an IPv4 header.
const (
	saddrOffset = 12
	daddrOffset = 16
)

func loadAddr(into, offset uint32) expr.Any {
	return &expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: net.IPv4len}
}

func loadProtoPort(into uint32) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: into}, loadPort(into + 1)}
}

func addrIn(offset uint32, op expr.CmpOp, prefix netip.Prefix) []expr.Any {
	return append(exprList(loadAddr(reg, offset)), inPrefix(op, prefix)...)
}

// inPrefix returns expressions that compare the IPv4 address in reg with a network prefix.
func inPrefix(op expr.CmpOp, prefix netip.Prefix) []expr.Any {
	return []expr.Any{
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: net.IPv4len, Mask: net.CIDRMask(prefix.Bits(), 32), Xor: nativeUint32(0)},
		&expr.Cmp{Op: op, Register: reg, Data: prefix.Addr().AsSlice()},
	}
}

// matchLocalAddr matches packets with an address that belongs to this host. The argument's flags choose between the source
// and the destination address.
func matchLocalAddr(fib *expr.Fib) []expr.Any {
	fib.Register, fib.ResultADDRTYPE = reg, true
	return append(exprList(fib), equals(nativeUint32(unix.RTN_LOCAL))...)
}

// matchOurLink compares a packet's input or output interface name with the prefix of ganglion's interfaces.
func matchOurLink(key expr.MetaKey, op expr.CmpOp) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: reg}, &expr.Cmp{Op: op, Register: reg, Data: []byte(netns.LinkPrefix)}}
}

func matchLinkName(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return []expr.Any{&expr.Meta{Key: key, Register: reg}, &expr.Cmp{Op: op, Register: reg, Data: padded}}
}

func matchCtState(bits uint32) []expr.Any { return compareCtBits(expr.CtKeySTATE, bits, expr.CmpOpNeq) }

// compareDNATBit compares the connection's DNAT bit with 0: CmpOpNeq matches translated connections, CmpOpEq untranslated
// ones.
func compareDNATBit(op expr.CmpOp) []expr.Any { return compareCtBits(expr.CtKeySTATUS, ctDNAT, op) }

func compareCtBits(key expr.CtKey, bits uint32, op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: key, Register: reg},
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: nativeUint32(bits), Xor: nativeUint32(0)},
		&expr.Cmp{Op: op, Register: reg, Data: nativeUint32(0)},
	}
}

func markPacket() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: reg}, setAllowedBitInMark(),
		&expr.Meta{Key: expr.MetaKeyMARK, Register: reg, SourceRegister: true},
	}
}

func setAllowedBitInMark() expr.Any {
	return &expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: nativeUint32(^uint32(allowedPacketMark)), Xor: nativeUint32(allowedPacketMark)}
}

// matchSetMember matches if the named set contains the key that was loaded into the registers from firstWord on.
func matchSetMember(set string) []expr.Any {
	return exprList(&expr.Lookup{SourceRegister: firstWord, SetName: set})
}

// applyVerdictMap returns an expression that looks up a key in the named verdict map and applies the result. The key must
// already be loaded, starting at register firstWord.
func applyVerdictMap(set string) []expr.Any {
	return exprList(&expr.Lookup{SourceRegister: firstWord, IsDestRegSet: true, SetName: set})
}

func accept() []expr.Any { return exprList(&expr.Verdict{Kind: expr.VerdictAccept}) }

func drop() []expr.Any { return exprList(&expr.Verdict{Kind: expr.VerdictDrop}) }

func goTo(chain string) []expr.Any {
	return exprList(&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain})
}

func jump(chain string) []expr.Any {
	return exprList(&expr.Verdict{Kind: expr.VerdictJump, Chain: chain})
}
