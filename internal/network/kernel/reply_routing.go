package kernel

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
)

// Replies from published ports must leave through the right uplink. A multi-homed host picks the uplink with rules such as
// "from ADDR lookup 7". A copy's reply misses them, because NAT sets its source to ADDR only after routing. So each ADDR
// gets an index, which nftables stores in these bits of the packet mark. replyRules then routes by that mark.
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

// listPolicyRoutedSources returns the prefixes in the host's "ip rule from PREFIX" rules, narrowest first. It omits prefixes
// that overlap the copies' IP range, because packets from copies match those rules without help.
func listPolicyRoutedSources(copyRange netip.Prefix) (sources []netip.Prefix, err error) {
	if !copyRange.IsValid() {
		return nil, nil
	}
	rules, err := listRules()
	for _, r := range rules {
		if s := ruleSourcePrefix(r); s.IsValid() && !s.Overlaps(copyRange) && len(sources) < maxSources && !slices.Contains(sources, s) {
			sources = append(sources, s)
		}
	}
	slices.SortFunc(sources, func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), a.Addr().Compare(b.Addr())) })
	return sources, err
}

// replyRules returns the routing rules that make the copies' replies follow the host's source-based routing. Each "from
// ADDR" rule is cloned, with a packet mark in place of ADDR. A host rule with a high priority could also divert packets
// addressed to copies, so a goto rule is added to bypass it.
func replyRules(present []netlink.Rule, network networkLayout) (rules []netlink.Rule) {
	for _, r := range present {
		from := ruleSourcePrefix(r)
		if !slices.Contains(network.sources, from) {
			continue
		}
		if r.Priority > 0 && r.Priority < firstGuardPriority {
			skip := ruleTo(network.copyRange, r.Priority-1)
			// Leave the rule's Src unset. Otherwise "ip rule del from ADDR" would delete this rule instead of the user's.
			skip.Goto = firstGuardPriority
			rules = append(rules, skip)
		}

		for i, s := range network.sources {
			if from.Bits() <= s.Bits() && from.Overlaps(s) {
				r.Src, r.Mark, r.Mask, r.Protocol = rtnl.IPNet(network.copyRange), allowedPacketMark|sourceMark(i), new(uint32(allowedPacketMark|sourceMarks)), ruleProtocol
				rules = append(rules, r)
			}
		}
	}
	return rules
}

// addReplyRoutingChain adds a chain that records in the packet mark which host address an external client connected to. Replies are
// routed by that mark. Both directions are marked, because strict rp_filter requires it. It returns the rules that jump to
// the chain.
func (r *ruleset) addReplyRoutingChain() [][]expr.Any {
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
