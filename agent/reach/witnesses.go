package reach

import (
	"maps"
	"slices"
	"strings"
)

// Verdict says whether other hosts can connect to a host.
type Verdict string

// The verdicts. They are part of the leader's answer to a report.
const (
	Undecided   Verdict = "undecided" // the witnesses have yet to find out
	Reachable   Verdict = "reachable"
	Unreachable Verdict = "unreachable"
)

// A host is unreachable if none of its witnesses reaches it. One witness would not do: the fault may be its own.
const (
	mostWitnesses   = 3
	fewestWitnesses = 2
)

// Witness is a host whose word on other hosts counts.
type Witness struct {
	Name   string
	Linked bool // it has the link of own networks
}

// Presence is what the reports of a host show of it.
type Presence int

// The presences.
const (
	Gone     Presence = iota // nobody is asked about it
	Unsteady                 // it is silent, or has just returned: a probe may have failed because it was down
	Present
)

// Inquiry is the leader's view of the doubted paths of a mesh. It is not modified once it is made.
type Inquiry struct {
	Probes   map[string][]Path // what each host is to try
	verdicts map[Path]Verdict  // of the doubted paths
}

// Inquire judges each whole path that a witness doubts, and asks further witnesses about it.
// witnesses is sorted by name, and reports holds their paths.
func Inquire(witnesses []Witness, reports map[string][]PathReport, presence func(host string) Presence) Inquiry {
	states := map[Path]map[string]PathState{} // by witness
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
		q.verdicts[p] = judge(asked, states[p], presence(p.Host))
		for _, witness := range asked {
			q.ask(witness, p)
			if states[p][witness].Fails() { // the planner must know whether the host still reaches the others
				q.ask(p.Host, Path{Host: witness, Link: p.Link})
			}
		}
	}
	return q
}

func (q Inquiry) ask(host string, p Path) {
	if list := q.Probes[host]; len(list) < MaxPaths && !slices.Contains(list, p) {
		q.Probes[host] = append(list, p)
	}
}

// witnessesOf returns the witnesses that follow the host of a path in the order of names.
func witnessesOf(p Path, all []Witness) (names []string) {
	first, _ := slices.BinarySearchFunc(all, p.Host, func(w Witness, name string) int { return strings.Compare(w.Name, name) })
	for i := 0; i < len(all) && len(names) < mostWitnesses; i++ {
		if w := all[(first+i)%len(all)]; w.Name != p.Host && (w.Linked || !p.Link) {
			names = append(names, w.Name)
		}
	}
	return names
}

// judge returns the verdict on one path. states may also hold hosts that were not asked.
func judge(asked []string, states map[string]PathState, presence Presence) Verdict {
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

// OfPath returns the verdict on a whole path.
func (q Inquiry) OfPath(p Path) Verdict {
	if verdict, doubted := q.verdicts[p]; doubted {
		return verdict
	}
	return Reachable
}

// OfHost returns the worse verdict of the two paths to a host.
func (q Inquiry) OfHost(host string) Verdict {
	direct, link := q.OfPath(Path{Host: host}), q.OfPath(Path{Host: host, Link: true})
	if direct == Reachable || link == Unreachable {
		return link
	}
	return direct
}
