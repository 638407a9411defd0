package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// stageReportWait is how long the planner waits for all hosts to confirm that they have received a new self-healing
	// rule. After that, it picks a canary host anyway.
	stageReportWait = 5 * time.Second
	// If a host fails within failureAttributionWindow after a new self-healing rule acted on it, the rule is assumed to be
	// the cause. The window covers gossip's detection time with a margin.
	failureAttributionWindow = time.Minute
	// stageDivisor sizes the second stage of a rule's rollout if zones cannot be used: the stage covers 1/stageDivisor of
	// the hosts.
	stageDivisor = 10
	// labelZone is the host label that names a host's zone. A new self-healing rule is enabled on one host first, and then
	// in that host's zone.
	labelZone = "zone"
)

// stagePlanner rolls out new self-healing rules (reflexes) gradually: to one host, then to some, then to all. It
// reverts a rule that causes harm.
type stagePlanner struct {
	view  *meshView
	gate  *massFailureGate
	draft *decisionBuilder
}

// plan advances or reverts the rollout of each new self-healing rule by at most one step.
func (p *stagePlanner) plan() {
	for _, st := range p.view.state.RuleRollouts() {
		if st.Reach == state.ReachTaken {
			continue
		}
		next, why := p.nextStage(&st)
		if next != nil {
			next.Rule, next.Expect = st.Rule, st.Step
			p.draft.stages = append(p.draft.stages, *next)
		}
		if why != "" {
			p.draft.out.Stages = append(p.draft.out.Stages, RuleRolloutWait{st.Rule, why})
		}
	}
}

// RuleRolloutWait says why the staged rollout of a self-healing rule is waiting.
type RuleRolloutWait struct {
	Rule string
	Why  string
}

// nextStage returns the next step in the staged rollout of a self-healing rule, or the reason to wait.
func (p *stagePlanner) nextStage(st *state.Stage) (*state.AdvanceRuleRollout, string) {
	if why := p.revertReason(st); why != "" {
		return &state.AdvanceRuleRollout{Reach: state.ReachTaken, First: st.First, Why: why}, ""
	}

	bake := p.view.state.RuleRolloutPolicy().StepDuration()
	if bake == 0 {
		return &state.AdvanceRuleRollout{Reach: state.ReachDone}, ""
	}
	if next := p.removeLostHostsFromStage(st); next != nil {
		return next, ""
	}
	switch {
	case p.gate.shut:
		return nil, "waits until it is known which hosts are healthy"
	case p.isBlockedByFreeze(st):
		return nil, "waits until the freeze is thawed"
	}
	if st.Reach == state.ReachNone {
		return p.startOnCanaryHost(st)
	}

	// Wait for the bake time to pass before enabling the rule on more hosts.
	if left := bake - p.view.obs.Staged[st.Step]; left > 0 {
		p.draft.wakeAfter(left)
		return nil, fmt.Sprintf("goes on after %s of calm", bake)
	}
	switch st.Reach {
	case state.ReachHost:
		if next := p.expandBeyondCanaryHost(st); next != nil {
			return next, ""
		}
		return &state.AdvanceRuleRollout{Reach: state.ReachAll, First: st.First}, ""
	case state.ReachPart:
		return &state.AdvanceRuleRollout{Reach: state.ReachAll, First: st.First}, ""
	}
	return &state.AdvanceRuleRollout{Reach: state.ReachDone}, ""
}

// isBlockedByFreeze reports whether an operator has suspended automatic actions for the mesh or for the rule's app. The rule's
// rollout must then wait, because a rule that cannot act is not being tested.
func (p *stagePlanner) isBlockedByFreeze(st *state.Stage) bool {
	app, _, belongsToApp := strings.Cut(st.Rule, "/")
	return p.view.obs.Freeze.All || belongsToApp && p.view.obs.Freeze.Covers(app)
}

// revertReason returns why a self-healing rule that is being rolled out must be reverted, or "".
func (p *stagePlanner) revertReason(st *state.Stage) string {
	for _, h := range p.view.hosts {
		if !st.NewRuleEnabledOn(h.Name) {
			continue
		}
		for _, o := range h.obs.Stages {
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Trouble != "" {
				return state.Clip("host " + h.Name + ": " + o.Trouble)
			}
			// Revert the rule if a host went silent while running the rule's repair action. Gossip may be slow to see the
			// host return, so its reports to the leader must be missing too.
			silent := h.isUnhealthy() && !h.obs.Left && h.obs.ReportAge >= state.MissedReport
			if o.Rule == st.Rule && o.Begun == st.Begun && o.Repairing && silent {
				return "host " + h.Name + " has gone silent, right after the reflex repaired it"
			}
		}
	}

	for _, a := range st.Acts {
		h, ok := p.view.byName[a.Host]
		if ok && h.isUnhealthy() && !h.obs.Left && p.view.obs.Staged[a.Index] < failureAttributionWindow+state.MissedReport {
			return "host " + a.Host + " is not well any more, right after the reflex acted there"
		}
	}
	return ""
}

