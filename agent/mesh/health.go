package mesh

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// ReportEvery is the shortest heartbeat interval: how often a host of a small mesh reports when nothing changes. One
	// late report does not count as missed. See Pace.Heartbeat.
	ReportEvery = 2 * time.Second
	// MissedReport is the Silence at which a host counts as silent.
	MissedReport = topology.MissedReport
)

// Silence returns the age of a host's last report, shortened by the ratio of ReportEvery to the host's own interval, every.
// Hosts of a large mesh report less often, and all thresholds assume ReportEvery.
func Silence(age, every time.Duration) time.Duration {
	if every <= ReportEvery {
		return age
	}
	return time.Duration(float64(age) * float64(ReportEvery) / float64(every))
}

// Reports reports whether a host still counts as reporting, given the Silence of its last report.
func Reports(silence time.Duration) bool { return silence < MissedReport }

// Suspect reports whether a host has stopped reporting although gossip sees it alive. That stands in for memberlist's
// own suspicion, which memberlist does not expose.
func Suspect(o topology.HostObs) bool {
	return o.Alive && !o.Left && !o.Joining && !Reports(o.ReportAge)
}

// FailureGate is the state of the failure gate (S9), which stops failover while too many hosts look unhealthy. It
// records whether the gate is shut, and for how long it could have opened. It outlives leadership terms.
type FailureGate struct {
	Shut      bool
	calmSince time.Time       // since when few enough hosts have looked unhealthy; zero while too many do
	unhealthy map[string]bool // ids of the hosts that have looked unhealthy since the gate shut
}

// Blame records that a host looks unhealthy. Call it after Update.
func (g *FailureGate) Blame(hostID string) {
	if !g.Shut {
		return
	}
	if g.unhealthy == nil {
		g.unhealthy = map[string]bool{}
	}
	g.unhealthy[hostID] = true
}

// Pardon forgets the unhealthy hosts that were removed from the mesh. hosts is the mesh's size now. An operator has
// confirmed the loss of those hosts, so the gate opens at once if few enough others have looked unhealthy.
func (g *FailureGate) Pardon(hosts int, removed func(hostID string) bool) {
	before := len(g.unhealthy)
	maps.DeleteFunc(g.unhealthy, func(id string, _ bool) bool { return removed(id) })
	if len(g.unhealthy) < before && planner.Calm(hosts, len(g.unhealthy)) {
		g.Shut, g.unhealthy = false, nil
	}
}

// CalmFor returns for how long few enough hosts have looked unhealthy.
func (g *FailureGate) CalmFor(now time.Time) time.Duration {
	if g.calmSince.IsZero() {
		return 0
	}
	return now.Sub(g.calmSince)
}

// Update records the result of one observation.
func (g *FailureGate) Update(shut, calm bool, now time.Time) {
	if g.Shut = shut; !shut {
		g.unhealthy = nil
	}
	switch {
	case !calm:
		g.calmSince = time.Time{}
	case g.calmSince.IsZero():
		g.calmSince = now
	}
}
