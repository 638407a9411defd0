package overview

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// WhatIf describes what would happen if some hosts were lost.
type WhatIf struct {
	Text  string                 `json:"text"`
	Level troubles.Level         `json:"level"`
	Held  string                 `json:"held,omitempty"` // why nothing would move
	Fates []PredictedCopyOutcome `json:"fates"`          // what would happen to each affected copy
	Down  []string               `json:"down"`           // the apps that would have no copy left, or no quorum

	Losses []DataLoss `json:"losses,omitempty"`
}

// PredictedCopyOutcome is what would become of one copy.
type PredictedCopyOutcome struct {
	Copy string `json:"copy"`
	From string `json:"from"`
	To   string `json:"to,omitempty"` // the copy's new host; empty if the copy would be down
	Why  string `json:"why,omitempty"`
}

// DescribeHostLoss describes what would happen if the given hosts were lost, according to the leader's preview p.
func DescribeHostLoss(apps []topology.AppStatus, lost []string, p topology.Preview, now time.Time) WhatIf {
	planned := plannedOutcomesByCopy(p)
	w := WhatIf{Level: troubles.Well, Held: phrase.FormatAsSentence(p.Held), Fates: []PredictedCopyOutcome{}, Down: []string{}}
	if w.Losses = dataLosses(apps, lost, p, planned, now); len(w.Losses) > 0 {
		w.Level = troubles.Warning
	}

	moves := 0
	for _, st := range apps {
		left := 0
		for _, c := range readyCopies(st) {
			f, ok := planned[c.ID]
			if !ok && !slices.Contains(lost, c.Host) {
				left++
				continue
			}
			if f.To != "" {
				left, moves = left+1, moves+1
			}
			f.Copy, f.From = c.ID, c.Host
			w.Fates = append(w.Fates, f)
		}
		if left < minReadyCopies(st) && len(readyCopies(st)) > 0 {
			w.Down = append(w.Down, st.App)
		}
	}

	w.Text = "Without " + phrase.List(lost) + ", " + phrase.Count(moves, "copy", "copies") + " would move"
	if down := len(w.Fates) - moves; down > 0 || p.Held != "" {
		w.Level, w.Text = troubles.Warning, w.Text+fmt.Sprintf(" and %d would be down", down)
	}
	if n := len(w.Down); n > 0 {
		w.Level, w.Text = troubles.Critical, w.Text+". "+phrase.Plural(n, "App ", "Apps ")+phrase.List(w.Down)+" would stop."+dependentsSentence(apps, w.Down)
	} else {
		w.Text += ". No app would stop."
	}
	if p.Steps > 0 && !p.Converged {
		w.Text += " The plan is incomplete."
	}
	if p.GateWaitMS > 0 {
		w.Text += " The failure gate is shut, so the moves would wait for up to " + formatRoundedUp(p.GateWaitMS) + "."
		if w.Level == troubles.Well {
			w.Level = troubles.Warning
		}
	}
	if p.Frozen != nil {
		w.Text += " " + p.Frozen.String()
	}
	return w
}

