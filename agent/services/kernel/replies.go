package kernel

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/services/rtnl"
)

// A host with several uplinks chooses one by routing rules such as "from ADDR lookup 7". A reply from a published port
// misses those rules, because NAT gives it the source ADDR only after routing. So the table marks the connection's packets
// with the number of that source, and replyRules duplicates each such rule to match on the mark.
const (
	sourceMarks = 0xf0
	sourceShift = 4
	maxSources  = sourceMarks >> sourceShift
)

func sourceMark(i int) uint32 { return uint32(i+1) << sourceShift }

// ruleSourcePrefix returns the source prefix of another program's routing rule, if the rule selects a routing table by addresses
// alone. Otherwise it returns the zero Prefix.
func ruleSourcePrefix(r netlink.Rule) netip.Prefix {
	if r.Family != unix.AF_INET || r.Table == 0 || r.Invert || r.Mask != nil || r.Tos != 0 || r.IifName != "" || r.OifName != "" ||
		r.IPProto != 0 || r.Sport != nil || r.Dport != nil || r.UIDRange != nil {
		return netip.Prefix{}
	}
	return rtnl.Prefix(r.Src).Masked()
}

// listPolicyRoutedSources returns the source prefixes for which the host has routing rules of its own, the narrowest first. It leaves
// out those that overlap the range of copies, because their rules already match the replies.
func listPolicyRoutedSources(copies netip.Prefix) (sources []netip.Prefix, err error) {
	if !copies.IsValid() {
		return nil, nil
	}
	rules, err := listRules()
	for _, r := range rules {
		if s := ruleSourcePrefix(r); s.IsValid() && !s.Overlaps(copies) && len(sources) < maxSources && !slices.Contains(sources, s) {
			sources = append(sources, s)
		}
	}
	slices.SortFunc(sources, func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), a.Addr().Compare(b.Addr())) })
	return sources, err
}

// replyRules returns duplicates of the host's source-based routing rules that match on a packet mark instead. A host rule
// that comes before isolationRoutingRules would also send packets for copies to its uplink, so replyRules adds a rule that skips it.
func replyRules(present []netlink.Rule, network networkLayout) (rules []netlink.Rule) {
	for _, r := range present {
		from := ruleSourcePrefix(r)
		if !slices.Contains(network.sources, from) {
			continue
		}
		if r.Priority > 0 && r.Priority < firstGuardPriority {
			skip := ruleTo(network.copyRange, r.Priority-1)
			skip.Goto = firstGuardPriority // no source here, or "ip rule del from" would delete this rule instead of the user's
			rules = append(rules, skip)
		}

		for i, s := range network.sources {
			if from.Bits() <= s.Bits() && from.Overlaps(s) {
				r.Src, r.Mark, r.Mask, r.Protocol = rtnl.IPNet(network.copyRange), passMark|sourceMark(i), new(uint32(passMark|sourceMarks)), ruleProtocol
				rules = append(rules, r)
			}
		}
	}
	return rules
}

// markSources adds the chain that marks connections from outside to published ports with the number of their local address,
// and returns the rules that jump to it. It marks both directions, because a strict rp_filter needs that.
func (r *ruleset) markSources() [][]expr.Any {
	if len(r.network.sources) == 0 {
		return nil
	}
	original := func(addr expr.CtKey, op expr.CmpOp, p netip.Prefix) []expr.Any {
		return append(exprList(&expr.Ct{Key: addr, Register: reg}), inPrefix(op, p)...)
	}
	var rules [][]expr.Any
	for i, s := range r.network.sources {
		rules = append(rules, append(original(expr.CtKeyDST, expr.CmpOpEq, s),
			&expr.Meta{Key: expr.MetaKeyMARK, Register: reg},
			&expr.Bitwise{SourceRegister: reg, DestRegister: reg, Len: 4, Mask: nativeUint32(^uint32(sourceMarks)), Xor: nativeUint32(sourceMark(i))},
			&expr.Meta{Key: expr.MetaKeyMARK, Register: reg, SourceRegister: true},
			&expr.Verdict{Kind: expr.VerdictReturn}))
	}
	r.addRegularChain("sources", rules...)

	fromOutside := append(original(expr.CtKeySRC, expr.CmpOpNeq, r.network.copyRange), jump("sources")...)
	return [][]expr.Any{
		append(addrIn(daddrOffset, expr.CmpOpEq, r.network.copyRange), fromOutside...),
		append(addrIn(saddrOffset, expr.CmpOpEq, r.network.copyRange), fromOutside...),
	}
}
