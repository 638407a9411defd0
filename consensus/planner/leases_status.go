package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// addLeaseToStatus adds a singleton's lease to the status of its copy.
func (a *appPlan) addLeaseToStatus(cs *topology.CopyStatus) {
	if a.lease.live && cs.Host == a.lease.Host && cs.State != topology.CopyStopped {
		cs.Token = a.lease.Token
	}
}

// failoverTimes returns the failover times of each singleton in the planned state, sorted by name. It uses the timers of
// the current lease, or else those that the next lease would get.
func failoverTimes(current, planned *state.State, obs state.Observations) []topology.Failover {
	var list []topology.Failover
	for e := range planned.AppEntries() {
		if !e.Spec.Singleton {
			continue
		}
		t := obs.Timers.OrDefault()
		if l, ok := current.Lease(e.Spec.Name); ok && !l.Over {
			t = l.Timers
		}
		list = append(list, topology.Failover{
			App: e.Spec.Name, WindowMS: t.FailoverTime().Milliseconds(), LeaderMS: state.LeaderWindow.Milliseconds(),
			HoldMS: t.Hold.Milliseconds(), FenceMS: min(t.MaxShutdownTime(), durationOr(e.Spec.Stop.Grace.Std(), 10*time.Second)).Milliseconds(),
			WaitsForData: e.KeepsData() && !e.Spec.BeginsEmpty(),
		})
		if m, ok := e.Spec.Mirror(); ok && e.Spec.BeginsFromMirror() {
			list[len(list)-1].MirrorAfterMS = m.LostAfter.Std().Milliseconds()
		}
	}
	return list
}

// simulatedLeases returns the lease observations for a preview. Unneeded leases are released,
// and the leases of lost hosts have expired.
func simulatedLeases(s *state.State, obs state.Observations) map[string]state.LeaseObs {
	out := map[string]state.LeaseObs{}
	for _, l := range s.Leases() {
		o := state.LeaseObs{Token: l.Token, Renewed: l.Renewed}
		host := obs.Hosts[l.Host]
		if state.IsAddress(l.App) && isResponsive(host) {
			out[l.App] = o // a preview assumes that a responsive host keeps its floating address
			continue
		}

		runs := false
		for p := range s.EachPlacementOf(l.App) {
			runs = runs || p.Host == l.Host && !p.Stopped
		}
		switch {
		case !isResponsive(host):
			o.Age = l.Timers.Grace
		case !runs || host.Kernel != "" && host.Kernel != l.Boot:
			o.Ended = true
		}
		out[l.App] = o
	}
	return out
}
