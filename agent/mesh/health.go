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
	// MissedReport is the age of a host's last report, as scaled by Silence, at which the host counts as silent.
	MissedReport = topology.MissedReport
)

// Silence scales the age of a host's last report so that it can be compared with fixed thresholds. The thresholds assume the
// report interval ReportEvery, but hosts of a large mesh use a longer one (every). The age is shortened in proportion.
func Silence(age, every time.Duration) time.Duration {
	if every <= ReportEvery {
		return age
	}
	return time.Duration(float64(age) * float64(ReportEvery) / float64(every))
}

// Reports reports whether a host still counts as reporting. silence is the age of its last report, as scaled by the function
// Silence.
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
	calmSince time.Time       // when the number of unhealthy hosts fell low enough to open the gate; zero if it has not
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

// CalmFor returns how long the number of unhealthy hosts has been low enough for the gate to open, or 0 if it is not.
func (g *FailureGate) CalmFor(now time.Time) time.Duration {
	if g.calmSince.IsZero() {
		return 0
	}
	return now.Sub(g.calmSince)
}

// Update records whether the gate is shut, and whether the number of unhealthy hosts is low enough for it to open (calm).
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
