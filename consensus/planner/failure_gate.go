package planner

import (
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// failureGate is the state of the failure gate (S9), which stops automatic moves. When many hosts look unhealthy at
// once, the fault is more likely the observer's, so lost hosts keep their copies.
type failureGate struct {
	shut    bool
	calm    bool // so few hosts are unhealthy that the gate opens after gateOpenDelay
	mayShut bool // the gate is open, but would shut if the hosts with late reports proved unhealthy
}

func newFailureGate(view *meshView) *failureGate {
	unhealthy, late := 0, 0
	for _, h := range view.hosts {
		if h.isUnhealthy() {
			unhealthy++
		} else if h.obs.ReportAge >= lateReportAge {
			late++
		}
	}

	g := &failureGate{}
	g.shut, g.calm = evaluateFailureGate(len(view.hosts), unhealthy, view.obs)
	// Hosts that fail together are not detected at the same instant. Hosts with late reports do not shut the gate yet. But
	// if their failure would shut it, moves wait until those hosts prove healthy or unhealthy.
	g.mayShut = !g.shut && (unhealthy+late)*10 > max(10, len(view.hosts)*3)
	return g
}

// blocksMoves reports whether automatic moves have to wait.
func (g *failureGate) blocksMoves() bool { return g.shut || g.mayShut }

func (h *hostPlan) isUnhealthy() bool { return Unhealthy(h.obs) }

// Unhealthy reports whether a host counts toward the failure gate.
func Unhealthy(o topology.HostObs) bool { return !o.Alive || o.ReportAge >= topology.MissedReport }

// Present reports whether a host has reported to this leader, and either gossip or its reports say
// that it is still there.
func Present(o topology.HostObs) bool {
	return o.Reported && (o.Alive || o.ReportAge < topology.MissedReport)
}

// Calm reports whether few enough hosts are unhealthy for the failure gate to open.
func Calm(hosts, unhealthy int) bool { return unhealthy*10 <= max(10, hosts*2) }

// evaluateFailureGate reports whether the failure gate is shut, and whether so few hosts are unhealthy that it opens after
// gateOpenDelay.
func evaluateFailureGate(hosts, unhealthy int, obs topology.Observations) (shut, calm bool) {
	calm = Calm(hosts, unhealthy)
	opens := calm && obs.CalmFor >= gateOpenDelay
	return unhealthy*10 > max(10, hosts*3) || obs.GateShut && !opens, calm
}

// Gate reports whether the failure gate is shut, and whether few enough hosts are unhealthy for it to open (calm). Followers
// call it, so that a new leader knows how long the mesh has been calm. Followers get no host reports, so unlike Decide it
// reads only Alive, GateShut and CalmFor.
func Gate(s *topology.State, obs topology.Observations) (shut, calm bool) {
	hosts, unhealthy := 0, 0
	for e := range s.EachHost() {
		hosts++
		if !obs.Hosts[e.Name].Alive {
			unhealthy++
		}
	}
	return evaluateFailureGate(hosts, unhealthy, obs)
}

// HostGate evaluates the failure gate from host counts alone, for a host that does not have the mesh's state.
func HostGate(hosts, unhealthy int, shutBefore bool, calmFor time.Duration) (shut, calm bool) {
	return evaluateFailureGate(hosts, unhealthy, topology.Observations{GateShut: shutBefore, CalmFor: calmFor})
}

// The reasons shown for a copy that the failure gate keeps in place.
const (
	gateWhy = "too many hosts look unhealthy to believe it"
	calmWhy = "too many hosts looked unhealthy a moment ago; the failure gate opens after two calm minutes (ganglion mesh shows the time left)"
)

func (g *failureGate) reason() string {
	if g.calm {
		return calmWhy
	}
	return gateWhy
}

// recordBlockedByFailureGate records that the failure gate keeps copies on a lost host.
func (d *draft) recordBlockedByFailureGate(lost *hostPlan, copies ...*copyPlan) {
	if d.gate.shut { // record no reason for each copy while the gate is undecided (mayShut), which is brief
		for _, c := range copies {
			d.recordReplacementWithheld(c, d.gate.reason())
		}
	}

	// Only the first reason of a decision is kept.
	if d.out.Held != "" {
		return
	}

	var down []string
	for _, h := range d.view.hosts {
		if h.isUnhealthy() || d.gate.mayShut && h.obs.ReportAge >= lateReportAge {
			down = append(down, h.Name)
		}
	}
	if d.gate.shut && d.gate.calm {
		d.out.Held = fmt.Sprintf("too many of %d hosts looked unhealthy a moment ago: the copies of %s stay until it has been calm for %s", len(d.view.hosts), lost.Name, gateOpenDelay)
		return
	}

	const most = 10
	list := strings.Join(down[:min(len(down), most)], ", ")
	if len(down) > most {
		list += ", …"
	}
	d.out.Held = fmt.Sprintf("%d of %d hosts look unhealthy (%s): too many to believe it, so lost hosts keep their copies", len(down), len(d.view.hosts), list)
}
