package mesh

import (
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// ReportEvery is the shortest heartbeat: how often a host of a small mesh reports when
	// nothing changes. One late report is not a missed one. See Pace.Heartbeat.
	ReportEvery = 2 * time.Second
	// MissedReport is the Silence at which a host counts as silent.
	MissedReport = topology.MissedReport
)

// Silence converts the age of a host's last report to the heartbeat of a small mesh, in which all
// thresholds are stated. every is the host's own heartbeat.
func Silence(age, every time.Duration) time.Duration {
	if every <= ReportEvery {
		return age
	}
	return time.Duration(float64(age) * float64(ReportEvery) / float64(every))
}

// Reports reports whether a host with this Silence counts as reporting.
func Reports(silence time.Duration) bool { return silence < MissedReport }

// Suspect reports whether gossip calls a host alive although its reports are missing.
// memberlist does not expose its own suspicions.
func Suspect(o topology.HostObs) bool {
	return o.Alive && !o.Left && !o.Joining && !Reports(o.ReportAge)
}

// FailureGate is the state of the failure gate (S9) between observations: whether it is shut,
// and for how long it could have opened. It outlives leadership terms.
type FailureGate struct {
	Shut   bool
	calm   time.Time       // since when it has been calm; zero: it is not
	blamed map[string]bool // ids of the hosts that have looked unhealthy since the gate shut
}

// Blame records that a host looks unhealthy. Call it after Update.
func (g *FailureGate) Blame(hostID string) {
	if !g.Shut {
		return
	}
	if g.blamed == nil {
		g.blamed = map[string]bool{}
	}
	g.blamed[hostID] = true
}

// Pardon forgets the blamed hosts that were removed from the mesh, which now has so many hosts.
// A person has confirmed their loss, so the gate opens at once if few enough others were blamed.
func (g *FailureGate) Pardon(hosts int, removed func(hostID string) bool) {
	before := len(g.blamed)
	maps.DeleteFunc(g.blamed, func(id string, _ bool) bool { return removed(id) })
	if len(g.blamed) < before && planner.Calm(hosts, len(g.blamed)) {
		g.Shut, g.blamed = false, nil
	}
}

// CalmFor returns for how long few enough hosts have looked unhealthy.
func (g *FailureGate) CalmFor(now time.Time) time.Duration {
	if g.calm.IsZero() {
		return 0
	}
	return now.Sub(g.calm)
}

// Update records the result of one observation.
func (g *FailureGate) Update(shut, calm bool, now time.Time) {
	if g.Shut = shut; !shut {
		g.blamed = nil
	}
	switch {
	case !calm:
		g.calm = time.Time{}
	case g.calm.IsZero():
		g.calm = now
	}
}
