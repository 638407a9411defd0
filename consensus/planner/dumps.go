package planner

import (
	"fmt"
	"math"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// copiesSelectedForDump returns the copies from which a clustered database may be dumped, or an error if there are none.
// These are the copies that pass the role check of the dump port, typically just the primary. One dump covers the whole
// database, even if there are several primaries.
func (a *appPlan) copiesSelectedForDump() ([]*copyPlan, error) {
	selected := a.copiesPassingRoleCheck(a.Spec.DumpPort())
	if len(selected) == 0 {
		return nil, fmt.Errorf("no copy of %s is selected for port %s", a.Spec.Name, a.Spec.DumpPort())
	}
	return selected, nil
}

// databaseDumpStatus returns the backup status of a clustered database, and the home of the copy that makes its
// dumps. That role can pass from one copy to another, so the hosts of all copies are searched for the latest snapshot.
func (v *meshView) databaseDumpStatus(a *appPlan) (sourceLocation state.Home, report state.BackupObs) {
	if selected, err := a.copiesSelectedForDump(); err != nil {
		report = state.BackupObs{Served: math.MaxUint64, Why: err.Error()}
	} else {
		c := selected[0]
		sourceLocation, _ = a.DataLocation(c.N)
		report = c.host.localBackupReport(c.Key())
	}
	for _, h := range a.Homes {
		if host := v.hostStoringData(&h); host != nil && host.obs.Backups[a.copyKey(h)].Taken > report.Taken {
			last := host.obs.Backups[a.copyKey(h)]
			report.Snapshot, report.Taken = last.Snapshot, last.Taken
		}
	}
	return sourceLocation, report
}

func (v *meshView) dumpLoadStatus(a *appPlan) topology.LoadStatus {
	st := topology.LoadStatus{LoadResult: a.Loaded}
	if o, runs := v.state.RunningDumpImport(a.Spec.Name); runs {
		st.RunsIn = topology.CopyKey{App: o.App, N: o.N}.String()
	}
	return st
}

// PlanDumpImport builds the task that loads a dump into a running clustered database. The task runs beside the copy that passes
// the role check, normally the primary. If there are several such copies, the caller must choose one by naming its host.
func PlanDumpImport(s *state.State, obs state.Observations, app, host string, dump state.Load) (state.OneOff, error) {
	selected, err := newMeshView(s, obs).app(app).copiesSelectedForDump()
	if err != nil {
		return state.OneOff{}, fmt.Errorf("%w, and a dump is loaded into the running cluster (ganglion status %s)", err, app)
	}

	c := selected[0]
	if i := slices.IndexFunc(selected, func(c *copyPlan) bool { return c.Host == host }); i >= 0 {
		c = selected[i]
	} else if len(selected) > 1 {
		return state.OneOff{}, fmt.Errorf("several copies of %s are selected; name the host of one that takes writes with --host (ganglion status %[1]s)", app)
	}
	if c.host.obs.BelowFloor() {
		return state.OneOff{}, fmt.Errorf("host %s has %s", c.Host, agentBelowFloor)
	}
	return state.OneOff{App: app, N: c.N, Host: c.Host, Load: dump}, nil
}

// abortDumpLoadsOnDeadHosts aborts loads of database dumps that were running on hosts that are now down.
func (p *proofPlanner) abortDumpLoadsOnDeadHosts() {
	for _, a := range p.view.apps {
		if o, runs := p.view.state.RunningDumpImport(a.Spec.Name); runs && !p.view.byName[o.Host].obs.Alive {
			p.draft.mirrors = append(p.draft.mirrors, state.Command{EndOneOff: &state.EndOneOff{ID: o.ID, Host: o.Host}})
		}
	}
}
