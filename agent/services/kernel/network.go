package kernel

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

const (
	// passMark is the bit of a packet's mark without which the routing rules refuse to forward it to
	// a copy. For the mark of a connection, see markFinal. Tailscale,
	// Calico, Cilium, kube-proxy and CNI use other bits.
	passMark = 0x1000

	priorityGuard   = -310 // before conntrack
	priorityIsolate = -120 // after conntrack, before translation
	priorityAdmit   = -40  // after translation
	priorityForward = -10

	chainRefuse = "refuse"
)

var loopbackRange = netip.MustParsePrefix("127.0.0.0/8")

// layout has all that the base chains need to know of the network of copies.
type layout struct {
	copies  netip.Prefix
	block   netip.Prefix
	port    int  // of the link between hosts
	plain   bool // the link does not authenticate its packets
	uplinks []string
	final   bool           // chains may use markFinal
	sources []netip.Prefix // see listSources
}

func layoutOf(view names.View, uplinks []string) layout {
	if view.Network == nil {
		return layout{final: slices.ContainsFunc(view.Services, names.Service.IsPeer)}
	}
	return layout{view.Network.Range, view.Self.Block, view.Network.Port, view.Network.Link == topology.LinkVXLAN && len(view.Network.Hosts) > 1, uplinks, true, nil}
}

func (l layout) equal(o layout) bool {
	return l.copies == o.copies && l.block == o.block && l.port == o.port && l.plain == o.plain && l.final == o.final && slices.Equal(l.uplinks, o.uplinks) && slices.Equal(l.sources, o.sources)
}

func (l layout) gateway() netip.Addr { return names.Peer{Block: l.block}.Gateway() }

// addNetwork adds the sets and chains for copies with a network of their own that do not depend on
// apps. DESIGN.md of package services follows a packet through them.
func (r *ruleset) addNetwork() {
	if !r.network.copies.IsValid() {
		return
	}
	for _, name := range []string{setSenders, setInternal, setHosts, setRefers, setPublished, setBound} {
		r.err = cmp.Or(r.err, r.conn.AddSet(r.set(name), nil))
	}
	var same []nftables.SetElement
	for a := r.network.gateway().Next(); r.network.block.Contains(a); a = a.Next() {
		same = append(same, nftables.SetElement{Key: slices.Concat(a.AsSlice(), a.AsSlice())})
	}
	r.err = cmp.Or(r.err, r.conn.AddSet(r.set(setSame), same))
	r.regular(chainRefuse,
		markFinal(),
		slices.Concat(protocol(unix.IPPROTO_TCP), one(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})),
		one(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: r.family.unreachable}))
	r.addGuard()
	r.addLinkGuard()
	r.addIsolation()
	r.addAdmission()
	r.addForward()
	r.regular(chainRanges)
	r.regular("published",
		slices.Concat(one(loadAddr(firstWord, daddrOffset)), loadProtoPort(firstWord+1), verdictOf(setBound)),
		slices.Concat(loadProtoPort(firstWord), verdictOf(setPublished)),
		goTo(chainRanges))
	toGateway := []expr.Any{
		&expr.Immediate{Register: reg, Data: r.network.gateway().AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(r.family.table), RegAddrMin: reg},
	}
	r.regular("to-copies",
		slices.Concat(isLocal(&expr.Fib{FlagSADDR: true}), toGateway),
		slices.Concat([]expr.Any{loadAddr(firstWord, saddrOffset), loadAddr(firstWord+1, daddrOffset)}, memberOf(setSame), toGateway),
		slices.Concat(link(expr.MetaKeyOIFNAME, expr.CmpOpEq, netns.MeshLink), addrIn(saddrOffset, expr.CmpOpNeq, r.network.copies), toGateway))
}

// addGuard drops packets with addresses that cannot come from their link.
func (r *ruleset) addGuard() {
	r.regular("from-copies",
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, loopbackRange), drop()), // their links have route_localnet
		slices.Concat(one(&expr.Fib{Register: reg, FlagSADDR: true, FlagIIF: true, ResultOIF: true}), equals(word(0)), drop()))
	r.base("guard-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityGuard,
		slices.Concat(ourLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), goTo("from-copies")),
		slices.Concat(link(expr.MetaKeyIIFNAME, expr.CmpOpEq, "lo"), accept()),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copies), drop()),
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, r.network.copies), drop()))
}

