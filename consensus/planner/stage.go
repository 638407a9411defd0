package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// stageReportWait is how long the planner waits for all hosts to report on a new reflex rule, before it picks the first
	// host to try the rule.
	stageReportWait = 5 * time.Second
	// failureAttributionWindow is how long after a staged reflex's action a failure of the host is attributed to that reflex. It
	// covers gossip's detection time with a margin.
	failureAttributionWindow = time.Minute
	// stageDivisor sizes the second stage of a reflex's rollout if zones cannot be used: the stage covers 1/stageDivisor of
	// the hosts.
	stageDivisor = 10
	// labelZone is the host label whose value selects the hosts of the second stage.
	labelZone = "zone"
)

// reflexStagePlanner rolls a new reflex out to more hosts in stages, or reverts it.
type reflexStagePlanner struct {
	view  *meshView
	gate  *failureGate
	draft *draft
}

// plan advances or reverts each staged reflex by at most one step.
func (p *reflexStagePlanner) plan() {
	for _, st := range p.view.state.Stages() {
		if st.Reach == topology.ReachTaken {
			continue
		}
		next, why := p.nextStage(&st)
		if next != nil {
			next.Rule, next.Expect = st.Rule, st.Step
			p.draft.stages = append(p.draft.stages, *next)
		}
		if why != "" {
			p.draft.out.Stages = append(p.draft.out.Stages, StageWait{st.Rule, why})
		}
	}
}

// StageWait is the reason why a staged reflex waits.
type StageWait struct {
	Rule string
	Why  string
}

// nextStage returns the next step of a staged reflex, or the reason why it waits.
func (p *reflexStagePlanner) nextStage(st *topology.Stage) (*topology.SetStage, string) {
	if why := p.revertReason(st); why != "" {
		return &topology.SetStage{Reach: topology.ReachTaken, First: st.First, Why: why}, ""
	}

	bake := p.view.state.ReflexStage().Bake()
	if bake == 0 {
		return &topology.SetStage{Reach: topology.ReachDone}, ""
	}
	if next := p.stageWithoutLostHosts(st); next != nil {
		return next, ""
	}
	switch {
	case p.gate.shut:
		return nil, "waits until it is known which hosts are healthy"
	case p.isFrozen(st):
		return nil, "waits until the freeze is thawed"
	}
	if st.Reach == topology.ReachNone {
		return p.firstStage(st)
	}

	// Each stage has to last for the bake time before the reflex reaches more hosts.
	if left := bake - p.view.obs.Staged[st.Step]; left > 0 {
		p.draft.wakeAfter(left)
		return nil, fmt.Sprintf("goes on after %s of calm", bake)
	}
	switch st.Reach {
	case topology.ReachHost:
		if next := p.secondStage(st); next != nil {
			return next, ""
		}
		return &topology.SetStage{Reach: topology.ReachAll, First: st.First}, ""
	case topology.ReachPart:
		return &topology.SetStage{Reach: topology.ReachAll, First: st.First}, ""
	}
	return &topology.SetStage{Reach: topology.ReachDone}, ""
}

// isFrozen reports whether a freeze keeps the reflex from acting. Its rollout must then wait, because a stage without
// failures would prove nothing.
func (p *reflexStagePlanner) isFrozen(st *topology.Stage) bool {
	app, _, belongsToApp := strings.Cut(st.Rule, "/")
	return p.view.obs.Freeze.All || belongsToApp && p.view.obs.Freeze.Covers(app)
}

// revertReason returns why a staged reflex must be reverted, or "".
func (p *reflexStagePlanner) revertReason(st *topology.Stage) string {
	for _, h := range p.view.hosts {
		if !st.InForce(h.Name) {
			continue
		}
		for _, o := range h.obs.Stages {
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Trouble != "" {
				return topology.Clip("host " + h.Name + ": " + o.Trouble)
			}
			// A recent report shows that the host is back after the repair, even if gossip still says otherwise.
			silent := h.isUnhealthy() && !h.obs.Left && h.obs.ReportAge >= topology.MissedReport
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Repairing && silent {
				return "host " + h.Name + " has gone silent, right after the reflex repaired it"
			}
		}
	}

	for _, a := range st.Acts {
		h, ok := p.view.byName[a.Host]
		if ok && h.isUnhealthy() && !h.obs.Left && p.view.obs.Staged[a.Index] < failureAttributionWindow+topology.MissedReport {
			return "host " + a.Host + " is not well any more, right after the reflex acted there"
		}
	}
	return ""
}

