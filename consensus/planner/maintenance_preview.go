package planner

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// PlanMaintenance previews a reboot or an upgrade of hosts, based on the current state of the mesh. The error names the
// hosts that do not answer, do not permit the operation, or are needed for the quorum.
func PlanMaintenance(s *state.State, obs state.Observations, c state.BeginMaintenance) (topology.MaintenancePlan, *topology.Rejected) {
	plan := topology.MaintenancePlan{Hosts: []topology.HostPlan{}}
	if _, res := s.Apply(s.Revision()+1, state.Command{BeginMaintenance: &c}); res.Err != nil {
		return plan, res.Err
	}

	view := newMeshView(s, obs)
	sc := newScheduler(view)
	var reasons []string
	refused := map[string][]string{}
	for _, name := range view.maintenanceOrder(c.Step, c.Hosts) {
		h := view.byName[name]
		if why := view.maintenanceRefusal(h, c); why != "" {
			if refused[why] == nil {
				reasons = append(reasons, why)
			}
			refused[why] = append(refused[why], name)
			continue
		}
		_, votes := obs.Voters[name]
		line := topology.HostPlan{Host: name, Version: h.obs.Maintenance.Version, Leader: name == obs.Leader, OnlyVoter: votes && len(obs.Voters) == 1}
		if c.Step == topology.StepReboot {
			line.Moves, line.Stops = sc.previewReboot(h)
		}
		plan.Hosts = append(plan.Hosts, line)
	}

	if len(reasons) == 0 {
		return plan, nil
	}
	for i, why := range reasons {
		reasons[i] = strings.Join(refused[why], ", ") + ": " + why
	}
	return plan, &topology.Rejected{Kind: topology.RejectConflict, Why: fmt.Sprintf("%s %s; nothing was changed", c.Step, strings.Join(reasons, "; "))}
}

func (v *meshView) maintenanceRefusal(h *hostPlan, c state.BeginMaintenance) string {
	if !h.reporting {
		return "the host does not report to the leader; bring it back, or name only the other hosts"
	}
	r := h.obs.Maintenance
	if why := r.Refusal(c.Step); why != "" {
		return why
	}
	if _, fits := state.PackageFor(c.Packages, r.Format, r.Arch); c.Step == topology.StepUpgrade && r.Format != "" && !fits {
		return fmt.Sprintf("no package is the %s for %s; name that file too, or choose other hosts with --host", state.Clip(r.Format), state.Clip(r.Arch))
	}
	return v.quorumRisk(h.Name)
}

// previewReboot returns the copies that would leave a host, and those that would stop there.
func (sc *scheduler) previewReboot(h *hostPlan) (moves, stops []topology.CopyKey) {
	for _, c := range sc.view.copiesOn(h) {
		switch {
		case c.isStoppedByUser() || c.Surge || c.app.IsJob():
		case sc.noOtherHostReason(c.app, c) == "":
			moves = append(moves, c.Key())
		default:
			stops = append(stops, c.Key())
		}
	}
	return moves, stops
}

// DescribeMaintenance returns the status of the last maintenance.
func DescribeMaintenance(s *state.State, obs state.Observations) topology.MaintenanceStatus {
	m := s.Maintenance()
	st := topology.MaintenanceStatus{
		ID: m.ID, Step: m.Step, Version: m.Version, By: m.By, Done: append([]string{}, m.Done...),
		Pending: append([]string{}, MaintenanceSequence(m.Pending(), obs.Leader)...),
		Host:    m.Host, Phase: m.Phase, Outcome: m.Outcome, Why: m.Why,
	}
	if m.Active() {
		d := Maintain(s, obs)
		st.Host, st.Why, st.Pending = d.Host, d.Waits, newMeshView(s, obs).maintenanceOrder(m.Step, m.Pending())
	}
	return st
}
