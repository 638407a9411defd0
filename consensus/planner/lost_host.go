package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// hungGrace is how long a host keeps its copies when its kernel answers but its agent does
	// not. The copies run unsupervised meanwhile.
	hungGrace = time.Minute
	// askingTime is the delay before checking again whether the kernel has answered.
	askingTime = 200 * time.Millisecond
)

// lost decides whether a host is lost to an app: gossip reports it dead, the leader has had no
// report from it, and this has lasted for the app's grace. Gossip alone moves nothing.
func (a *appPlan) lost(h *hostPlan) bool { return !h.obs.Alive && a.lostIn(h) <= 0 }

// lostIn returns the time until a dead, silent host counts as lost to the app. A new leader
// already knows from gossip how long the host has been down. A change of leader therefore does
// not restart the grace; the leader waits only as long as a live host needs to report.
func (a *appPlan) lostIn(h *hostPlan) time.Duration {
	silence := h.obs.ReportAge
	left := max(min(a.grace, topology.MissedReport)-silence, max(a.grace, h.expected)-max(silence, h.obs.DownFor))
	switch {
	case h.obs.Hung:
		return max(left, hungGrace-max(silence, h.obs.DownFor))
	case h.obs.Asking:
		return max(left, askingTime)
	}
	return left
}

// awayWhy returns the status reason for a copy whose host does not answer.
func (a *appPlan) awayWhy(h *hostPlan) string {
	why := "host " + h.Name + " does not answer"
	switch {
	case h.expected > 0 && !a.lost(h):
		return why + "; it is being rebooted or upgraded, and keeps its copies"
	case h.obs.Reports() && h.obs.DownFor >= topology.MissedReport:
		return "gossip does not reach host " + h.Name + ", but it reports to the leader, and so is not lost"
	case a.Spec.PerHost || a.Stopped:
		return why
	case a.KeepsData() && !a.Spec.BeginsEmpty():
		return why + "; the copy waits for " + h.Name + ", " + hasDataText
	case a.group != nil && !a.group.beginsEmpty():
		return why + "; the copy waits for " + h.Name + ", which has the data of its " + a.group.String()
	case !a.replace:
		return why + "; its app says disconnect = keep, so it waits for the host"
	case h.obs.Hung && !a.lost(h):
		return why + ", but its kernel does: its agent hangs; its copies are replaced once that has lasted " + max(a.grace, hungGrace).String()
	case !a.lost(h):
		return why + "; it is replaced once that has lasted " + a.grace.String()
	}
	return why
}

// lostHostPlanner moves the copies of lost hosts to other hosts.
type lostHostPlanner struct {
	gate       *failureGate
	scheduler  *scheduler
	draft      *draft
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
	if a.Spec.PerHost || !a.replace || a.Stopped {
		return
	}
	for _, c := range a.copies {
		if c.host.obs.Alive || c.idle() {
			continue
		}
		if !a.lost(c.host) {
			p.draft.wake(a.lostIn(c.host))
			continue
		}
		if a.KeepsData() && !a.Spec.BeginsEmpty() {
			p.draft.unplaced(c.Key(), p.scheduler.dataWaitReason(a.need(c.Key(), c.Version, c.Ports)))
			continue
		}
		if a.frozen {
			p.draft.withholdByFreeze(c)
			continue
		}
		if p.gate.blocks() {
			p.draft.withholdByGate(c.host, c)
			continue
		}
		if p.draft.full() {
			return
		}
		version := c.versionElsewhere()
		n := a.need(c.Key(), version, c.Ports)
		n.paced = true
		target, why := p.placements.target(n)
		switch {
		case target != nil:
			p.draft.put(a, c, n.placeOn(target, version), "host "+c.Host+" is lost")
			target.starting++
		case n.busy:
			p.draft.wake(startTime / 10)
		default:
			p.draft.unplaced(c.Key(), "host "+c.Host+" is lost; "+why)
		}
	}
}

// Paced recovery: the copies of a lost host start a few at a time. Many starts on one host
// would fail its checks and delay its reports, and so spread the failure.
const (
	leastStarts = 4               // concurrent starts allowed on any host, however few its cores
	startTime   = 5 * time.Second // how long a copy that is not ready counts as starting
)

// startsAtOnce returns the limit of concurrent starts on a host during recovery.
func (h *hostPlan) startsAtOnce() int { return max(leastStarts, int(min(h.obs.CPU, maxOps))) }

// starting reports whether a copy counts toward its host's concurrent starts.
func (c *copyPlan) starting() bool {
	return !c.ready && !c.Stopped && !c.spent && (!c.seen || c.obs.Age < startTime)
}
