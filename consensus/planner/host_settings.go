package planner

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// SettingsDecision is the result of RollSettings.
type SettingsDecision struct {
	Give  *topology.GiveSettings // nil: nothing is to be committed now
	Waits map[string]string      // what each host waits for that has yet to take its host blocks
}

// RollSettings decides which host gets its host blocks next. Its agent then restarts, so hosts take
// turns: the leader after the others, and workers last. A host that does not come back keeps the turn,
// so that no other follows it. A worker is not trusted to hold up any but workers.
//
// voters returns Observations.Voters.
func RollSettings(s *topology.State, obs topology.Observations, voters func() map[string]bool) (d SettingsDecision) {
	turn := topology.SettingsTurn(s)
	var due []string
	for h := range s.EachHost() {
		o := obs.Hosts[h.Name]
		if takes := o.Settings != nil || !o.Reported && (h.Settings != nil || o.Joining || !obs.Settled); takes && topology.SettingsDue(s, h) {
			due = append(due, h.Name)
		}
	}
	if turn == "" && len(due) == 0 {
		return d
	}
	obs.Voters, d.Waits = voters(), map[string]string{}
	view := newMeshView(s, obs)
	held := view.settingsHeld()
	if h := view.byName[turn]; h != nil {
		again, why := slices.Contains(due, turn), view.notBack(h)
		if obs.Settled && (why == "" || again && !h.fresh) { // a corrected block may bring it back
			d.Give = &topology.GiveSettings{Host: turn, Done: why == ""}
		}
		d.Waits[turn] = cmp.Or(why, "it is done")
	}
	rank := func(name string) int { return 2*one(view.byName[name].Worker) + one(name == obs.Leader) }
	slices.SortStableFunc(due, func(a, b string) int { return rank(a) - rank(b) })
	for _, name := range due {
		h, why := view.byName[name], cmp.Or(d.Waits[name], held)
		switch {
		case why != "":
		case turn != "" && (h.Worker || !view.byName[turn].Worker):
			why = "it is the turn of " + turn
		default:
			why = view.restartRisk(h)
		}
		if d.Waits[name] = cmp.Or(why, "it is next"); why == "" {
			d.Give, turn = &topology.GiveSettings{Host: name}, name
		}
	}
	return d
}

// settingsHeld returns why no host gets its turn now, or "".
func (v *meshView) settingsHeld() string {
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

// notBack returns why the turn of a host is not over, or "".
func (v *meshView) notBack(h *hostPlan) string {
	answers, votes := v.obs.Voters[h.Name]
	switch r := h.obs.Settings; {
	case !h.fresh:
		return "it has not returned from the restart of its agent"
	case h.obs.Disk != "" && !h.current:
		return "it cannot write to its disk"
	case r != nil && r.Given != h.Settings.Get().Given, votes && !answers:
		return "its agent restarts"
	}
	return ""
}

// restartRisk returns why the agent of a host must not restart now, or "".
func (v *meshView) restartRisk(h *hostPlan) string {
	switch {
	case !h.fresh || h.obs.Joining:
		return "it does not report to the leader"
	case h.obs.Disk != "":
		return "it cannot write to its disk"
	case h.backsUp():
		return "it makes a backup"
	case len(v.state.AssignmentsOf(h.Name).OneOffs) > 0:
		return "it runs a command of ganglion run"
	}
	return cmp.Or(v.movesData(h.Name), v.quorumRisk(h.Name))
}

func (h *hostPlan) backsUp() (running bool) {
	for _, b := range h.obs.Backups { // order does not matter
		running = running || b.Running
	}
	for _, m := range h.obs.Mirrors { // order does not matter
		running = running || m.Backup.Running
	}
	return running
}