// firstStage chooses the first host to try a new reflex rule. It prefers a host that has something the rule applies to, is
// not draining and is not the leader.
func (p *reflexStagePlanner) firstStage(st *topology.Stage) (*topology.SetStage, string) {
	list := p.candidates(st)
	if len(list) == 0 {
		return nil, "waits for a healthy host"
	}
	if age := p.view.obs.Staged[st.Step]; age < stageReportWait && slices.ContainsFunc(list, func(h *hostPlan) bool { _, reported := h.stagedReflexReport(st); return !reported }) {
		p.draft.wakeAfter(stageReportWait - age)
		return nil, "waits until the hosts have received the reflex"
	}
	first := list[0].Name
	return &topology.SetStage{Reach: topology.ReachHost, Hosts: []string{first}, First: first}, ""
}

// candidates returns the healthy hosts, in order of preference.
func (p *reflexStagePlanner) candidates(st *topology.Stage) (list []*hostPlan) {
	for _, h := range p.view.hosts {
		if h.reporting && !h.obs.Suspect {
			list = append(list, h)
		}
	}
	slices.SortStableFunc(list, func(a, b *hostPlan) int {
		return cmp.Or(
			cmp.Compare(countIf(!a.hasReflexTarget(st)), countIf(!b.hasReflexTarget(st))),
			cmp.Compare(countIf(a.Drain != topology.DrainNone), countIf(b.Drain != topology.DrainNone)),
			cmp.Compare(countIf(a.Name == p.view.obs.Leader), countIf(b.Name == p.view.obs.Leader)),
		)
	})
	return list
}

// stagedReflexReport returns the host's report on a staged reflex, if there is one.
func (h *hostPlan) stagedReflexReport(st *topology.Stage) (topology.StageObs, bool) {
	i := slices.IndexFunc(h.obs.Stages, func(o topology.StageObs) bool { return o.Rule == st.Rule && o.Begun == st.Begun })
	if i < 0 {
		return topology.StageObs{}, false
	}
	return h.obs.Stages[i], true
}

// hasReflexTarget reports whether the host has reported something that a staged reflex applies to, such as a copy or a disk.
func (h *hostPlan) hasReflexTarget(st *topology.Stage) bool {
	o, _ := h.stagedReflexReport(st)
	return o.Has
}

// stageWithoutLostHosts returns the command that restarts the current stage of a reflex's rollout without its lost or
// removed hosts, which cannot test the reflex. It returns nil if no host is missing.
func (p *reflexStagePlanner) stageWithoutLostHosts(st *topology.Stage) *topology.SetStage {
	left := slices.DeleteFunc(slices.Clone(st.Hosts), func(host string) bool {
		h, ok := p.view.byName[host]
		return !ok || !h.reporting
	})
	switch {
	case len(left) == len(st.Hosts):
		return nil
	case len(left) == 0:
		return &topology.SetStage{Reach: topology.ReachNone}
	}
	return &topology.SetStage{Reach: st.Reach, Hosts: left, First: st.First, Zone: st.Zone}
}

// secondStage chooses the hosts for the second stage of a reflex: those in the first host's zone. If there is no zone,
// or the zone has one host or all, it chooses a tenth of the hosts. It returns nil if that adds no host.
func (p *reflexStagePlanner) secondStage(st *topology.Stage) *topology.SetStage {
	first, ok := p.view.byName[st.First]
	if !ok {
		return nil
	}

	list := p.candidates(st)
	next := &topology.SetStage{Reach: topology.ReachPart, First: st.First}
	if zone := first.obs.Labels[labelZone]; zone != "" {
		for _, r := range list {
			if r.obs.Labels[labelZone] == zone {
				next.Hosts = append(next.Hosts, r.Name)
			}
		}
		next.Zone = topology.Clip(zone)
	}

	if n := len(next.Hosts); n <= 1 || n >= len(list) {
		next.Hosts, next.Zone = []string{st.First}, ""
		for _, r := range list {
			if len(next.Hosts) < len(p.view.hosts)/stageDivisor && r.Name != st.First {
				next.Hosts = append(next.Hosts, r.Name)
			}
		}
	}
	if len(next.Hosts) <= 1 {
		return nil
	}
	slices.Sort(next.Hosts)
	return next
}
