package mesh

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const (
	// ReportEvery is the shortest heartbeat interval: how often a host of a small mesh reports when nothing changes. One
	// late report does not count as missed. See Pace.Heartbeat.
	ReportEvery = 2 * time.Second
	// MissedReport is how long a host may go without reporting before it counts as silent. In a large mesh, where hosts
	// report less often, the limit grows in proportion.
	MissedReport = state.MissedReport
)

// NormalizeReportAge scales the age of a host's last report so that it can be compared with fixed thresholds. The thresholds assume the
// report interval ReportEvery. If the host's interval is longer, the age is shortened in proportion.
func NormalizeReportAge(age, reportInterval time.Duration) time.Duration {
	if reportInterval <= ReportEvery {
		return age
	}
	return time.Duration(float64(age) * float64(ReportEvery) / float64(reportInterval))
}

// IsReportRecent returns true if a host's last report is recent enough for the host to count as reporting. Pass the report's age
// through NormalizeReportAge first.
func IsReportRecent(normalizedAge time.Duration) bool { return normalizedAge < MissedReport }

// Suspect reports whether a host has stopped reporting although gossip sees it alive. That stands in for memberlist's
// own suspicion, which memberlist does not expose.
func Suspect(o state.HostObs) bool {
	return o.Alive && !o.Left && !o.Joining && !IsReportRecent(o.ReportAge)
}

// FailureGate is a circuit breaker for failover. It shuts when too many hosts look unhealthy at once, which stops automatic
// moves. It reopens after enough hosts have been healthy for a while. Its state is kept across Raft terms.
type FailureGate struct {
	Shut         bool
	healthySince time.Time       // since when enough hosts have been healthy to resume failover; zero if too few are
	unhealthy    map[string]bool // IDs of the hosts that have looked unhealthy since failover was paused
}

// RecordUnhealthyHost records that a host looks unhealthy. Call it after Update.
func (g *FailureGate) RecordUnhealthyHost(hostID string) {
	if !g.Shut {
		return
	}
	if g.unhealthy == nil {
		g.unhealthy = map[string]bool{}
	}
	g.unhealthy[hostID] = true
}

// ForgetRemovedHosts stops counting unhealthy hosts that an operator has since removed from the mesh, because their loss is confirmed.
// If the remaining failures are too few to pause failover, it resumes at once, without the usual wait.
func (g *FailureGate) ForgetRemovedHosts(hostCount int, removed func(hostID string) bool) {
	before := len(g.unhealthy)
	maps.DeleteFunc(g.unhealthy, func(id string, _ bool) bool { return removed(id) })
	if len(g.unhealthy) < before && planner.EnoughHostsHealthy(hostCount, len(g.unhealthy)) {
		g.Shut, g.unhealthy = false, nil
	}
}

// HostsHealthyFor returns how long enough hosts have been healthy for failover to resume. It returns 0 while too many are unhealthy.
func (g *FailureGate) HostsHealthyFor(now time.Time) time.Duration {
	if g.healthySince.IsZero() {
		return 0
	}
	return now.Sub(g.healthySince)
}

// Update records whether failover is paused, and whether enough hosts are healthy right now for it to resume.
func (g *FailureGate) Update(failoverPaused, enoughHostsHealthy bool, now time.Time) {
	if g.Shut = failoverPaused; !failoverPaused {
		g.unhealthy = nil
	}
	switch {
	case !enoughHostsHealthy:
		g.healthySince = time.Time{}
	case g.healthySince.IsZero():
		g.healthySince = now
	}
}
