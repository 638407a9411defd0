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

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const (
	tableName = "ganglion"
	mapName   = "services" // the nftables map from a service address to its app's chain

	// Priorities of the nftables base chains. Addresses are translated before the chains of Docker (-100) and firewalld
	// (-90) see them.
	priorityUntracked = -300 // before conntrack
	priorityTranslate = -110
	priorityRefuse    = -50
	prioritySource    = 110
	priorityAnswers   = 120 // after source NAT

	chainRefuse = "refuse"

	// elementsPerMessage keeps a list of elements within the 64 KiB of a netlink attribute.
	// The library truncates a longer one without an error.
	elementsPerMessage = 400

	// Numbers of nftables registers. reg is a 16-byte register; it overlaps the 4-byte registers that start at firstWord.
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

// ipFamily holds the differences between IPv4 and IPv6.
type ipFamily struct {
	table       nftables.TableFamily
	addrType    nftables.SetDatatype
	daddrOffset uint32
	unreachable uint8 // ICMP code for "port unreachable"
}

func familyOf(addr netip.Addr) ipFamily {
	if addr.Is4() {
		return ipFamily{nftables.TableFamilyIPv4, nftables.TypeIPAddr, 16, 3}
	}
	return ipFamily{nftables.TableFamilyIPv6, nftables.TypeIP6Addr, 24, 4}
}

// deleteTables queues the removal of the table in all families. Adding it first makes the
// removal succeed where there is none.
func deleteTables(c *nftables.Conn) {
	for _, f := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6, nftables.TableFamilyINet} {
		c.DelTable(c.AddTable(&nftables.Table{Name: tableName, Family: f}))
	}
}

// ruleset queues changes of the table on a connection, and keeps the first error.
type ruleset struct {
	conn         *nftables.Conn
	family       ipFamily
	serviceRange netip.Prefix
	table        *nftables.Table
	services     *nftables.Set
	network      networkLayout // network.copyRange is invalid if no copy has a network of its own
	canRetry     bool          // the kernel can send a repeated SYN to another backend
	err          error
}

func newRuleset(c *nftables.Conn, prefix netip.Prefix) *ruleset {
	f := familyOf(prefix.Addr())
	table := &nftables.Table{Name: tableName, Family: f.table}
	return &ruleset{
		conn: c, family: f, serviceRange: prefix, table: table,
		services: &nftables.Set{Table: table, Name: mapName, IsMap: true, KeyType: f.addrType, DataType: nftables.TypeVerdict},
	}
}

