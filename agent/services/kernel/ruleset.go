package kernel

import (
	"cmp"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

const (
	tableName = "ganglion"
	mapName   = "services" // from a service address to the chain of its app

	// Priorities. Addresses are translated before Docker (-100) and firewalld (-90) see them.
	priorityUntracked = -300 // before conntrack
	priorityTranslate = -110
	priorityRefuse    = -50
	prioritySource    = 110

	// elementsPerMessage keeps a list of elements within the 64 KiB of a netlink attribute.
	// The library truncates a longer one without an error.
	elementsPerMessage = 400

	// Registers. reg has 16 bytes, and overlaps the 4-byte registers from firstWord on.
	reg       = 1
	firstWord = 8
)

// Bits of a TCP header and of a conntrack entry.
const (
	tcpFlagsOffset  = 13
	tcpWindowOffset = 14
	tcpSumOffset    = 16
	tcpSYN          = 0x02
	tcpRST          = 0x04
	tcpACK          = 0x10
	tcpOptionMSS    = 2

	ctReply   = 1
	ctAssured = 1 << 2 // the handshake is complete
	ctDNAT    = 1 << 5
)

// family holds the differences between IPv4 and IPv6.
type family struct {
	table       nftables.TableFamily
	addrType    nftables.SetDatatype
	daddrOffset uint32
	unreachable uint8 // ICMP code for "port unreachable"
}

func familyOf(addr netip.Addr) family {
	if addr.Is4() {
		return family{nftables.TableFamilyIPv4, nftables.TypeIPAddr, 16, 3}
	}
	return family{nftables.TableFamilyIPv6, nftables.TypeIP6Addr, 24, 4}
}

// deleteTables queues the removal of the table in both families. Adding it first makes the
// removal succeed where there is none.
func deleteTables(c *nftables.Conn) {
	for _, f := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6} {
		c.DelTable(c.AddTable(&nftables.Table{Name: tableName, Family: f}))
	}
}

// ruleset queues changes of the table on a connection, and keeps the first error.
type ruleset struct {
	conn     *nftables.Conn
	family   family
	prefix   netip.Prefix
	table    *nftables.Table
	services *nftables.Set
	network  layout // without copies, none has a network of its own
	err      error
}

func newRuleset(c *nftables.Conn, prefix netip.Prefix) *ruleset {
	f := familyOf(prefix.Addr())
	table := &nftables.Table{Name: tableName, Family: f.table}
	return &ruleset{
		conn: c, family: f, prefix: prefix, table: table,
		services: &nftables.Set{Table: table, Name: mapName, IsMap: true, KeyType: f.addrType, DataType: nftables.TypeVerdict},
	}
}

// addBase adds the table with the chains that do not depend on apps. Output serves the
// programs of the host, and prerouting its containers.
func (r *ruleset) addBase(self netip.Addr) {
	r.conn.AddTable(r.table)
	r.err = cmp.Or(r.err, r.conn.AddSet(r.services, nil))
	r.addNetwork()
	toService := slices.Concat(r.daddr(), r.inRange())
	for _, h := range []struct {
		name string
		hook *nftables.ChainHook
	}{{"output", nftables.ChainHookOutput}, {"prerouting", nftables.ChainHookPrerouting}} {
		r.base("translate-"+h.name, nftables.ChainTypeNAT, h.hook, priorityTranslate,
			append(r.toPublished(h.hook),
				slices.Concat(toService, r.daddr(), one(&expr.Lookup{SourceRegister: reg, IsDestRegSet: true, SetName: mapName, SetID: r.services.ID})))...)
		// An address that is still untranslated has no copy.
		r.base("refuse-"+h.name, nftables.ChainTypeFilter, h.hook, priorityRefuse,
			slices.Concat(toService, protocol(unix.IPPROTO_TCP), one(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})),
			slices.Concat(toService, one(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: r.family.unreachable})),
			r.retryRefused())
	}
	// The copy's host may have no route back to a container, or to another address of this host.
	r.base("masquerade-postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, prioritySource, append(r.sources(), slices.Concat(
		notLoopback(expr.MetaKeyOIFNAME), r.wasToService(), []expr.Any{
			&expr.Fib{Register: reg, FlagSADDR: true, FlagOIF: true, ResultADDRTYPE: true},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: reg, Data: word(unix.RTN_LOCAL)},
			&expr.Masq{},
		}))...)
	r.base("clamp-postrouting", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, priorityRefuse, r.clampSegments(), r.noteUnanswered())
	r.base("prompt-output", nftables.ChainTypeFilter, nftables.ChainHookOutput, priorityUntracked, r.untrackPrompts())
	// A copy would answer a container of its own host from the bridge's address, which UDP drops.
	r.base("masquerade-input", nftables.ChainTypeNAT, nftables.ChainHookInput, prioritySource, slices.Concat(
		notLoopback(expr.MetaKeyIIFNAME), r.wasToService(), protocol(unix.IPPROTO_UDP), []expr.Any{
			&expr.Immediate{Register: reg, Data: self.AsSlice()},
			&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(r.family.table), RegAddrMin: reg},
		}))
}

