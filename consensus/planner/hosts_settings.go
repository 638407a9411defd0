package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// SettingsDecision is the result of PlanHostSettingsRollout.
type SettingsDecision struct {
	Give  *state.SendSettingsToHost // the command to commit now, or nil
	Waits map[string]string         // why each host that has yet to apply its changed settings is waiting
}

// hostsDueForSettings returns the hosts that have yet to get their changed settings.
func hostsDueForSettings(s *state.State, obs state.Observations) (due []string) {
	for h := range s.EachHost() {
		o := obs.Hosts[h.Name]
		if takes := o.Settings != nil || !o.Reported && (h.Settings != nil || o.Joining || !obs.Settled); takes && state.HostSettingsOutdated(s, h) {
			due = append(due, h.Name)
		}
	}
	return due
}

// AreHostSettingsRollingOut reports whether PlanHostSettingsRollout has anything to decide. It reads no copies from obs.
func AreHostSettingsRollingOut(s *state.State, obs state.Observations) bool {
	return state.HostBeingConfigured(s) != "" || len(hostsDueForSettings(s, obs)) > 0
}

// PlanHostSettingsRollout decides which host applies its changed agent settings next. That restarts the agent, so hosts go one at a
// time: first the followers, then the leader, then the workers. If a host does not come back, the rollout stops there, so
// that bad settings cannot spread. Workers are not trusted, so a stuck worker blocks only other workers.
//
// The callback returns the Raft voters and whether each is responsive. It is called only while some host's settings are
// pending or being applied.
func PlanHostSettingsRollout(s *state.State, obs state.Observations, getVoters func() map[string]bool) (d SettingsDecision) {
	activeHost := state.HostBeingConfigured(s)
	due := hostsDueForSettings(s, obs)
	if activeHost == "" && len(due) == 0 {
		return d
	}

	obs.Voters, d.Waits = getVoters(), map[string]string{}
	view := newMeshView(s, obs)
	blockedReason := view.settingsBlockedReason()

	// A host's turn to apply its settings ends once its agent has restarted.
	if h := view.byName[activeHost]; h != nil {
		dueAgain, why := slices.Contains(due, activeHost), view.restartPendingReason(h)
		// If the host has not come back and its settings were changed again, assign the new ones without waiting. They may
		// fix the problem.
		if obs.Settled && (why == "" || dueAgain && !h.reporting) {
			d.Give = &state.SendSettingsToHost{Host: activeHost, Done: why == ""}
		}
		d.Waits[activeHost] = cmp.Or(why, "it is done")
	}

	rank := func(name string) int { return 2*countIf(view.byName[name].Worker) + countIf(name == obs.Leader) }
	slices.SortStableFunc(due, func(a, b string) int { return rank(a) - rank(b) })
	for _, name := range due {
		h, why := view.byName[name], cmp.Or(d.Waits[name], blockedReason)
		switch {
		case why != "":
		case activeHost != "" && (h.Worker || !view.byName[activeHost].Worker):
			why = "it is the turn of " + activeHost
		default:
			why = view.agentRestartRisk(h)
		}
		if d.Waits[name] = cmp.Or(why, "it is next"); why == "" {
			d.Give, activeHost = &state.SendSettingsToHost{Host: name}, name
		}
	}
	return d
}

// settingsBlockedReason returns why no host may apply its changed settings now, or "".
func (v *meshView) settingsBlockedReason() string {
	switch m := v.state.Maintenance(); {
	case !v.obs.Settled:
		return "the hosts have yet to report to the new leader"
	case v.obs.Freeze.All:
		return "the mesh is frozen (ganglion thaw)"
	case m.Active():
		return "the " + string(m.Step) + " of hosts is under way"
	}
	return ""
}

// restartPendingReason returns why a host has not finished the agent restart that applies its changed settings, or "".
func (v *meshView) restartPendingReason(h *hostPlan) string {
	answers, votes := v.obs.Voters[h.Name]
	switch r := h.obs.Settings; {
	case !h.reporting:
		return "it has not returned from the restart of its agent"
	case h.obs.Disk != "" && !h.upToDate:
		return "it cannot write to its disk"
	case r != nil && r.Given != h.Settings.Get().Given, votes && !answers:
		return "its agent restarts"
	}
	return ""
}

// agentRestartRisk returns why the agent of a host must not restart now, or "".
func (v *meshView) agentRestartRisk(h *hostPlan) string {
	switch {
	case !h.reporting || h.obs.Joining:
		return "it does not report to the leader"
	case h.obs.Disk != "":
		return "it cannot write to its disk"
	case h.isBackingUp():
		return "it makes a backup"
	case len(v.state.AssignmentsOf(h.Name).OneOffs) > 0:
		return "it runs a command of ganglion run"
	}
	return cmp.Or(v.activeTransferWaitReason(h.Name), v.quorumRisk(h.Name))
}

func (h *hostPlan) isBackingUp() (running bool) {
	for _, b := range h.obs.Backups { // order does not matter
		running = running || b.Running
	}
	for _, m := range h.obs.Mirrors { // order does not matter
		running = running || m.Backup.Running
	}
	return running
}
