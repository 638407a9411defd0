package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/services/rtnl"
)

// guards returns the routing rules that keep copies apart while the table is missing: only a
// packet that the table has marked, or that the host itself sends, finds a route to a copy. The links
// of copies check the route back to a sender, so copies then reach no other network either, nor the
// host's loopback.
func guards(copies netip.Prefix) []netlink.Rule {
	if !copies.IsValid() {
		return nil
	}
	rules := make([]netlink.Rule, 4)
	for i := range rules {
		r := netlink.NewRule()
		r.Family, r.Dst, r.Priority, r.Protocol = unix.AF_INET, rtnl.IPNet(copies), firstGuard+i, routeProtocol
		rules[i] = *r
	}
	rules[0].Mark, rules[0].Mask, rules[0].Table = passMark, new(uint32(passMark)), unix.RT_TABLE_MAIN
	rules[1].Src, rules[1].Type = rtnl.IPNet(loopbackRange), unix.FR_ACT_PROHIBIT
	rules[2].IifName, rules[2].Table = "lo", unix.RT_TABLE_MAIN
	rules[3].Type = unix.FR_ACT_PROHIBIT
	return rules
}

// firstGuard is the priority of the first of the guards. The last one comes right before rulePriority.
const firstGuard = rulePriority - 4

// replaceGuards adds the guards of a range that are missing, and removes those of other ranges.
func replaceGuards(copies netip.Prefix) error {
	present, err := netlink.RuleList(netlink.FAMILY_V4)
	if withoutRules(err) && !copies.IsValid() {
		return nil
	}
	errs := []error{rtnl.Uninterrupted(err)}
	present = slices.DeleteFunc(present, func(r netlink.Rule) bool {
		return r.Protocol != routeProtocol || r.Priority < firstGuard || r.Priority >= rulePriority
	})
	for _, want := range guards(copies) {
		if !slices.ContainsFunc(present, func(r netlink.Rule) bool { return r.Priority == want.Priority && rtnl.Prefix(r.Dst) == copies }) {
			errs = append(errs, netlink.RuleAdd(&want))
		}
	}
	for _, r := range present {
		if rtnl.Prefix(r.Dst) != copies {
			errs = append(errs, netlink.RuleDel(&guards(rtnl.Prefix(r.Dst))[r.Priority-firstGuard]))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("write the routing rules that isolate copies: %w", err)
	}
	return nil
}