// addLinkGuard lets only the hosts of the mesh send into a link that does not authenticate them.
func (r *ruleset) addLinkGuard() {
	if r.network.plain {
		stranger := []expr.Any{loadAddr(firstWord, saddrOffset), &expr.Lookup{SourceRegister: firstWord, SetName: setHosts, Invert: true}}
		r.base("guard-input", nftables.ChainTypeFilter, nftables.ChainHookInput, priorityGuard,
			slices.Concat(toPort(unix.IPPROTO_UDP, uint16(r.network.port)), stranger, drop()))
	}
}

// addIsolation refuses the connections of this host's copies to apps of other networks, and those of
// internal apps to anything else.
func (r *ruleset) addIsolation() {
	r.regular("isolate",
		slices.Concat(r.daddr(), equals(r.network.gateway().AsSlice()), fromInternal(), goTo(chainRefuse)),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, netip.PrefixFrom(r.network.block.Addr(), 31)), accept()), // resolver and gateway
		slices.Concat([]expr.Any{&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}, loadAddr(firstWord+1, daddrOffset)}, memberOf(setRefers), accept()),
		slices.Concat(one(&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}), verdictOf(setSenders)),
		goTo(chainRefuse))
	r.base("isolate-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityIsolate,
		slices.Concat(ctState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept()),
		slices.Concat(ourLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), accept()),
		slices.Concat(ctState(expr.CtStateBitINVALID), drop()), // it would stay untranslated, and get a reset
		r.answerProbes(),
		slices.Concat(link(expr.MetaKeyIIFNAME, expr.CmpOpEq, netns.MeshLink), accept()),
		slices.Concat(toPort(unix.IPPROTO_UDP, uint16(r.network.port)), drop()), // a copy must not write into the link
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.prefix), goTo("isolate")),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copies), goTo("isolate")),
		slices.Concat(fromInternal(), goTo(chainRefuse)))
}

// fromInternal matches the packets of copies whose networks are all internal.
func fromInternal() []expr.Any {
	return append(one(&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: firstWord}), memberOf(setInternal)...)
}

// addAdmission sets passMark; see guards.
func (r *ruleset) addAdmission() {
	r.base("admit-prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, priorityAdmit, append(r.markSources(),
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, r.network.copies), markPacket(), accept()),
		slices.Concat(ourLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), accept()),
		// An app on the host's loopback could not answer.
		slices.Concat(addrIn(daddrOffset, expr.CmpOpEq, loopbackRange), ctState(expr.CtStateBitNEW), goTo(chainRefuse)),
		markPacket())...)
	r.base("admit-output", nftables.ChainTypeFilter, nftables.ChainHookOutput, priorityIsolate,
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, loopbackRange), translated(expr.CmpOpNeq), markPacket()))
}

// addForward lets other networks reach published ports only, and keeps the host from routing for them.
func (r *ruleset) addForward() {
	var leaving [][]expr.Any
	for _, name := range r.network.uplinks {
		from := link(expr.MetaKeyIIFNAME, expr.CmpOpEq, name)
		if l, err := netlink.LinkByName(name); err == nil && l.Type() == "bridge" { // br_netfilter shows its frames here
			from = append(from, link(expr.MetaKeyOIFNAME, expr.CmpOpNeq, name)...)
		}
		leaving = append(leaving, slices.Concat(from, translated(expr.CmpOpEq), drop()))
	}
	r.regular("leaving", leaving...)
	r.regular("clamp",
		slices.Concat(ourLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), ourLink(expr.MetaKeyOIFNAME, expr.CmpOpNeq), one(&expr.Verdict{Kind: expr.VerdictReturn})),
		clamp())
	r.base("filter-forward", nftables.ChainTypeFilter, nftables.ChainHookForward, priorityForward,
		slices.Concat(protocol(unix.IPPROTO_TCP), one(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpFlagsOffset, Len: 1}),
			masked([]byte{tcpSYN}, []byte{tcpSYN}), jump("clamp")),
		slices.Concat(ctState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept()),
		slices.Concat(ourLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), accept()), // the sender's host has decided
		slices.Concat(ourLink(expr.MetaKeyOIFNAME, expr.CmpOpNeq), goTo("leaving")),
		slices.Concat(r.wasToService(), goTo(chainRefuse)),
		slices.Concat(translated(expr.CmpOpEq), goTo(chainRefuse)))
}