// addTableAndBaseChains adds the table with the chains that do not depend on apps. The output chains serve the host's programs, and the
// prerouting chains serve its containers.
func (r *ruleset) addTableAndBaseChains(self netip.Addr) {
	r.conn.AddTable(r.table)
	r.err = cmp.Or(r.err, r.conn.AddSet(r.services, nil))
	r.addRegularChain(chainRefuse,
		markNoRetry(),
		slices.Concat(matchProtocol(unix.IPPROTO_TCP), exprList(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})),
		exprList(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: r.family.unreachable}))
	r.addNetwork()

	toService := slices.Concat(r.loadDaddr(), r.matchServiceRange())
	for _, h := range []struct {
		name string
		hook *nftables.ChainHook
	}{{"output", nftables.ChainHookOutput}, {"prerouting", nftables.ChainHookPrerouting}} {
		rules := r.publishedPortRules(h.hook)
		if h.hook == nftables.ChainHookPrerouting {
			rules = append(rules, r.ruleToSkipPublicNeighbours())
		}
		r.addBaseChain("translate-"+h.name, nftables.ChainTypeNAT, h.hook, priorityTranslate,
			append(rules,
				slices.Concat(toService, r.loadDaddr(), exprList(&expr.Lookup{SourceRegister: reg, IsDestRegSet: true, SetName: mapName, SetID: r.services.ID})))...)
		// A service address that is still untranslated here has no ready copy, so refuse the connection.
		r.addBaseChain("refuse-"+h.name, nftables.ChainTypeFilter, h.hook, priorityRefuse, slices.Concat(toService, goTo(chainRefuse)))
	}

	// Masquerade connections to services, because the backend's host may have no route back to a local container or to
	// another address of this host.
	r.addBaseChain("masquerade-postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, prioritySource, append(r.sourceNATRules(), slices.Concat(
		notLoopback(expr.MetaKeyOIFNAME), r.matchServiceConnection(), []expr.Any{
			&expr.Fib{Register: reg, FlagSADDR: true, FlagOIF: true, ResultADDRTYPE: true},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: reg, Data: nativeUint32(unix.RTN_LOCAL)},
			&expr.Masq{},
		}))...)
	r.addBaseChain("clamp-postrouting", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, priorityRefuse, r.clampMSSRule(), r.recordUnansweredSYNs())
	r.addAnswerChains()
	if r.canRetry {
		r.addCountingChains() // after the sets that they use
	}
	r.addBaseChain("prompt-output", nftables.ChainTypeFilter, nftables.ChainHookOutput, priorityUntracked, r.notrackInjectedSYNRule())

	// Without this, a copy would answer a container on its own host from the bridge's address, and a UDP client would drop
	// the answer.
	r.addBaseChain("masquerade-input", nftables.ChainTypeNAT, nftables.ChainHookInput, prioritySource, slices.Concat(
		notLoopback(expr.MetaKeyIIFNAME), r.matchServiceConnection(), matchProtocol(unix.IPPROTO_UDP), sourceNAT(self)))
}

// clampMSSRule returns a rule that clamps a SYN's maximum segment size to fit the route to the backend. Service addresses
// are routed to lo, so clients would otherwise announce a size based on the huge loopback MTU.
func (r *ruleset) clampMSSRule() []expr.Any {
	return slices.Concat(matchTCPFlags(tcpSYN), r.matchServiceConnection(), clampMSS())
}

func clampMSS() []expr.Any {
	return []expr.Any{
		&expr.Rt{Register: reg, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: reg, DestRegister: reg, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: reg, Op: expr.ExthdrOpTcpopt, Type: tcpOptionMSS, Offset: 2, Len: 2},
	}
}

// notrackInjectedSYNRule returns a rule that exempts the agent's hand-built SYN packets from conntrack (see provokeClientACKs).
// Conntrack would classify them as invalid, and many firewalls drop invalid packets even on lo.
func (r *ruleset) notrackInjectedSYNRule() []expr.Any {
	return slices.Concat(
		matchSource(r.serviceRange),
		matchTCPFlags(tcpSYN|tcpACK),
		exprList(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpWindowOffset, Len: 2}), equals([]byte{0, 0}),
		exprList(&expr.Notrack{}))
}

func (r *ruleset) addBaseChain(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority nftables.ChainPriority, rules ...[]expr.Any) {
	r.addRules(r.conn.AddChain(&nftables.Chain{Name: name, Table: r.table, Type: kind, Hooknum: hook, Priority: &priority}), rules...)
}

func (r *ruleset) addRules(chain *nftables.Chain, rules ...[]expr.Any) {
	for _, exprs := range rules {
		r.conn.AddRule(&nftables.Rule{Table: r.table, Chain: chain, Exprs: exprs})
	}
}

