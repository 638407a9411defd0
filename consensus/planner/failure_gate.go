package planner

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// massFailureGate is a circuit breaker that pauses automatic moves when many hosts look unhealthy at once. The fault is then
// more likely the observer's, so lost hosts keep their copies. The docs call this the failure gate (S9).
type massFailureGate struct {
	shut          bool
	enoughHealthy bool // enough hosts are healthy for paused moves to resume after gateOpenDelay
	mayShut       bool // not yet a mass failure, but it would be one if the late-reporting hosts are down
}

func newMassFailureGate(view *meshView) *massFailureGate {
	unhealthy, late := 0, 0
	for _, h := range view.hosts {
		if h.isUnhealthy() {
			unhealthy++
		} else if h.obs.ReportAge >= lateReportAge {
			late++
		}
	}

	g := &massFailureGate{}
	g.shut, g.enoughHealthy = detectMassFailure(len(view.hosts), unhealthy, view.obs)
	// Hosts that fail together are not detected at the same instant. If the hosts with overdue reports would make this a
	// mass failure, delay moves until their health is known.
	g.mayShut = !g.shut && (unhealthy+late)*10 > max(10, len(view.hosts)*3)
	return g
}

// blocksMoves reports whether automatic moves have to wait.
func (g *massFailureGate) blocksMoves() bool { return g.shut || g.mayShut }

func (h *hostPlan) isUnhealthy() bool { return Unhealthy(h.obs) }

// Unhealthy reports whether a host is down in gossip or has missed its report. Too many such hosts pause automatic moves.
func Unhealthy(o state.HostObs) bool { return !o.Alive || o.ReportAge >= state.MissedReport }

// IsHostUp reports whether a host has reported to this leader, and either gossip or its reports say
// that it is still there.
func IsHostUp(o state.HostObs) bool {
	return o.Reported && (o.Alive || o.ReportAge < state.MissedReport)
}

// EnoughHostsHealthy reports whether enough hosts are healthy to resume automatic moves after a mass failure. At most 20% may be
// unhealthy, and one unhealthy host is always tolerated.
func EnoughHostsHealthy(hosts, unhealthy int) bool { return unhealthy*10 <= max(10, hosts*2) }

// detectMassFailure decides whether a mass failure pauses automatic moves. The pause begins when more than 30% of the
// hosts, and more than one, are unhealthy. It ends once enough hosts have been healthy for gateOpenDelay. The second result
// reports whether enough are healthy right now.
func detectMassFailure(hosts, unhealthy int, obs state.Observations) (movesPaused, enoughHealthy bool) {
	enoughHealthy = EnoughHostsHealthy(hosts, unhealthy)
	opens := enoughHealthy && obs.CalmFor >= gateOpenDelay
	return unhealthy*10 > max(10, hosts*3) || obs.GateShut && !opens, enoughHealthy
}

// DetectMassFailureByGossip reports whether a mass failure pauses automatic moves, and whether enough hosts are healthy now for the pause to end
// after a delay. Followers call it, so that a new leader knows how much of that delay has passed. They get no host reports,
// so it judges hosts by gossip alone.
func DetectMassFailureByGossip(s *state.State, obs state.Observations) (movesPaused, enoughHealthy bool) {
	hosts, unhealthy := 0, 0
	for e := range s.EachHost() {
		hosts++
		if !obs.Hosts[e.Name].Alive {
			unhealthy++
		}
	}
	return detectMassFailure(hosts, unhealthy, obs)
}

// DetectMassFailureByCounts decides from host counts alone whether a mass failure pauses automatic moves. It is for hosts that do not have
// the Raft state.
func DetectMassFailureByCounts(hosts, unhealthy int, wasPaused bool, healthyFor time.Duration) (movesPaused, enoughHealthy bool) {
	return detectMassFailure(hosts, unhealthy, state.Observations{GateShut: wasPaused, CalmFor: healthyFor})
}

// The reasons shown for a copy that cannot move because too many hosts are, or just were, unhealthy.
const (
	gateWhy = "too many hosts look unhealthy to believe it"
	calmWhy = "too many hosts looked unhealthy a moment ago; the failure gate opens after two calm minutes (ganglion mesh shows the time left)"
)

func (g *massFailureGate) whyMovesAreBlocked() string {
	if g.enoughHealthy {
		return calmWhy
	}
	return gateWhy
}

// recordBlockedByMassFailure records that a lost host's copies are not rescheduled, because too many hosts seem to have
// failed at once.
func (d *decisionBuilder) recordBlockedByMassFailure(lostHost *hostPlan, copies ...*copyPlan) {
	if d.gate.shut { // give each copy a reason only if the mass failure is confirmed, not just suspected
		for _, c := range copies {
			d.recordReplacementWithheld(c, d.gate.whyMovesAreBlocked())
		}
	}

	// The decision has one summary of why failover is blocked. Keep it if it is already set.
	if d.out.Held != "" {
		return
	}

	var down []string
	for _, h := range d.view.hosts {
		if h.isUnhealthy() || d.gate.mayShut && h.obs.ReportAge >= lateReportAge {
			down = append(down, h.Name)
		}
	}
	if d.gate.shut && d.gate.enoughHealthy {
		d.out.Held = fmt.Sprintf("too many of %d hosts looked unhealthy a moment ago: the copies of %s stay until it has been calm for %s",
			len(d.view.hosts), lostHost.Name, gateOpenDelay)
		return
	}

	const most = 10
	list := strings.Join(down[:min(len(down), most)], ", ")
	if len(down) > most {
		list += ", …"
	}
	d.out.Held = fmt.Sprintf("%d of %d hosts look unhealthy (%s): too many to believe it, so lost hosts keep their copies", len(down), len(d.view.hosts), list)
}