// clampSegments lowers the segment size that a SYN announces to that of the route to the copy. The
// client took it from the route of the service address, which leads to lo.
func (r *ruleset) clampSegments() []expr.Any {
	return slices.Concat(tcpFlags(tcpSYN), r.wasToService(), clamp())
}

func clamp() []expr.Any {
	return []expr.Any{
		&expr.Rt{Register: reg, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: reg, DestRegister: reg, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: reg, Op: expr.ExthdrOpTcpopt, Type: tcpOptionMSS, Offset: 2, Len: 2},
	}
}

// untrackPrompts hides the segments of Prompt from conntrack, which would call them invalid. Many
// firewalls drop invalid packets even on lo.
func (r *ruleset) untrackPrompts() []expr.Any {
	size := r.family.addrType.Bytes
	return slices.Concat(
		one(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset - size, Len: size}), r.inRange(),
		tcpFlags(tcpSYN|tcpACK),
		one(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpWindowOffset, Len: 2}), equals([]byte{0, 0}),
		one(&expr.Notrack{}))
}

// retryRefused drops the reset with which a copy that has just ended refuses a connection. The
// reset has ended the conntrack entry, so the client's next SYN is balanced anew.
func (r *ruleset) retryRefused() []expr.Any {
	return slices.Concat(
		tcpFlags(tcpRST|tcpACK),
		one(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg}), equals([]byte{ctReply}),
		one(&expr.Ct{Key: expr.CtKeySTATUS, Register: reg}), masked(word(ctAssured|ctDNAT), word(ctDNAT)),
		r.wasToService(), r.notFinal(), one(&expr.Verdict{Kind: expr.VerdictDrop}))
}

func (r *ruleset) base(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority nftables.ChainPriority, rules ...[]expr.Any) {
	r.fill(r.conn.AddChain(&nftables.Chain{Name: name, Table: r.table, Type: kind, Hooknum: hook, Priority: &priority}), rules...)
}

func (r *ruleset) fill(chain *nftables.Chain, rules ...[]expr.Any) {
	for _, exprs := range rules {
		r.conn.AddRule(&nftables.Rule{Table: r.table, Chain: chain, Exprs: exprs})
	}
}

// change takes the chains of the apps from one view to the next.
func (r *ruleset) change(before, next names.View) {
	for _, old := range before.Services {
		if s, ok := next.Service(old.App); !ok || s.Addr != old.Addr {
			r.err = cmp.Or(r.err, r.conn.SetDeleteElements(r.services, []nftables.SetElement{{Key: old.Addr.AsSlice()}}))
			r.deleteChain(r.chain(old).Name)
		}
	}
	var added []nftables.SetElement
	for _, s := range next.Services {
		chain := r.chain(s)
		switch old, ok := before.Service(s.App); {
		case !ok || old.Addr != s.Addr:
			r.conn.AddChain(chain)
			added = append(added, nftables.SetElement{Key: s.Addr.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain.Name}})
		case old.Equal(s):
			continue
		default:
			r.conn.FlushChain(chain)
		}
		if s.Unready || s.IsPeer() { // no other copy would take a refused connection
			r.fill(chain, markFinal())
		}
		for _, p := range s.Ports {
			for _, proto := range protocols(p) {
				r.balance(chain, toPort(proto, uint16(p.Number)), p.Backends)
				if p.Selected && len(s.Others) > 0 { // the connection stays untranslated, and is refused
					r.fill(chain, slices.Concat(toPort(proto, uint16(p.Number)), accept()))
				}
			}
		}
		r.balance(chain, markFinal(), s.Others) // nothing need listen at such a port
	}
	for part := range slices.Chunk(added, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(r.services, part))
	}
}

