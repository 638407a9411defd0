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

// Witness is a host that the leader may ask to probe other hosts.
type Witness struct {
	Name   string
	Linked bool // the host is on the overlay link for copies with their own network
}

// Presence says whether a host has been reporting steadily to the leader.
type Presence int

// The values of Presence.
const (
	Gone     Presence = iota // the host has not reported for so long that probing it is pointless
	Unsteady                 // the host is silent or has just returned, so a probe may have failed because it was down
	Present
)

// Inquiry is the leader's conclusion from the connection failures that hosts have reported: which hosts are unreachable, and
// which further probes are needed. It is immutable.
type Inquiry struct {
	Probes   map[string][]Path // the paths that each host should probe
	verdicts map[Path]Verdict  // reachability of each destination for which some host has reported a failure
}

// Inquire decides which hosts are unreachable. When one host reports that it cannot connect to another, a few hosts are
// chosen to probe that destination too, and their results decide. Failures of single ports are ignored. The candidates for
// probing must be sorted by name, and the reports are keyed by their sender.
func Inquire(witnesses []Witness, reports map[string][]PathReport, presence func(host string) Presence) Inquiry {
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
			if r.State != PathOpen && presence(r.Host) != Gone {
				doubted[r.Path] = true
			}
		}
	}

	q := Inquiry{Probes: map[string][]Path{}, verdicts: map[Path]Verdict{}}
	for _, p := range slices.SortedFunc(maps.Keys(doubted), Path.Compare) {
		asked := witnessesOf(p, witnesses)
		q.verdicts[p] = pathVerdict(asked, states[p], presence(p.Host))
		for _, witness := range asked {
			q.addProbe(witness, p)
			// Probe the reverse direction too. The planner must know whether the unreachable host can still make outgoing
			// connections.
			if states[p][witness].Fails() {
				q.addProbe(p.Host, Path{Host: witness, Link: p.Link})
			}
		}
	}
	return q
}

func (q Inquiry) addProbe(host string, p Path) {
	if list := q.Probes[host]; len(list) < MaxPaths && !slices.Contains(list, p) {
		q.Probes[host] = append(list, p)
	}
}

// witnessesOf chooses the hosts that should probe a destination. It takes the next few after the destination host in name
// order, wrapping around at the end. The list must be sorted by name.
func witnessesOf(p Path, all []Witness) (names []string) {
	first, _ := slices.BinarySearchFunc(all, p.Host, func(w Witness, name string) int { return strings.Compare(w.Name, name) })
	for i := 0; i < len(all) && len(names) < mostWitnesses; i++ {
		if w := all[(first+i)%len(all)]; w.Name != p.Host && (w.Linked || !p.Link) {
			names = append(names, w.Name)
		}
	}
	return names
}

// pathVerdict decides whether a destination is reachable, from the probe results of other hosts. A successful probe by any
// host proves that it is. It is declared unreachable only after all the chosen probers have answered.
func pathVerdict(asked []string, states map[string]PathState, presence Presence) Verdict {
	count := map[PathState]int{}
	for _, state := range states {
		count[state]++
	}
	waits := slices.ContainsFunc(asked, func(witness string) bool { return states[witness] == "" })

	switch {
	case count[PathOpen] > 0, len(asked) < fewestWitnesses && count[PathSilent] == 0:
		return Reachable
	case waits, len(asked) < fewestWitnesses:
		return Undecided
	case count[PathFlapping] > 0, count[PathSilent] > 0 && count[PathReturning] == 0 && presence == Present:
		return Unreachable
	case count[PathReturning] > 0:
		return Reachable
	}
	return Undecided
}

// OfPath returns whether a destination host can be reached by one route, direct or tunnelled. The result is Reachable if no
// failure has been reported. The path must not name a port.
func (q Inquiry) OfPath(p Path) Verdict {
	if verdict, doubted := q.verdicts[p]; doubted {
		return verdict
	}
	return Reachable
}

// OfHost returns whether other hosts can reach a host. It counts as reachable only if both its own address and its overlay
// network tunnel work.
func (q Inquiry) OfHost(host string) Verdict {
	direct, link := q.OfPath(Path{Host: host}), q.OfPath(Path{Host: host, Link: true})
	if direct == Reachable || link == Unreachable {
		return link
	}
	return direct
}
