package leader

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

const (
	// probeSilentHostFor is how long other hosts are asked to probe a host that has stopped reporting, because its link may be
	// flapping.
	probeSilentHostFor = time.Minute
	// returnNoticeTime is how long the probing hosts (witnesses) need to notice that a host has returned.
	returnNoticeTime = 6 * time.Second
)

// reachabilityVerdicts is the leader's verdict on the network paths between hosts, with the reports that it is based on.
type reachabilityVerdicts struct {
	reach.Assessment
	reports map[string][]reach.PathReport // by the host that probed the paths
}

// assessReachability judges the network paths that hosts have reported as doubtful. Reports of workers are ignored, because
// several workers together could take a host out of service.
func (hr *HostReports) assessReachability(st *state.State, obs state.Observations, now time.Time) *reachabilityVerdicts {
	hr.mu.Lock()
	defer hr.mu.Unlock()

	isWitness := func(h *state.Host) bool {
		return !h.Worker && obs.Hosts[h.Name].HasRecentReport() && !obs.Hosts[h.Name].BelowFloor() && hr.byHost[h.Name].Services != nil
	}
	q := &reachabilityVerdicts{reports: map[string][]reach.PathReport{}}
	for name, r := range hr.byHost {
		if r.Services == nil || len(r.Services.Paths) == 0 {
			continue
		}
		if h, ok := st.Host(name); ok && isWitness(&h) {
			q.reports[name] = r.Services.Paths[:min(len(r.Services.Paths), reach.MaxPaths)]
		}
	}
	if len(q.reports) == 0 {
		return q
	}

	var witnesses []reach.ProbingHost
	for h := range st.EachHost() {
		if isWitness(h) {
			witnesses = append(witnesses, reach.ProbingHost{Name: h.Name, Linked: hr.byHost[h.Name].Services.Link.Kernel && obs.Hosts[h.Name].NoNetwork == ""})
		}
	}
	q.Assessment = reach.AssessReachability(witnesses, q.reports, func(host string) reach.HostReportingState {
		switch r, ok := hr.byHost[host]; {
		case !ok || now.Sub(r.receivedAt) >= probeSilentHostFor:
			return reach.Gone
		case !obs.Hosts[host].HasRecentReport() || now.Sub(r.since) < returnNoticeTime:
			return reach.Unsteady
		}
		return reach.Present
	})
	return q
}

// markUnreachable sets HostObs.Unreachable for the hosts that the others cannot reach. v may be nil.
func (v *reachabilityVerdicts) markUnreachable(obs state.Observations) {
	if v == nil {
		return
	}
	for _, list := range v.reports {
		for _, r := range list {
			if o, ok := obs.Hosts[r.Host]; ok && v.HostReachability(r.Host) == reach.Unreachable {
				o.Unreachable = true
				obs.Hosts[r.Host] = o
			}
		}
	}
}

// addBrokenPathWarnings appends a warning for each broken network path. The map is keyed by the destination host, and already holds the
// warnings about closed ports. It leaves out a destination that may just have failed. The receiver may be nil.
func (v *reachabilityVerdicts) addBrokenPathWarnings(warnings map[string][]string, tunnelPort int, missed *missedHosts, now time.Time) {
	if v == nil {
		return
	}
	closed, found := maps.Clone(warnings), v.BrokenPathWarnings(v.reports, tunnelPort)
	for _, p := range slices.SortedFunc(maps.Keys(found), reach.Path.Compare) {
		explained := !p.Link && len(closed[p.Host]) > 0 // by a closed port
		if !explained && missed.pointsToNetwork(p.Host, now) {
			warnings[p.Host] = append(warnings[p.Host], found[p])
		}
	}
}

// maxNamedHosts limits the hosts that one event lists.
const maxNamedHosts = 8

// emitDiversions emits an event when the first host diverts its traffic from another, and when the last one has stopped. It
// gets the paths by the host that reports them. A host that gossip has lost has an event of its own.
func (t *publisher) emitDiversions(reports map[string][]reach.PathReport, obs state.Observations, revision uint64, now time.Time) {
	current := map[string]events.HostDiverted{}
	for _, by := range slices.Sorted(maps.Keys(reports)) {
		for _, r := range reports[by] {
			d := current[r.Host]
			if !r.State.DivertsTraffic() || slices.Contains(d.By, by) || len(d.By) == maxNamedHosts {
				continue
			}
			if d.By, d.Cause = append(d.By, by), events.DivertedForSilence; r.State == reach.PathSmallOnly {
				d.Cause = events.DivertedForMTU
			}
			current[r.Host] = d
		}
	}

	for host, d := range current {
		if _, known := t.diverted[host]; !known && obs.Hosts[host].Alive {
			t.diverted[host], _ = t.emit(eventlog.New(eventlog.HostSubject(host), d).With("", revision))
		}
	}
	for host, begun := range t.diverted {
		if _, lasts := current[host]; !lasts {
			_, _ = t.emit(eventlog.New(eventlog.HostSubject(host), events.HostUndiverted{AfterMS: now.Sub(begun.Time).Milliseconds()}).With(begun.ID, revision))
			delete(t.diverted, host)
		}
	}
}

// unreachedHosts returns the hosts that the sender of a report cannot connect to, for HostObs.Misses.
func unreachedHosts(r peerapi.Report) (misses []state.MissedHost) {
	if r.Services == nil {
		return nil
	}
	for _, p := range r.Services.Paths[:min(len(r.Services.Paths), reach.MaxPaths)] {
		if !p.Port.IsValid() && p.State.IsFailing() {
			misses = append(misses, state.MissedHost{Host: p.Host, Link: p.Link})
		}
	}
	return misses
}

// cordonOf returns why a host has cordoned itself, or "". The host's current report is authoritative. Its gossip tag is only
// a fallback for when reports stop arriving, for example because its disk hangs.
func cordonOf(r mesh.LastReport, m gossip.Member) topology.Cordon {
	if report, ok := r.Current(); ok {
		return topology.Cordon(clip.Text(string(report.Cordon.Cause)))
	}
	if m.Status != gossip.StatusAlive {
		return ""
	}
	return topology.Cordon(m.Tags[mesh.TagCordon])
}
