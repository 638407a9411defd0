package kernel

import (
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
)

// isolationRoutingRules returns the routing rules that keep copies isolated while the nftables table is missing: only a packet that the
// table has marked, or that the host itself sends, finds a route to a copy. The copies' interfaces use reverse-path
// filtering, so without the table copies also reach no other network, nor the host's loopback.
func isolationRoutingRules(copies netip.Prefix) []netlink.Rule {
	if !copies.IsValid() {
		return nil
	}
	rules := make([]netlink.Rule, 4)
	for i := range rules {
		rules[i] = ruleTo(copies, firstGuardPriority+i)
	}
	rules[0].Mark, rules[0].Mask, rules[0].Table = allowedPacketMark, new(uint32(allowedPacketMark)), unix.RT_TABLE_MAIN
	rules[1].Src, rules[1].Type = rtnl.IPNet(loopbackRange), unix.FR_ACT_PROHIBIT
	rules[2].IifName, rules[2].Table = "lo", unix.RT_TABLE_MAIN
	rules[3].Type = unix.FR_ACT_PROHIBIT
	return rules
}

// firstGuardPriority is the priority of the first of the four isolationRoutingRules. The last one comes right before rulePriority.
const firstGuardPriority = rulePriority - 4
