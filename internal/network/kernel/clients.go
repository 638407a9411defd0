package kernel

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const (
	setRestricted = "restricted" // maps the protocol and number of a restricted port to the chain of its clients
	chainFromMesh = "from-mesh"
)

// portFilter is the content of the table that restricts the clients of ports on the host's network. That table has the family
// inet, because a copy listens on both IP families. It exists only while a port is restricted.
type portFilter struct {
	members *names.Members
	chains  map[string][]netip.Prefix // the admitted networks, by the name of their chain
	ports   setContents
}

func portFilterOf(access names.Access) portFilter {
	f := portFilter{access.Members, map[string][]netip.Prefix{}, setContents{chains: map[setElement]string{}}}
	var chain string
	var listsOfChain []intent.Clients
	for port, lists := range access.Ports {
		if !slices.Equal(lists, listsOfChain) { // most ports have the same lists
			chain, listsOfChain = fmt.Sprintf("clients-%.8x", sha256.Sum256(fmt.Appendf(nil, "%q", lists))), lists
		}
		if _, known := f.chains[chain]; !known {
			f.chains[chain] = access.Admitted(lists)
		}
		proto := byte(unix.IPPROTO_TCP)
		if port.UDP {
			proto = unix.IPPROTO_UDP
		}
		f.ports.chains[setElement{setRestricted, string(protoPortKey(proto, port.Number))}] = chain
	}
	return f
}

// changePortFilter queues the change of the table from one content to the next. It replaces the table unless only its ports differ.
func changePortFilter(conn *nftables.Conn, before, next portFilter) error {
	r := &ruleset{conn: conn, table: &nftables.Table{Name: tableName, Family: nftables.TableFamilyINet}}
	if !maps.EqualFunc(before.chains, next.chains, slices.Equal) || !before.members.Equal(next.members) {
		if len(before.chains) > 0 {
			conn.DelTable(r.table)
		}
		if before = (portFilter{}); len(next.chains) > 0 {
			r.addPortFilterTable(next)
		}
	}
	r.applySetDifference(before.ports, next.ports, conn.SetDeleteElements)
	r.applySetDifference(next.ports, before.ports, conn.SetAddElements)
	return r.err
}

func (r *ruleset) addPortFilterTable(f portFilter) {
	r.conn.AddTable(r.table)
	r.err = cmp.Or(r.err, r.conn.AddSet(r.nftSetByName(setRestricted), nil))

	members := f.members.Sorted()
	r.addRegularChain(chainFromMesh,
		slices.Concat(matchLinkName(expr.MetaKeyIIFNAME, expr.CmpOpEq, "lo"), accept()),
		slices.Concat(matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpEq), accept()),
		slices.Concat(r.matchMembers("members", familyOf(netip.IPv4Unspecified()), members), accept()),
		slices.Concat(r.matchMembers("members6", familyOf(netip.IPv6Unspecified()), members), accept()))

	for _, name := range slices.Sorted(maps.Keys(f.chains)) {
		rules := [][]expr.Any{jump(chainFromMesh)}
		for _, network := range f.chains[name] {
			rules = append(rules, slices.Concat(familyOf(network.Addr()).match(), matchSource(network), accept()))
		}
		r.addRegularChain(name, append(rules, drop())...)
	}

	r.addBaseChain("clients-input", nftables.ChainTypeFilter, nftables.ChainHookInput, priorityRefuse,
		slices.Concat(matchCtState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept()),
		slices.Concat(loadProtoPort(firstWord), applyVerdictMap(setRestricted)))
}

// matchMembers adds a set with the members of one IP family, and matches the packets that come from them.
func (r *ruleset) matchMembers(name string, family ipFamily, members []netip.Addr) []expr.Any {
	var elements []nftables.SetElement
	for _, addr := range members {
		if addr.IsValid() && familyOf(addr).table == family.table {
			elements = append(elements, nftables.SetElement{Key: addr.AsSlice()})
		}
	}

	set := &nftables.Set{Table: r.table, Name: name, KeyType: family.addrType}
	r.err = cmp.Or(r.err, r.conn.AddSet(set, nil))
	for part := range slices.Chunk(elements, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(set, part))
	}
	return slices.Concat(family.match(), exprList(family.loadSaddr(firstWord)), matchSetMember(name))
}

// match matches the packets of this family in a table of the family inet.
func (f ipFamily) match() []expr.Any {
	return append(exprList(&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: reg}), equals([]byte{byte(f.table)})...)
}

func (f ipFamily) loadSaddr(into uint32) expr.Any {
	return &expr.Payload{DestRegister: into, Base: expr.PayloadBaseNetworkHeader, Offset: f.daddrOffset - f.addrType.Bytes, Len: f.addrType.Bytes}
}

// matchSource matches the packets that come from a network. They must have its IP family.
func matchSource(network netip.Prefix) []expr.Any {
	return append(exprList(familyOf(network.Addr()).loadSaddr(reg)),
		maskedEquals(net.CIDRMask(network.Bits(), network.Addr().BitLen()), network.Addr().AsSlice())...)
}

// rulesForPrivateSources returns one rule with the given action for each private network of the table's family.
func (r *ruleset) rulesForPrivateSources(action []expr.Any) (rules [][]expr.Any) {
	for _, network := range state.PrivateRangesWith(r.network.privateRanges).Networks() {
		if familyOf(network.Addr()).table == r.family.table {
			rules = append(rules, slices.Concat(matchSource(network), action))
		}
	}
	return rules
}

// ruleToSkipPublicNeighbours returns a rule that leaves the service addresses of a public client untranslated, so that it is
// refused. A neighbour that routes the service range to this host would otherwise reach every port in the host's name.
func (r *ruleset) ruleToSkipPublicNeighbours() []expr.Any {
	goOn := exprList(&expr.Verdict{Kind: expr.VerdictReturn})
	r.addRegularChain("neighbours", append(r.rulesForPrivateSources(goOn), accept())...)
	return slices.Concat(r.loadDaddr(), r.matchServiceRange(), matchOurLink(expr.MetaKeyIIFNAME, expr.CmpOpNeq), jump("neighbours"))
}
