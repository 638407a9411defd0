package workload

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The pause between two probes of the routed ports is a share of the time since the start, within two bounds. So the probes
// delay a start by at most that share.
const (
	portProbeShare    = 10
	minPortProbePause = 50 * time.Millisecond
	maxPortProbePause = time.Second
	// portProbeLostAfter is when a probe without a result is repeated. A reload discards the results of earlier probes.
	portProbeLostAfter = 5 * time.Second
	// longPortWait is the time after which a check with default settings would have failed.
	longPortWait = 20 * time.Second
)

// RoutedPorts returns the sorted names of the ports that must accept a connection before a copy is ready: those to which a
// route sends requests. It leaves out a port that only selected copies serve, because its check decides for each copy.
func RoutedPorts(app intent.App) (names []string) {
	selected := app.SelectedPorts()
	for _, r := range app.Routes {
		// Routes are not part of a version, so a route may name a port that only another version has.
		if p, declared := app.Ports[r.Port]; declared && p.TCP() && r.Redirect == "" && !slices.Contains(selected, r.Port) {
			names = append(names, r.Port)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// portWait is the wait of one instance for its routed ports. It never restarts the copy, and never begins again for the
// same instance: neither a reload nor a new route makes a ready copy unready.
type portWait struct {
	active bool
	due    time.Time // of the next probe; zero: at once
	why    string
	long   bool // the ports have been closed for longPortWait
}

// awaitsPorts reports whether the routed ports keep the running instance from being ready.
func (s *Supervisor) awaitsPorts() bool {
	return s.ports.active && s.desired != nil && s.desired.Policy.Routed
}

// probesPorts reports whether the routed ports are probed now. They belong to the command, and not to run.before.
func (s *Supervisor) probesPorts() bool { return s.awaitsPorts() && s.startup.phase != phaseBefore }

func (s *Supervisor) onPortsProbed(now time.Time, result PortsProbed) {
	if s.inst == nil || !s.ports.active {
		return
	}
	if result.Outcome == Passed {
		s.ports = portWait{}
		return
	}

	waited := now.Sub(s.health.began)
	s.ports.due = now.Add(min(max(waited/portProbeShare, minPortProbePause), maxPortProbePause))
	if result.Outcome == Failed {
		s.ports.why, s.ports.long = result.Why, waited >= longPortWait
	}
}
