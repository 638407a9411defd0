package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const (
	// hungGrace is how long a host keeps its copies when its kernel answers but its agent does
	// not. The copies run unsupervised meanwhile.
	hungGrace = time.Minute
	// probeRecheckDelay is the delay before checking again whether a silent host's kernel has answered the probe.
	probeRecheckDelay = 200 * time.Millisecond
)

// isHostLost reports whether a host counts as lost for an app: gossip reports it dead, the leader has had no report from it,
// and both have lasted for the app's grace period. Gossip alone moves nothing.
func (a *appPlan) isHostLost(h *hostPlan) bool { return !h.obs.Alive && a.timeUntilLost(h) <= 0 }

// timeUntilLost returns how much longer to wait before giving up on the app's copies on a dead host. A change of leader does
// not restart this grace period, because the new leader knows from gossip how long the host has been down. It only makes
// sure that a live host has had time to send one report.
func (a *appPlan) timeUntilLost(h *hostPlan) time.Duration {
	silence := h.obs.ReportAge
	left := max(min(a.grace, state.MissedReport)-silence, max(a.grace, h.maintenanceGrace)-max(silence, h.obs.DownFor))
	switch {
	case h.obs.Hung:
		return max(left, hungGrace-max(silence, h.obs.DownFor))
	case h.obs.Asking:
		return max(left, probeRecheckDelay)
	}
	return left
}

// unreachableHostReason returns the status reason for a copy whose host does not answer.
func (v *meshView) unreachableHostReason(c *copyPlan) string {
	a, h := c.app, c.host
	why := "host " + h.Name + " does not answer"
	switch {
	case h.maintenanceGrace > 0 && !a.isHostLost(h):
		return why + "; it is being rebooted or upgraded, and keeps its copies"
	case h.obs.HasRecentReport() && h.obs.DownFor >= state.MissedReport:
		return "gossip does not reach host " + h.Name + ", but it reports to the leader, and so is not lost"
	case a.Spec.PerHost || a.Stopped:
		return why
	case c.waitsForItsHost():
		return why + "; the copy waits for " + v.describeDataHostOf(c)
	case a.group != nil && !a.group.mayRestartWithoutData():
		return why + "; the copy waits for " + h.Name + ", which has the data of its " + a.group.String()
	case !a.replacesLost:
		return why + "; its app says disconnect = keep, so it waits for the host"
	case h.obs.Hung && !a.isHostLost(h):
		return why + ", but its kernel does: its agent hangs; its copies are replaced once that has lasted " + max(a.grace, hungGrace).String()
	case !a.isHostLost(h):
		return why + "; it is replaced once that has lasted " + a.grace.String()
	}
	return why
}

// lostHostPlanner moves the copies of lost hosts to other hosts.
type lostHostPlanner struct {
	gate       *massFailureGate
	scheduler  *scheduler
	draft      *decisionBuilder
	leases     *leasePlanner
	placements *placementPlanner
}

// replace moves the copies of lost hosts according to the app's disconnect rule. Per-host
// copies do not move.
func (p *lostHostPlanner) replace(a *appPlan) {
	if a.Spec.Singleton {
		p.leases.plan(a)
		return
	}
	if a.Spec.PerHost || !a.replacesLost || a.Stopped {
		return
	}

	for _, c := range a.copies {
		if x, _ := a.view.state.Transfer(c.Key()); c.host.obs.Alive || c.isStoppedByUser() || x.Files {
			continue
		}
		if !a.isHostLost(c.host) {
			p.draft.wakeAfter(a.timeUntilLost(c.host))
			continue
		}

		if c.waitsForItsHost() {
			p.draft.recordUnplaced(c.Key(), p.scheduler.dataWaitReason(a.placementRequestFor(c.Key(), c.Version, c.Ports)))
			continue
		}
		if a.frozen {
			p.draft.recordBlockedByFreeze(c)
			continue
		}
		if p.gate.blocksMoves() {
			p.draft.recordBlockedByMassFailure(c.host, c)
			continue
		}
		if p.draft.reachedChangeLimit() {
			return
		}

		version := c.versionAfterMove()
		n := a.placementRequestFor(c.Key(), version, c.Ports)
		n.paced = true
		target, why := p.placements.chooseHost(n)
		switch {
		case target != nil:
			p.draft.updatePlacement(a, c, n.buildPlacement(target, version), "host "+c.Host+" is lost")
			target.starting++
		case n.skippedBusyHost:
			p.draft.wakeAfter(startingPeriod / 10)
		default:
			p.draft.recordUnplaced(c.Key(), "host "+c.Host+" is lost; "+why)
		}
	}
}

// Paced recovery: the copies of a lost host start a few at a time. Many starts on one host
// would fail its checks and delay its reports, and so spread the failure.
const (
	minConcurrentStarts = 4               // concurrent starts allowed on any host, however few its cores
	startingPeriod      = 5 * time.Second // how long a copy that is not ready counts as starting
)

// maxConcurrentStarts returns the limit of concurrent starts on a host during recovery.
func (h *hostPlan) maxConcurrentStarts() int {
	return max(minConcurrentStarts, int(min(h.obs.CPU, maxOps)))
}

// isStarting reports whether a copy counts toward its host's concurrent starts.
func (c *copyPlan) isStarting() bool {
	return !c.ready && !c.Stopped && !c.runEnded && (!c.reportCurrent || c.obs.Age < startingPeriod)
}
