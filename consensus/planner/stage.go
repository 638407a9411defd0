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
	// stageReportWait is how long the choice of the first host waits for all hosts to report
	// on the reflex.
	stageReportWait = 5 * time.Second
	// blameWindow is how long after an action a host's failure is blamed on the staged reflex.
	// It covers gossip's detection time with a margin.
	blameWindow = time.Minute
	// stageDivisor sets the size of the second stage without zones: one host in this many.
	stageDivisor = 10
	// labelZone is the label whose value makes the second stage.
	labelZone = "zone"
)

// stagePlanner advances or reverts staged reflexes.
type stagePlanner struct {
	view  *meshView
	gate  *failureGate
	draft *draft
}

// plan advances or reverts each staged reflex by at most one step.
func (p *stagePlanner) plan() {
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
func (p *stagePlanner) nextStage(st *topology.Stage) (*topology.SetStage, string) {
	if why := p.trouble(st); why != "" {
		return &topology.SetStage{Reach: topology.ReachTaken, First: st.First, Why: why}, ""
	}
	bake := p.view.state.ReflexStage().Bake()
	if bake == 0 {
		return &topology.SetStage{Reach: topology.ReachDone}, ""
	}
	if next := p.withoutLost(st); next != nil {
		return next, ""
	}
	switch {
	case p.gate.shut:
		return nil, "waits until it is known which hosts are healthy"
	case p.frozen(st):
		return nil, "waits until the freeze is thawed"
	}
	if st.Reach == topology.ReachNone {
		return p.firstStage(st)
	}
	if left := bake - p.view.obs.Staged[st.Step]; left > 0 {
		p.draft.wake(left)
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

// frozen reports whether a freeze blocks the reflex. A stage without trouble would then prove
// nothing.
func (p *stagePlanner) frozen(st *topology.Stage) bool {
	app, _, of := strings.Cut(st.Rule, "/")
	return p.view.obs.Freeze.All || of && p.view.obs.Freeze.Covers(app)
}

// trouble returns why a version must be reverted, or "".
func (p *stagePlanner) trouble(st *topology.Stage) string {
	for _, h := range p.view.hosts {
		if !st.InForce(h.Name) {
			continue
		}
		for _, o := range h.obs.Stages {
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Trouble != "" {
				return topology.Clip("host " + h.Name + ": " + o.Trouble)
			}
			// A fresh report is from a host that the repair has brought back, whatever gossip still says.
			silent := h.unhealthy() && !h.obs.Left && h.obs.ReportAge >= topology.MissedReport
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Repairing && silent {
				return "host " + h.Name + " has gone silent, right after the reflex repaired it"
			}
		}
	}
	for _, a := range st.Acts {
		h, ok := p.view.byName[a.Host]
		if ok && h.unhealthy() && !h.obs.Left && p.view.obs.Staged[a.Index] < blameWindow+topology.MissedReport {
			return "host " + a.Host + " is not well any more, right after the reflex acted there"
		}
	}
	return ""
}

// firstStage chooses the first host. It prefers one that has a target of the reflex, is not
// draining and does not lead.
func (p *stagePlanner) firstStage(st *topology.Stage) (*topology.SetStage, string) {
	list := p.candidates(st)
	if len(list) == 0 {
		return nil, "waits for a healthy host"
	}
	if age := p.view.obs.Staged[st.Step]; age < stageReportWait && slices.ContainsFunc(list, func(h *hostPlan) bool { _, looked := h.stageReport(st); return !looked }) {
		p.draft.wake(stageReportWait - age)
		return nil, "waits until the hosts have received the reflex"
	}
	first := list[0].Name
	return &topology.SetStage{Reach: topology.ReachHost, Hosts: []string{first}, First: first}, ""
}

// candidates returns the healthy hosts, in order of preference.
func (p *stagePlanner) candidates(st *topology.Stage) (list []*hostPlan) {
	for _, h := range p.view.hosts {
		if h.fresh && !h.obs.Suspect {
			list = append(list, h)
		}
	}
	slices.SortStableFunc(list, func(a, b *hostPlan) int {
		return cmp.Or(
			cmp.Compare(btoi(!a.hasTarget(st)), btoi(!b.hasTarget(st))),
			cmp.Compare(btoi(a.Drain != topology.DrainNone), btoi(b.Drain != topology.DrainNone)),
			cmp.Compare(btoi(a.Name == p.view.obs.Leader), btoi(b.Name == p.view.obs.Leader)),
		)
	})
	return list
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// stageReport returns the host's report on a staged reflex, if there is one.
func (h *hostPlan) stageReport(st *topology.Stage) (topology.StageObs, bool) {
	i := slices.IndexFunc(h.obs.Stages, func(o topology.StageObs) bool { return o.Rule == st.Rule && o.Begun == st.Begun })
	if i < 0 {
		return topology.StageObs{}, false
	}
	return h.obs.Stages[i], true
}

// hasTarget reports whether the host has reported a target of a staged reflex.
func (h *hostPlan) hasTarget(st *topology.Stage) bool {
	o, _ := h.stageReport(st)
	return o.Has
}

// withoutLost restarts the stage without its lost or removed hosts, which prove nothing. It
// returns nil if there are none.
func (p *stagePlanner) withoutLost(st *topology.Stage) *topology.SetStage {
	left := slices.DeleteFunc(slices.Clone(st.Hosts), func(host string) bool {
		h, ok := p.view.byName[host]
		return !ok || !h.fresh
	})
	switch {
	case len(left) == len(st.Hosts):
		return nil
	case len(left) == 0:
		return &topology.SetStage{Reach: topology.ReachNone}
	}
	return &topology.SetStage{Reach: st.Reach, Hosts: left, First: st.First, Zone: st.Zone}
}

// secondStage chooses the hosts in the first host's zone. If there is no zone, or it holds one
// host or all, it chooses a tenth of the hosts. It returns nil if that adds no host.
func (p *stagePlanner) secondStage(st *topology.Stage) *topology.SetStage {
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