// changeServices queues the changes of the apps' load-balancing chains from one view to the next.
func (r *ruleset) changeServices(before, next names.View) {
	for _, old := range before.Services {
		if s, ok := next.Service(old.App); !ok || s.Addr != old.Addr {
			r.err = cmp.Or(r.err, r.conn.SetDeleteElements(r.services, []nftables.SetElement{{Key: old.Addr.AsSlice()}}))
			r.deleteChain(r.serviceChain(old).Name)
		}
	}

	var added []nftables.SetElement
	for _, s := range next.Services {
		chain := r.serviceChain(s)
		switch old, ok := before.Service(s.App); {
		case !ok || old.Addr != s.Addr:
			r.conn.AddChain(chain)
			added = append(added, nftables.SetElement{Key: s.Addr.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain.Name}})
		case old.Equal(s):
			continue
		default:
			r.conn.FlushChain(chain)
		}

		if s.Unready || s.IsPerCopyAddress() { // fail at once on "connection refused": there is no other ready backend to try
			r.addRules(chain, markNoRetry())
		}
		for _, p := range s.Ports {
			for _, proto := range protocolsOf(p) {
				r.addBalancingRules(chain, proto, matchDestPort(proto, uint16(p.Number)), p.Backends)
				// This port requires a role, such as primary. If no copy has the role, skip the catch-all NAT below so that
				// the connection is refused.
				if p.Selected && len(s.Others) > 0 {
					r.addRules(chain, slices.Concat(matchDestPort(proto, uint16(p.Number)), accept()))
				}
			}
		}
		// Forward undeclared ports too. They may simply be closed, so a refused connection is not retried.
		if len(s.Others) > 1 && r.canRetry {
			r.addRetryRules(chain, slices.Concat(matchProtocol(unix.IPPROTO_TCP), markNoRetry()), s.Others)
		}
		r.addBalancingRules(chain, anyProtocol, markNoRetry(), s.Others)
	}

	for part := range slices.Chunk(added, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(r.services, part))
	}
}

// serviceChain returns the chain of an app. The prefix keeps its name from being a keyword of nft.
func (r *ruleset) serviceChain(s names.Service) *nftables.Chain {
	return &nftables.Chain{Name: "app-" + s.App, Table: r.table}
}

func protocolsOf(p names.Port) (out []byte) {
	if p.Port().TCP() {
		out = append(out, unix.IPPROTO_TCP)
	}
	if p.Port().UDP() {
		out = append(out, unix.IPPROTO_UDP)
	}
	return out
}

// anyProtocol is the protocol of a match that names none.
const anyProtocol = 0

// addBalancingRules adds the rules that send each matching new connection to a backend, chosen by chance. Round-robin would
// restart at each change of the chain, and so favour the first backend. Backends with port 0 keep the destination port.
func (r *ruleset) addBalancingRules(chain *nftables.Chain, proto byte, match []expr.Any, targets []names.Backend) {
	if len(targets) == 0 {
		return
	}
	retries := proto == unix.IPPROTO_TCP && len(targets) > 1 && r.canRetry
	if proto == unix.IPPROTO_TCP && !retries {
		r.addRules(chain, r.ruleToRetryOnlyOnce(match))
	}
	if retries {
		r.addRetryRules(chain, match, targets)
	} else if len(targets) > 1 {
		r.addRules(chain, slices.Concat(match, drawIndex(len(targets)), r.translateByIndex(targets)))
	}

	// Fall back to the first backend: a packet that is in the chain while a transaction replaces it finds the map empty.
	first := targets[0].Addr
	nat, load := r.translation(first.Port() != 0), exprList(&expr.Immediate{Register: reg, Data: first.Addr().AsSlice()})
	if first.Port() != 0 {
		load = append(load, &expr.Immediate{Register: nat.RegProtoMin, Data: portField(first.Port())[:2]})
	}
	r.addRules(chain, slices.Concat(match, load, exprList(nat)))
}

// drawIndex loads a random number below n.
func drawIndex(n int) []expr.Any {
	return exprList(&expr.Numgen{Register: reg, Modulus: uint32(n), Type: unix.NFT_NG_RANDOM})
}