// toPublished returns the rules of a translating chain that lead to the published ports.
func (r *ruleset) toPublished(hook *nftables.ChainHook) [][]expr.Any {
	if !r.network.copies.IsValid() {
		return nil
	}
	rule := slices.Concat(isLocal(&expr.Fib{FlagDADDR: true}), jump("published"))
	if hook == nftables.ChainHookPrerouting { // a neighbour could send to 127.0.0.1
		rule = slices.Concat(addrIn(daddrOffset, expr.CmpOpNeq, loopbackRange), rule)
	}
	return [][]expr.Any{rule}
}

// sources returns the rules that translate the source of packets to and from copies.
func (r *ruleset) sources() [][]expr.Any {
	if !r.network.copies.IsValid() {
		return nil
	}
	return [][]expr.Any{
		slices.Concat(ourLink(expr.MetaKeyOIFNAME, expr.CmpOpEq), goTo("to-copies")),
		slices.Concat(addrIn(saddrOffset, expr.CmpOpEq, r.network.copies), notLoopback(expr.MetaKeyOIFNAME), one(&expr.Masq{})),
	}
}

// markFinal marks a connection whose refusal is final. retryRefused would make it hang.
func markFinal() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: reg}, setPassMark(), &expr.Ct{Key: expr.CtKeyMARK, Register: reg, SourceRegister: true}}
}

// notFinal matches the connections that markFinal has not marked.
func (r *ruleset) notFinal() []expr.Any {
	if !r.network.final {
		return nil
	}
	return append(one(&expr.Ct{Key: expr.CtKeyMARK, Register: reg}), masked(word(passMark), word(0))...)
}

func (r *ruleset) regular(name string, rules ...[]expr.Any) {
	r.fill(r.conn.AddChain(&nftables.Chain{Name: name, Table: r.table}), rules...)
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
	return append(one(loadAddr(reg, offset)), inPrefix(op, prefix)...)
}

// inPrefix compares the network of the IPv4 address in reg.
func inPrefix(op expr.CmpOp, prefix netip.Prefix) []expr.Any {
	return []expr.Any{
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: net.IPv4len, Mask: net.CIDRMask(prefix.Bits(), 32), Xor: word(0)},
		&expr.Cmp{Op: op, Register: reg, Data: prefix.Addr().AsSlice()},
	}
}

// isLocal matches if the address that fib names belongs to this host.
func isLocal(fib *expr.Fib) []expr.Any {
	fib.Register, fib.ResultADDRTYPE = reg, true
	return append(one(fib), equals(word(unix.RTN_LOCAL))...)
}

// ourLink compares the name of a link with the prefix of the links of copies.
func ourLink(key expr.MetaKey, op expr.CmpOp) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: reg}, &expr.Cmp{Op: op, Register: reg, Data: []byte(netns.LinkPrefix)}}
}

func link(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return []expr.Any{&expr.Meta{Key: key, Register: reg}, &expr.Cmp{Op: op, Register: reg, Data: padded}}
}

func ctState(bits uint32) []expr.Any { return ctBits(expr.CtKeySTATE, bits, expr.CmpOpNeq) }

// translated compares the DNAT bit of the connection with 0.
func translated(op expr.CmpOp) []expr.Any { return ctBits(expr.CtKeySTATUS, ctDNAT, op) }

func ctBits(key expr.CtKey, bits uint32, op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: key, Register: reg},
		&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: word(bits), Xor: word(0)},
		&expr.Cmp{Op: op, Register: reg, Data: word(0)},
	}
}

func markPacket() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyMARK, Register: reg}, setPassMark(), &expr.Meta{Key: expr.MetaKeyMARK, Register: reg, SourceRegister: true}}
}

func setPassMark() expr.Any {
	return &expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: word(^uint32(passMark)), Xor: word(passMark)}
}

// memberOf matches if a set has the key that begins at firstWord.
func memberOf(set string) []expr.Any {
	return one(&expr.Lookup{SourceRegister: firstWord, SetName: set})
}

// verdictOf takes the verdict that a map has for the key that begins at firstWord.
func verdictOf(set string) []expr.Any {
	return one(&expr.Lookup{SourceRegister: firstWord, IsDestRegSet: true, SetName: set})
}

func accept() []expr.Any { return one(&expr.Verdict{Kind: expr.VerdictAccept}) }

func drop() []expr.Any { return one(&expr.Verdict{Kind: expr.VerdictDrop}) }

func goTo(chain string) []expr.Any { return one(&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}) }

func jump(chain string) []expr.Any { return one(&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}) }
