package kernel

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/ganglion-mesh/ganglion/agent/names"
)

// chainRanges has one rule for each published range and protocol.
const chainRanges = "ranges"

// portRange is a published range of ports. It leads to one copy, because the protocols that need
// ranges agree on a port over another connection.
type portRange struct {
	at        netip.AddrPort // its first port
	count     int
	protocols string
	to        netip.AddrPort // the first port of the copy; not valid: there is no copy
	busy      []int          // see names.Port
}

func rangesOf(view names.View) (list []portRange) {
	for _, s := range view.Services {
		for _, p := range s.Ports {
			if !p.IsRange() {
				continue
			}
			r := portRange{at: p.Publish, count: p.Count, protocols: string(protocols(p)), busy: p.Busy}
			if backends := view.Published(p); len(backends) > 0 {
				r.to = backends[0].Addr
				r.count = min(r.count, math.MaxUint16+1-int(r.to.Port())) // an earlier version may have another static port
			}
			list = append(list, r)
		}
	}
	return list
}

func (p portRange) equal(o portRange) bool {
	return p.at == o.at && p.count == o.count && p.protocols == o.protocols && p.to == o.to && slices.Equal(p.busy, o.busy)
}

// leads returns the port of the copy that a packet to an address of the host goes to, if the range has it.
func (p portRange) leads(to netip.AddrPort, proto byte) (backend netip.AddrPort, ok bool) {
	offset := int(to.Port()) - int(p.at.Port())
	if offset < 0 || offset >= p.count || !slices.Contains([]byte(p.protocols), proto) || slices.Contains(p.busy, int(to.Port())) {
		return backend, false
	}
	return netip.AddrPortFrom(p.to.Addr(), p.to.Port()+to.Port()-p.at.Port()), p.at.Addr().IsUnspecified() || p.at.Addr() == to.Addr()
}

// shift returns the name of the map from the ports of the host to those of the copy, or "" if they
// are the same. nftables cannot add. The name determines the elements, so a map never changes.
func (p portRange) shift() string {
	if !p.to.IsValid() || p.to.Port() == p.at.Port() {
		return ""
	}
	return fmt.Sprintf("shift-%d-%d-%d", p.at.Port(), p.to.Port(), p.count)
}

func shifts(list []portRange) map[string]portRange {
	byName := map[string]portRange{}
	for _, p := range list {
		byName[p.shift()] = p
	}
	delete(byName, "")
	return byName
}

// changeRanges writes the chain of the ranges, if they have changed.
func (r *ruleset) changeRanges(before, next []portRange) {
	if slices.EqualFunc(before, next, portRange.equal) {
		return
	}
	chain := &nftables.Chain{Name: chainRanges, Table: r.table}
	r.conn.FlushChain(chain)
	had, want := shifts(before), shifts(next)
	for name := range had {
		if _, kept := want[name]; !kept {
			r.conn.DelSet(r.set(name))
		}
	}
	for name, p := range want {
		if _, kept := had[name]; !kept {
			r.addShift(p)
		}
	}
	for _, p := range next {
		for _, proto := range []byte(p.protocols) {
			r.fill(chain, r.rangeRules(p, proto)...)
		}
	}
}

func (r *ruleset) addShift(p portRange) {
	set := &nftables.Set{Table: r.table, Name: p.shift(), IsMap: true, KeyType: nftables.TypeInetService, DataType: nftables.TypeInetService}
	r.err = cmp.Or(r.err, r.conn.AddSet(set, nil))
	all := make([]nftables.SetElement, p.count)
	for i := range all {
		all[i] = nftables.SetElement{Key: bigEndian(int(p.at.Port()) + i), Val: bigEndian(int(p.to.Port()) + i)}
	}
	for part := range slices.Chunk(all, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(set, part))
	}
}

func (r *ruleset) rangeRules(p portRange, proto byte) (rules [][]expr.Any) {
	match := slices.Concat(r.publishedAt(p.at), protocol(proto), one(loadPort(reg)))
	for _, port := range p.busy {
		rules = append(rules, slices.Concat(match, equals(bigEndian(port)), one(&expr.Verdict{Kind: expr.VerdictReturn})))
	}
	first := int(p.at.Port())
	match = slices.Concat(match, one(&expr.Range{Op: expr.CmpOpEq, Register: reg, FromData: bigEndian(first), ToData: bigEndian(first + p.count - 1)}), markPacket())
	if !p.to.IsValid() {
		return append(rules, slices.Concat(match, goTo(chainRefuse)))
	}
	load := one(&expr.Immediate{Register: reg, Data: p.to.Addr().AsSlice()})
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(r.family.table), RegAddrMin: reg}
	if name := p.shift(); name != "" {
		nat.Specified, nat.RegProtoMin = true, reg+1
		load = append(load, loadPort(reg+1), &expr.Lookup{SourceRegister: reg + 1, DestRegister: reg + 1, IsDestRegSet: true, SetName: name})
	}
	return append(rules, slices.Concat(match, load, one(nat)))
}