// chain returns the chain of an app. The prefix keeps its name from being a keyword of nft.
func (r *ruleset) chain(s names.Service) *nftables.Chain {
	return &nftables.Chain{Name: "app-" + s.App, Table: r.table}
}

func protocols(p names.Port) (out []byte) {
	if p.Port().TCP() {
		out = append(out, unix.IPPROTO_TCP)
	}
	if p.Port().UDP() {
		out = append(out, unix.IPPROTO_UDP)
	}
	return out
}

// balance adds the rules that send each new connection that matches to a random backend. A counter
// would start again at each change, and so prefer the first backend. Backends with port 0 leave the
// port as it is.
func (r *ruleset) balance(chain *nftables.Chain, match []expr.Any, to []names.Backend) {
	if len(to) == 0 {
		return
	}
	first := to[0].Addr
	kind, load := r.family.addrType, one(&expr.Immediate{Register: reg, Data: first.Addr().AsSlice()})
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(r.family.table), RegAddrMin: reg}
	if first.Port() != 0 {
		kind = nftables.MustConcatSetType(r.family.addrType, nftables.TypeInetService)
		nat.Specified, nat.RegProtoMin = true, firstWord+r.family.addrType.Bytes/4
		load = append(load, &expr.Immediate{Register: nat.RegProtoMin, Data: portField(first.Port())[:2]})
	}
	if len(to) > 1 {
		backends := &nftables.Set{Table: r.table, Anonymous: true, Constant: true, IsMap: true, KeyType: nftables.TypeMark, DataType: kind}
		elements := make([]nftables.SetElement, len(to))
		for i, b := range to {
			elements[i] = nftables.SetElement{Key: word(uint32(i)), Val: append(b.Addr.Addr().AsSlice(), portField(b.Addr.Port())...)[:kind.Bytes]}
		}
		r.err = cmp.Or(r.err, r.conn.AddSet(backends, elements))
		r.fill(chain, slices.Concat(match, []expr.Any{
			&expr.Numgen{Register: reg, Modulus: uint32(len(elements)), Type: unix.NFT_NG_RANDOM},
			&expr.Lookup{SourceRegister: reg, DestRegister: reg, IsDestRegSet: true, SetName: backends.Name, SetID: backends.ID},
			nat,
		}))
	}
	// A packet that is in the chain while a transaction replaces it finds the map empty.
	r.fill(chain, slices.Concat(match, load, one(nat)))
}

// portField encodes a port as a field of a concatenation, which fills a whole 4-byte register.
func portField(port uint16) []byte { return []byte{byte(port >> 8), byte(port), 0, 0} }

func toPort(proto byte, port uint16) []expr.Any {
	return slices.Concat(protocol(proto), one(loadPort(reg)), equals(portField(port)[:2]))
}

func loadPort(into uint32) expr.Any {
	return &expr.Payload{DestRegister: into, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

func (r *ruleset) daddr() []expr.Any {
	return one(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset, Len: r.family.addrType.Bytes})
}

// inRange matches if reg holds a service address.
func (r *ruleset) inRange() []expr.Any {
	return masked(net.CIDRMask(r.prefix.Bits(), r.prefix.Addr().BitLen()), r.prefix.Addr().AsSlice())
}

// wasToService matches the packets of a connection that was made to a service address.
func (r *ruleset) wasToService() []expr.Any {
	return append(one(&expr.Ct{Key: expr.CtKeyDST, Register: reg}), r.inRange()...)
}

func protocol(proto byte) []expr.Any {
	return append(one(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg}), equals([]byte{proto})...)
}

// tcpFlags matches the TCP packets that have exactly these of the flags SYN, RST and ACK.
func tcpFlags(flags byte) []expr.Any {
	return slices.Concat(protocol(unix.IPPROTO_TCP),
		one(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpFlagsOffset, Len: 1}),
		masked([]byte{tcpSYN | tcpRST | tcpACK}, []byte{flags}))
}

func notLoopback(iface expr.MetaKey) []expr.Any {
	return link(iface, expr.CmpOpNeq, "lo")
}

func masked(mask, value []byte) []expr.Any {
	return append(one(&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask))}), equals(value)...)
}

func equals(value []byte) []expr.Any {
	return one(&expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: value})
}

func one(e expr.Any) []expr.Any { return []expr.Any{e} }

// word encodes a number in the byte order of the host, as the kernel's own values are.
func word(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }
