package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
)

const (
	// rulePriority is the priority of the routing rule for the service range. It comes before the rules by which a VPN sends
	// everything to its own table.
	rulePriority = 5000
	// ruleProtocol is the only protocol whose rules systemd-networkd keeps when it configures a link.
	// The rules of earlier releases have routeProtocol.
	ruleProtocol = unix.RTPROT_KERNEL
)

// ruleTo returns a routing rule for the packets to a range, without an action.
func ruleTo(prefix netip.Prefix, priority int) netlink.Rule {
	r := netlink.NewRule()
	r.Dst, r.Priority, r.Protocol = rtnl.IPNet(prefix), priority, ruleProtocol
	return *r
}

// isOurRule reports whether this package has added a routing rule.
func isOurRule(r netlink.Rule) bool {
	return (r.Protocol == ruleProtocol || r.Protocol == routeProtocol) &&
		(r.Dst != nil && r.Priority >= firstGuardPriority && r.Priority <= rulePriority ||
			r.Goto == firstGuardPriority || r.Mask != nil && *r.Mask == allowedPacketMark|sourceMarks)
}

// listRules returns the routing rules of the host. A kernel without policy routing has none.
func listRules() ([]netlink.Rule, error) {
	rules, err := netlink.RuleList(netlink.FAMILY_ALL)
	if err := rtnl.IgnoreDumpInterrupted(err); err != nil && !lacksPolicyRouting(err) {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}
	return rules, nil
}

// lacksPolicyRouting reports whether err means that the kernel has no policy routing.
func lacksPolicyRouting(err error) bool {
	return errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT)
}

// InUse reports whether an agent has set up prefix as the address range of services or of copies since the host booted.
func InUse(prefix netip.Prefix) bool {
	rules, _ := listRules()
	return slices.ContainsFunc(rules, func(r netlink.Rule) bool { return isOurRule(r) && rtnl.Prefix(r.Dst) == prefix })
}

// replaceRules adds the missing policy routing rules for service addresses and for the copies' addresses. It then removes
// this package's obsolete rules. An unset address range gets no rules.
func replaceRules(services netip.Prefix, network networkLayout) error {
	present, err := listRules()
	if err != nil {
		return err
	}

	want := append(isolationRoutingRules(network.copyRange), replyRules(present, network)...)
	if services.IsValid() {
		r := ruleTo(services, rulePriority)
		r.Table = unix.RT_TABLE_MAIN
		want = append(want, r)
	}

	for _, r := range want {
		if !hasRule(present, r) {
			if failed := netlink.RuleAdd(&r); !errors.Is(failed, unix.EEXIST) {
				err = errors.Join(err, failed)
			}
		}
	}

	for _, r := range present {
		if err == nil && isOurRule(r) && !hasRule(want, r) {
			err = netlink.RuleDel(&r)
		}
	}
	if err != nil && (network.copyRange.IsValid() || !lacksPolicyRouting(err)) { // a kernel without policy routing is fine unless copies must be isolated
		return fmt.Errorf("write routing rules: %w", err)
	}
	return nil
}

// hasRule reports whether rules contains r. It compares only the fields in which this package's rules differ.
func hasRule(rules []netlink.Rule, r netlink.Rule) bool {
	return slices.ContainsFunc(rules, func(o netlink.Rule) bool {
		return o.Priority == r.Priority && o.Protocol == r.Protocol && o.Table == r.Table && o.Mark == r.Mark && o.SuppressPrefixlen == r.SuppressPrefixlen &&
			rtnl.Prefix(o.Src) == rtnl.Prefix(r.Src) && rtnl.Prefix(o.Dst) == rtnl.Prefix(r.Dst)
	})
}
