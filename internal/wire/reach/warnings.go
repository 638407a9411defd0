package reach

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// BlockedPortWarnings turns findings about blocked ports into warnings for the user, keyed by host. Findings with the same remedy share
// one sentence. The callback looks up the number of a host's port.
func BlockedPortWarnings(findings []Finding, portNumber func(host string, p Port) int) map[string][]string {
	notes := map[string][]string{}
	for len(findings) > 0 {
		first := findings[0]
		var same, rest []Finding
		for _, f := range findings {
			if f.Host == first.Host && f.Out == first.Out && f.Some == first.Some {
				same = append(same, f)
			} else {
				rest = append(rest, f)
			}
		}
		notes[first.Host] = append(notes[first.Host], describeFindings(same, portNumber))
		findings = rest
	}
	return notes
}

// describeFindings returns one sentence with a remedy for findings of one kind about one host.
func describeFindings(list []Finding, portNumber func(string, Port) int) string {
	f := list[0]
	ports, pronoun := portText(list, portNumber)
	var others []string
	for _, f := range list {
		others = append(others, f.From...)
	}
	slices.Sort(others)
	names := strings.Join(slices.Compact(others), ", ")
	switch {
	case f.Out:
		return fmt.Sprintf("%s cannot reach %s of %s: let its firewall pass what goes out to %s", f.Host, ports, names, pronoun)
	case f.Some:
		return fmt.Sprintf("%s cannot be reached at %s from %s, although other hosts reach it: check the firewalls between them", f.Host, ports, names)
	}
	return fmt.Sprintf("%s cannot be reached at %s from %s: open %s in its firewall", f.Host, ports, names, pronoun)
}

// portText returns the ports of findings as text, and the matching pronoun ("it" or "them").
func portText(list []Finding, portNumber func(string, Port) int) (text, pronoun string) {
	protocols := map[int][]string{}
	var numbers []int
	for _, f := range list {
		host, protocol := f.Host, "TCP"
		if f.Out {
			host = f.From[0]
		}
		if f.Port == GossipUDP {
			protocol = "UDP"
		}
		n := portNumber(host, f.Port)
		if protocols[n] == nil {
			numbers = append(numbers, n)
		}
		protocols[n] = append(protocols[n], protocol)
	}

	slices.Sort(numbers)
	var parts []string
	for _, n := range numbers {
		parts = append(parts, fmt.Sprintf("%d (%s)", n, strings.Join(protocols[n], " and ")))
	}
	if len(parts) == 1 {
		return "port " + parts[0], "it"
	}
	return "ports " + strings.Join(parts, ", "), "them"
}

// BrokenPathWarnings returns a warning for each destination that some hosts cannot reach. It ignores complaints from a host that is
// itself cut off, because the fault is then on that host's side. tunnelPort is the UDP port of the overlay network.
func (a Assessment) BrokenPathWarnings(reports map[string][]PathReport, tunnelPort int) map[Path]string {
	from, smallOnly := map[Path][]string{}, map[Path]bool{}
	for _, witness := range slices.Sorted(maps.Keys(reports)) {
		broken := func(p Path) bool {
			return slices.ContainsFunc(reports[witness], func(r PathReport) bool { return r.Path == p && r.Broken() })
		}
		for _, r := range reports[witness] {
			// Report only the broadest failure. For example, if a host is unreachable, do not also warn about its tunnel and
			// each of its ports.
			explained := r.Port.IsValid() && broken(r.WithoutPort()) || r.Link && broken(Path{Host: r.Host})
			ownFault := a.PathReachability(Path{Host: witness, Link: r.Link}) == Unreachable && a.PathReachability(r.WithoutPort()) != Unreachable
			if r.Broken() && !explained && !ownFault {
				from[r.Path] = append(from[r.Path], witness)
				smallOnly[r.Path] = smallOnly[r.Path] || r.State == PathSmallOnly
			}
		}
	}

	notes := make(map[Path]string, len(from))
	for p, witnesses := range from {
		switch names := strings.Join(witnesses, ", "); {
		case smallOnly[p]:
			notes[p] = fmt.Sprintf("large packets get lost between %s and %s, and small ones arrive: "+
				"lower the MTU of their interfaces to that of the path, or let ICMP pass", p.Host, names)
		case p.Port.IsValid():
			notes[p] = fmt.Sprintf("%s cannot be reached at %s from %s: check the firewalls between them, and whether the copy there is overloaded",
				p.Host, p.Port, names)
		case p.Link:
			notes[p] = fmt.Sprintf("%s cannot be reached through the link of own networks from %s: let UDP port %d pass between them", p.Host, names, tunnelPort)
		default:
			notes[p] = fmt.Sprintf("%s cannot be reached from %s: check the network and the firewalls between them", p.Host, names)
		}
	}
	return notes
}
