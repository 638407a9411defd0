package reach

import (
	"maps"
	"slices"
)

// Finding says that a port is blocked for one host, inbound or outbound.
type Finding struct {
	Host string
	Port Port
	Out  bool // true: the host cannot reach that port on others; false: others cannot reach the host's port
	// From lists the hosts that cannot reach Host. If Out is true, it lists the hosts that Host cannot reach instead.
	From []string
	// Some is true if the port is only partly blocked: some other hosts do reach it.
	Some bool
}

// Diagnose finds the fewest closed ports that explain the probe results of all hosts. A host without a result counts only as
// a target of probes.
func Diagnose(ring ProbeRing, results map[string]Result) []Finding {
	if !slices.ContainsFunc(slices.Collect(maps.Values(results)), func(r Result) bool { return len(r.Missed) > 0 }) {
		return nil
	}
	var out []Finding
	all := attemptsByPort(ring, results)
	for _, p := range allPorts {
		out = append(out, diagnosePort(p, all[p], results)...)
	}
	return out
}

// probeAttempt is one host's probe of another host's port, with a known outcome.
type probeAttempt struct {
	from, to string
	missed   bool
}

func attemptsByPort(ring ProbeRing, results map[string]Result) map[Port][]probeAttempt {
	out := map[Port][]probeAttempt{}
	for _, from := range slices.Sorted(maps.Keys(results)) {
		res := results[from]
		for _, t := range ring.ProbeTargetsOf(from) {
			if !slices.Contains(res.Untried, t) {
				out[t.Port] = append(out[t.Port], probeAttempt{from, t.Host, slices.Contains(res.Missed, t)})
			}
		}
	}
	return out
}

// portFindings collects the findings about one port, by host and direction.
type portFindings struct {
	port            Port
	inward, outward map[string]*Finding
}

func (p *portFindings) add(outbound bool, host, other string) {
	m := p.inward
	if outbound {
		m = p.outward
	}
	if m[host] == nil {
		m[host] = &Finding{Host: host, Port: p.port, Out: outbound}
	}
	if f := m[host]; !slices.Contains(f.From, other) {
		f.From = append(f.From, other)
	}
}

// diagnosePort turns the attempts at one port into findings. A host's outbound traffic counts as blocked if it reaches no
// target although other hosts reach one of them. Any other failed attempt counts against its target.
func diagnosePort(p Port, all []probeAttempt, results map[string]Result) []Finding {
	b := portFindings{port: p, inward: map[string]*Finding{}, outward: map[string]*Finding{}}
	if p == GossipUDP {
		all = b.attributeToHostsWithoutUDP(all, results)
	}

	reached, reaches := map[string]bool{}, map[string]bool{}
	for _, a := range all {
		if !a.missed {
			reached[a.to], reaches[a.from] = true, true
		}
	}
	blockedOutbound := map[string]bool{}
	for _, a := range all {
		if !reaches[a.from] && reached[a.to] {
			blockedOutbound[a.from] = true
		}
	}

	for _, a := range all {
		if a.missed {
			b.add(blockedOutbound[a.from], firstIf(blockedOutbound[a.from], a.from, a.to), firstIf(blockedOutbound[a.from], a.to, a.from))
		}
	}

	for host, f := range b.inward {
		f.Some = reached[host]
		// A UDP reply needs an open outbound path, so a blocked outbound path explains the inbound failure too.
		if p == GossipUDP && b.outward[host] != nil {
			delete(b.inward, host)
		}
	}
	return append(sortedFindings(b.inward), sortedFindings(b.outward)...)
}

func firstIf(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}

// attributeToHostsWithoutUDP blames a failed UDP ping on its sender or target if that host reports that it receives no UDP
// at all. It returns the remaining attempts.
func (p *portFindings) attributeToHostsWithoutUDP(all []probeAttempt, results map[string]Result) (rest []probeAttempt) {
	for _, a := range all {
		from, to := results[a.from].Deaf, results[a.to].Deaf
		if a.missed && to {
			p.add(false, a.to, a.from)
		}
		if a.missed && from {
			p.add(false, a.from, a.to)
		}
		if !a.missed || !from && !to {
			rest = append(rest, a)
		}
	}
	return rest
}

func sortedFindings(m map[string]*Finding) (out []Finding) {
	for _, host := range slices.Sorted(maps.Keys(m)) {
		slices.Sort(m[host].From)
		out = append(out, *m[host])
	}
	return out
}