// startOnCanaryHost chooses the first host to try a new reflex rule. It prefers a host that has something the rule applies to, is
// not draining and is not the leader.
func (p *stagePlanner) startOnCanaryHost(st *state.Stage) (*state.AdvanceRuleRollout, string) {
	list := p.healthyHostsByPreference(st)
	if len(list) == 0 {
		return nil, "waits for a healthy host"
	}
	if age := p.view.obs.Staged[st.Step]; age < stageReportWait &&
		slices.ContainsFunc(list, func(h *hostPlan) bool { _, reported := h.stageReport(st); return !reported }) {
		p.draft.wakeAfter(stageReportWait - age)
		return nil, "waits until the hosts have received the reflex"
	}
	first := list[0].Name
	return &state.AdvanceRuleRollout{Reach: state.ReachHost, Hosts: []string{first}, First: first}, ""
}

// healthyHostsByPreference returns the healthy hosts, in order of preference.
func (p *stagePlanner) healthyHostsByPreference(st *state.Stage) (list []*hostPlan) {
	for _, h := range p.view.hosts {
		if h.reporting && !h.obs.Suspect {
			list = append(list, h)
		}
	}
	slices.SortStableFunc(list, func(a, b *hostPlan) int {
		return cmp.Or(
			cmp.Compare(countIf(!a.isAffectedByRule(st)), countIf(!b.isAffectedByRule(st))),
			cmp.Compare(countIf(a.Drain != topology.DrainNone), countIf(b.Drain != topology.DrainNone)),
			cmp.Compare(countIf(a.Name == p.view.obs.Leader), countIf(b.Name == p.view.obs.Leader)),
		)
	})
	return list
}

// stageReport returns the host's report on a self-healing rule that is being rolled out, if there is one.
func (h *hostPlan) stageReport(rollout *state.Stage) (state.StageObs, bool) {
	i := slices.IndexFunc(h.obs.Stages, func(o state.StageObs) bool { return o.Rule == rollout.Rule && o.Begun == rollout.Begun })
	if i < 0 {
		return state.StageObs{}, false
	}
	return h.obs.Stages[i], true
}

// isAffectedByRule reports whether the host has something that a new self-healing rule applies to, such as a matching copy or
// disk.
func (h *hostPlan) isAffectedByRule(rollout *state.Stage) bool {
	o, _ := h.stageReport(rollout)
	return o.Has
}

// removeLostHostsFromStage removes unreachable and deleted hosts from those that are trying out a new rule. The returned
// command restarts the current rollout stage with the remaining hosts. It is nil if no host is missing.
func (p *stagePlanner) removeLostHostsFromStage(st *state.Stage) *state.AdvanceRuleRollout {
	left := slices.DeleteFunc(slices.Clone(st.Hosts), func(host string) bool {
		h, ok := p.view.byName[host]
		return !ok || !h.reporting
	})
	switch {
	case len(left) == len(st.Hosts):
		return nil
	case len(left) == 0:
		return &state.AdvanceRuleRollout{Reach: state.ReachNone}
	}
	return &state.AdvanceRuleRollout{Reach: st.Reach, Hosts: left, First: st.First, Zone: st.Zone}
}

// expandBeyondCanaryHost chooses the hosts that get a new rule after the single canary host. Normally these are the hosts in the
// canary's zone. It takes a tenth of all hosts instead if the zone is unset, contains only the canary, or covers the whole
// mesh. It returns nil if no host would be added.
func (p *stagePlanner) expandBeyondCanaryHost(st *state.Stage) *state.AdvanceRuleRollout {
	first, ok := p.view.byName[st.First]
	if !ok {
		return nil
	}

	list := p.healthyHostsByPreference(st)
	next := &state.AdvanceRuleRollout{Reach: state.ReachPart, First: st.First}
	if zone := first.obs.Labels[labelZone]; zone != "" {
		for _, host := range list {
			if host.obs.Labels[labelZone] == zone {
				next.Hosts = append(next.Hosts, host.Name)
			}
		}
		next.Zone = state.Clip(zone)
	}

	if n := len(next.Hosts); n <= 1 || n >= len(list) {
		next.Hosts, next.Zone = []string{st.First}, ""
		for _, host := range list {
			if len(next.Hosts) < len(p.view.hosts)/stageDivisor && host.Name != st.First {
				next.Hosts = append(next.Hosts, host.Name)
			}
		}
	}
	if len(next.Hosts) <= 1 {
		return nil
	}
	slices.Sort(next.Hosts)
	return next
}