// translateByIndex sends a connection to the backend whose index is in reg. It adds a map, which the next rule must use.
func (r *ruleset) translateByIndex(targets []names.Backend) []expr.Any {
	hasPorts, kind := targets[0].Addr.Port() != 0, r.family.addrType
	if hasPorts {
		kind = nftables.MustConcatSetType(r.family.addrType, nftables.TypeInetService)
	}

	backends := &nftables.Set{Table: r.table, Anonymous: true, Constant: true, IsMap: true, KeyType: nftables.TypeMark, DataType: kind, Size: uint32(len(targets))}
	elements := make([]nftables.SetElement, len(targets))
	for i, b := range targets {
		elements[i] = nftables.SetElement{Key: nativeUint32(uint32(i)), Val: append(b.Addr.Addr().AsSlice(), portField(b.Addr.Port())...)[:kind.Bytes]}
	}
	r.err = cmp.Or(r.err, r.conn.AddSet(backends, nil))
	// The kernel takes more elements until a rule uses the map, but the library refuses them for an anonymous one.
	for part := range slices.Chunk(elements, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(&nftables.Set{Table: r.table, Name: backends.Name, ID: backends.ID}, part))
	}
	return []expr.Any{
		&expr.Lookup{SourceRegister: reg, DestRegister: reg, IsDestRegSet: true, SetName: backends.Name, SetID: backends.ID},
		r.translation(hasPorts),
	}
}

// translation changes the destination to the address in reg, and with withPort also to the port behind that address.
func (r *ruleset) translation(withPort bool) *expr.NAT {
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(r.family.table), RegAddrMin: reg}
	if withPort {
		nat.Specified, nat.RegProtoMin = true, firstWord+r.family.addrType.Bytes/4
	}
	return nat
}

// portField encodes a port as a field of a concatenation, which fills a whole 4-byte register.
func portField(port uint16) []byte { return []byte{byte(port >> 8), byte(port), 0, 0} }

func matchDestPort(proto byte, port uint16) []expr.Any {
	return slices.Concat(matchProtocol(proto), exprList(loadPort(reg)), equals(portField(port)[:2]))
}

func loadPort(into uint32) expr.Any {
	return &expr.Payload{DestRegister: into, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

func (r *ruleset) loadDaddr() []expr.Any {
	return exprList(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: r.family.daddrOffset, Len: r.family.addrType.Bytes})
}

// matchServiceRange matches if reg holds a service address.
func (r *ruleset) matchServiceRange() []expr.Any {
	return maskedEquals(net.CIDRMask(r.serviceRange.Bits(), r.serviceRange.Addr().BitLen()), r.serviceRange.Addr().AsSlice())
}

// matchServiceConnection matches the packets of a connection that was made to a service address.
func (r *ruleset) matchServiceConnection() []expr.Any {
	return append(exprList(&expr.Ct{Key: expr.CtKeyDST, Register: reg}), r.matchServiceRange()...)
}

func matchProtocol(proto byte) []expr.Any {
	return append(exprList(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg}), equals([]byte{proto})...)
}

// matchTCPFlags matches the TCP packets whose SYN, RST and ACK bits equal flags.
func matchTCPFlags(flags byte) []expr.Any {
	return slices.Concat(matchProtocol(unix.IPPROTO_TCP),
		exprList(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: tcpFlagsOffset, Len: 1}),
		maskedEquals([]byte{tcpSYN | tcpRST | tcpACK}, []byte{flags}))
}

func notLoopback(iface expr.MetaKey) []expr.Any {
	return matchLinkName(iface, expr.CmpOpNeq, "lo")
}

func maskedEquals(mask, value []byte) []expr.Any {
	return append(exprList(&expr.Bitwise{
		SourceRegister: reg, DestRegister: reg, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask)),
	}), equals(value)...)
}

func equals(value []byte) []expr.Any {
	return exprList(&expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: value})
}

func exprList(e expr.Any) []expr.Any { return []expr.Any{e} }

// nativeUint32 encodes a number in the byte order of the host, as the kernel's own values are.
func nativeUint32(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }
