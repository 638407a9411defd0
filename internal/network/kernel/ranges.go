package kernel

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// chainRanges names the nftables chain with the rules for each published port range and protocol.
const chainRanges = "ranges"

// portRange is a published range of ports. It leads to a single copy, because the protocols that need ranges negotiate the
// port over another connection to the same copy.
type portRange struct {
	published netip.AddrPort // the host address and first port at which the range is published
	count     int
	protocols string
	backend   netip.AddrPort // the copy's address and first port; invalid if there is no copy
	busy      []int          // ports of the range that host programs use, and that are not forwarded
}

func rangesOf(view names.View) (list []portRange) {
	for _, s := range view.Services {
		for _, p := range s.Ports {
			if !p.IsRange() {
				continue
			}
			r := portRange{published: p.Publish, count: p.Count, protocols: string(protocolsOf(p)), busy: p.Busy}
			if backends := view.Published(p); len(backends) > 0 {
				r.backend = backends[0].Addr
				// Cut the range off at port 65535. During a rollout, the backend may still use a higher first port than the
				// current spec.
				r.count = min(r.count, math.MaxUint16+1-int(r.backend.Port()))
			}
			list = append(list, r)
		}
	}
	return list
}

func (p portRange) equal(o portRange) bool {
	return p.published == o.published && p.count == o.count && p.protocols == o.protocols && p.backend == o.backend && slices.Equal(p.busy, o.busy)
}

// backendFor maps a destination address and port on the host to the copy's address and port. ok is false if the published
// range does not cover that destination.
func (p portRange) backendFor(dest netip.AddrPort, proto byte) (backend netip.AddrPort, ok bool) {
	offset := int(dest.Port()) - int(p.published.Port())
	if offset < 0 || offset >= p.count || !slices.Contains([]byte(p.protocols), proto) || slices.Contains(p.busy, int(dest.Port())) {
		return backend, false
	}
	return netip.AddrPortFrom(p.backend.Addr(), p.backend.Port()+dest.Port()-p.published.Port()), p.published.Addr().IsUnspecified() ||
		p.published.Addr() == dest.Addr()
}

// portTranslationMapName returns the name of the nftables map from the host's ports to the copy's ports, or "" if they are the same. A
// map is needed because nftables cannot add an offset. The name determines the elements, so a map never changes.
func (p portRange) portTranslationMapName() string {
	if !p.backend.IsValid() || p.backend.Port() == p.published.Port() {
		return ""
	}
	return fmt.Sprintf("shift-%d-%d-%d", p.published.Port(), p.backend.Port(), p.count)
}

func portTranslationMaps(list []portRange) map[string]portRange {
	byName := map[string]portRange{}
	for _, p := range list {
		byName[p.portTranslationMapName()] = p
	}
	delete(byName, "")
	return byName
}

// updatePortRanges rewrites the nftables chain of the published port ranges if they have changed.
func (r *ruleset) updatePortRanges(before, next []portRange) {
	if slices.EqualFunc(before, next, portRange.equal) {
		return
	}
	chain := &nftables.Chain{Name: chainRanges, Table: r.table}
	r.conn.FlushChain(chain)

	had, want := portTranslationMaps(before), portTranslationMaps(next)
	for name := range had {
		if _, kept := want[name]; !kept {
			r.conn.DelSet(r.nftSetByName(name))
		}
	}
	for name, p := range want {
		if _, kept := had[name]; !kept {
			r.addPortTranslationMap(p)
		}
	}

	for _, p := range next {
		for _, proto := range []byte(p.protocols) {
			r.addRules(chain, r.rangeRules(p, proto)...)
		}
	}
}

func (r *ruleset) addPortTranslationMap(p portRange) {
	set := &nftables.Set{Table: r.table, Name: p.portTranslationMapName(), IsMap: true, KeyType: nftables.TypeInetService, DataType: nftables.TypeInetService}
	r.err = cmp.Or(r.err, r.conn.AddSet(set, nil))
	all := make([]nftables.SetElement, p.count)
	for i := range all {
		all[i] = nftables.SetElement{Key: bigEndianUint16(int(p.published.Port()) + i), Val: bigEndianUint16(int(p.backend.Port()) + i)}
	}
	for part := range slices.Chunk(all, elementsPerMessage) {
		r.err = cmp.Or(r.err, r.conn.SetAddElements(set, part))
	}
}

func (r *ruleset) rangeRules(p portRange, proto byte) (rules [][]expr.Any) {
	match := slices.Concat(r.matchPublishedAddr(p.published), matchProtocol(proto), exprList(loadPort(reg)))
	for _, port := range p.busy {
		rules = append(rules, slices.Concat(match, equals(bigEndianUint16(port)), exprList(&expr.Verdict{Kind: expr.VerdictReturn})))
	}
	first := int(p.published.Port())
	match = slices.Concat(match, exprList(&expr.Range{
		Op: expr.CmpOpEq, Register: reg, FromData: bigEndianUint16(first), ToData: bigEndianUint16(first + p.count - 1),
	}), markPacket())
	if !p.backend.IsValid() {
		return append(rules, slices.Concat(match, goTo(chainRefuse)))
	}
	load := exprList(&expr.Immediate{Register: reg, Data: p.backend.Addr().AsSlice()})
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(r.family.table), RegAddrMin: reg}
	if name := p.portTranslationMapName(); name != "" {
		nat.Specified, nat.RegProtoMin = true, reg+1
		load = append(load, loadPort(reg+1), &expr.Lookup{SourceRegister: reg + 1, DestRegister: reg + 1, IsDestRegSet: true, SetName: name})
	}
	return append(rules, slices.Concat(match, load, exprList(nat)))
}