// dependentsSentence returns a sentence about the apps that would keep running although an app that they need is down, or
// "".
func dependentsSentence(apps []topology.AppStatus, down []string) string {
	var names []string
	for _, st := range apps {
		if len(readyCopies(st)) > 0 && !slices.Contains(down, st.App) && slices.ContainsFunc(st.Needs, func(app string) bool { return slices.Contains(down, app) }) {
			names = append(names, st.App)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return phrase.Plural(len(names), " App ", " Apps ") + phrase.List(names) +
		phrase.Plural(len(names), " needs ", " need ") + phrase.Plural(len(down), "it.", "them.")
}

// minReadyCopies returns how many ready copies an app needs to work.
func minReadyCopies(st topology.AppStatus) int {
	if st.Quorum != nil {
		return st.Quorum.MinReady
	}
	return 1
}

// countReadyOutsideHosts counts the ready copies of an app that are not on the given hosts.
func countReadyOutsideHosts(st topology.AppStatus, hosts ...string) int {
	return len(slices.DeleteFunc(readyCopies(st), func(c topology.CopyStatus) bool { return slices.Contains(hosts, c.Host) }))
}

// readyCopies returns the ready copies of an app. It returns none for a job.
func readyCopies(st topology.AppStatus) []topology.CopyStatus {
	return slices.DeleteFunc(slices.Clone(st.Copies), func(c topology.CopyStatus) bool { return !c.Ready || troubles.IsJob(st) })
}

// plannedOutcomesByCopy returns, for each copy that the preview affects, its new host or the reason why it would be down.
func plannedOutcomesByCopy(p topology.Preview) map[string]PredictedCopyOutcome {
	gaps := map[string]string{}
	for _, s := range p.Singletons {
		if !s.WaitsForData {
			gaps[s.App] = "down for at most " + (time.Duration(s.WindowMS) * time.Millisecond).String()
		}
	}
	out := map[string]PredictedCopyOutcome{}
	for _, m := range p.Moves {
		out[m.Copy.String()] = PredictedCopyOutcome{To: m.To, Why: gaps[m.Copy.App]}
	}
	for _, u := range p.Unplaced {
		out[u.Copy.String()] = PredictedCopyOutcome{Why: u.Reason}
	}
	for _, d := range p.Down {
		out[d.Copy.String()] = PredictedCopyOutcome{Why: d.Reason}
	}
	return out
}

// Risks names the hosts that are single points of failure.
type Risks struct {
	Stops map[string][]string // the apps that would stop, by host
	Voter []string            // hosts without which there is no leader

	layout string // placementFingerprint of the hosts and copies for which the risks were computed
}

// StillValidFor reports whether this analysis of single points of failure is still valid, that is, whether hosts, copies and freezes are
// unchanged since it was made.
func (r *Risks) StillValidFor(in Input) bool { return r != nil && r.layout == placementFingerprint(in) }

// PossiblyEssentialHosts is the cheap first step in finding single points of failure. Its first result is a partial analysis, which
// names the hosts that the Raft quorum depends on. The second lists the hosts that might be essential to an app; the caller
// must have the leader simulate the loss of each. Any other host is safe to lose.
func PossiblyEssentialHosts(in Input) (r Risks, hosts []string) {
	r.Stops, r.layout = map[string][]string{}, placementFingerprint(in)
	if len(in.Mesh.Voters) < 3 {
		r.Voter = in.Mesh.Voters
	}
	hosts = slices.Clone(r.Voter)
	for _, st := range in.Apps {
		copies := readyCopies(st)
		onHost := map[string]int{}
		for _, c := range copies {
			if onHost[c.Host]++; len(copies)-onHost[c.Host] < minReadyCopies(st) {
				hosts = append(hosts, c.Host)
			}
		}
	}
	slices.Sort(hosts)
	return r, slices.Compact(hosts)
}

func placementFingerprint(in Input) string {
	var b strings.Builder
	fmt.Fprintln(&b, slices.Sorted(slices.Values(in.Mesh.Voters)))
	for _, h := range in.Hosts {
		fmt.Fprintln(&b, h.Name, h.Status, h.Drain, h.Labels, h.Note)
	}
	for _, st := range in.Apps {
		for _, c := range readyCopies(st) {
			fmt.Fprintln(&b, c.ID, c.Host, c.Version, st.Frozen)
		}
	}
	return b.String()
}

func (r *Risks) sentence() string {
	hosts := slices.SortedFunc(maps.Keys(r.Stops), phrase.CompareNames)
	var apps []string
	for _, host := range hosts {
		for _, app := range r.Stops[host] {
			if !slices.Contains(apps, app) {
				apps = append(apps, app)
			}
		}
	}

	switch {
	case len(hosts) == 1:
		return "Losing " + hosts[0] + " would stop " + phrase.List(apps) + "."
	case len(hosts) > 1:
		return "Losing one of " + phrase.List(hosts) + " would stop an app: " + phrase.List(apps) + "."
	case len(r.Voter) > 0:
		return "Losing " + strings.Join(r.Voter, " or ") + " would leave the mesh without a leader."
	}
	return "Any one host may be lost."
}
