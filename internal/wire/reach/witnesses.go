package reach

import (
	"maps"
	"slices"
	"strings"
)

// Verdict says whether other hosts can connect to a host.
type Verdict string

// These values say whether other hosts can connect to a host. The leader sends one in its reply to each of that host's
// reports.
const (
	Undecided   Verdict = "undecided" // the probes by other hosts have given no clear result yet
	Reachable   Verdict = "reachable"
	Unreachable Verdict = "unreachable"
)

// How many other hosts (witnesses) probe a suspect host. The host is unreachable if none of them reaches it. One witness is
// not enough, because the fault may be its own.
const (
	mostWitnesses   = 3
	fewestWitnesses = 2
)

// ProbingHost is a host that the leader may ask to probe other hosts.
type ProbingHost struct {
	Name   string
	Linked bool // the host is on the overlay link for copies with their own network
}

// HostReportingState says whether a host has been reporting steadily to the leader.
type HostReportingState int

// The values of HostReportingState.
const (
	Gone     HostReportingState = iota // the host has not reported for so long that probing it is pointless
	Unsteady                           // the host is silent or has just returned, so a probe may have failed because it was down
	Present
)

// Assessment is the leader's conclusion from the connection failures that hosts have reported: which hosts are unreachable, and
// which further probes are needed. It is immutable.
type Assessment struct {
	Probes   map[string][]Path // the paths that each host should probe
	verdicts map[Path]Verdict  // reachability of each destination for which some host has reported a failure
}

// AssessReachability decides which hosts are unreachable. When one host reports that it cannot connect to another, a few hosts are
// chosen to probe that destination too, and their results decide. Failures of single ports are ignored. The candidates for
// probing must be sorted by name, and the reports are keyed by their sender.
func AssessReachability(probers []ProbingHost, reports map[string][]PathReport, reportingState func(host string) HostReportingState) Assessment {
	states := map[Path]map[string]PathState{} // state of each path, by the host that probed it
	doubted := map[Path]bool{}
	for witness, list := range reports {
		for _, r := range list {
			if r.Port.IsValid() || r.Host == witness {
				continue
			}
			if states[r.Path] == nil {
				states[r.Path] = map[string]PathState{}
			}
			states[r.Path][witness] = r.State
			if r.State != PathOpen && reportingState(r.Host) != Gone {
				doubted[r.Path] = true
			}
		}
	}

	q := Assessment{Probes: map[string][]Path{}, verdicts: map[Path]Verdict{}}
	for _, p := range slices.SortedFunc(maps.Keys(doubted), Path.Compare) {
		asked := chooseProbers(p, probers)
		q.verdicts[p] = judgeReachability(asked, states[p], reportingState(p.Host))
		for _, witness := range asked {
			q.assignProbe(witness, p)
			// Probe the reverse direction too. The planner must know whether the unreachable host can still make outgoing
			// connections.
			if states[p][witness].IsFailing() {
				q.assignProbe(p.Host, Path{Host: witness, Link: p.Link})
			}
		}
	}
	return q
}

func (a Assessment) assignProbe(prober string, destination Path) {
	if list := a.Probes[prober]; len(list) < MaxPaths && !slices.Contains(list, destination) {
		a.Probes[prober] = append(list, destination)
	}
}

// chooseProbers chooses the hosts that should probe a destination. It takes the next few after the destination host in name
// order, wrapping around at the end. The list must be sorted by name.
func chooseProbers(p Path, all []ProbingHost) (names []string) {
	first, _ := slices.BinarySearchFunc(all, p.Host, func(w ProbingHost, name string) int { return strings.Compare(w.Name, name) })
	for i := 0; i < len(all) && len(names) < mostWitnesses; i++ {
		if w := all[(first+i)%len(all)]; w.Name != p.Host && (w.Linked || !p.Link) {
			names = append(names, w.Name)
		}
	}
	return names
}

// judgeReachability decides whether a destination is reachable, from the probe results of other hosts. A successful probe by any
// host proves that it is. It is declared unreachable only after all the chosen probers have answered.
func judgeReachability(probers []string, resultsByProber map[string]PathState, targetState HostReportingState) Verdict {
	count := map[PathState]int{}
	for _, state := range resultsByProber {
		count[state]++
	}
	waits := slices.ContainsFunc(probers, func(witness string) bool { return resultsByProber[witness] == "" })

	switch {
	case count[PathOpen] > 0, count[PathSmallOnly] > 0, len(probers) < fewestWitnesses && count[PathSilent] == 0:
		return Reachable
	case waits, len(probers) < fewestWitnesses:
		return Undecided
	case count[PathFlapping] > 0, count[PathSilent] > 0 && count[PathReturning] == 0 && targetState == Present:
		return Unreachable
	case count[PathReturning] > 0:
		return Reachable
	}
	return Undecided
}

// PathReachability returns whether a destination host can be reached by one route, direct or tunnelled. The result is Reachable if no
// failure has been reported. The path must not name a port.
func (a Assessment) PathReachability(p Path) Verdict {
	if verdict, doubted := a.verdicts[p]; doubted {
		return verdict
	}
	return Reachable
}

// HostReachability returns whether other hosts can reach a host. It counts as reachable only if both its own address and its overlay
// network tunnel work.
func (a Assessment) HostReachability(host string) Verdict {
	direct, link := a.PathReachability(Path{Host: host}), a.PathReachability(Path{Host: host, Link: true})
	if direct == Reachable || link == Unreachable {
		return link
	}
	return direct
}
