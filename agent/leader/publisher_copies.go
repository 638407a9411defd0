package leader

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
)

// copyEvent returns the event for a copy that was placed on a host, removed from one, or moved.
func copyEvent(c topology.CopyFact) events.Payload {
	switch {
	case c.From == "":
		return events.AppPlaced{Host: c.To, Version: c.Version, Ports: c.Ports, Reason: placedReason(c)}
	case c.To == "":
		return events.AppUnplaced{Host: c.From, Reason: unplacedReason(c)}
	}
	moved := events.AppMoved{From: c.From, To: c.To, Reason: c.Why}
	if c.As != nil {
		moved.As = c.As.String()
	}
	return moved
}

func placedReason(c topology.CopyFact) string {
	switch {
	case c.Why != "":
		return c.Why
	case c.Relief != nil:
		return fmt.Sprintf("takes over from %s/%d on %s once it is well: %s", c.App, c.Relief.N, c.Relief.From, c.Relief.Why)
	case c.Surge:
		return "a rollout begins it beside the others"
	case !c.Run:
		return "it was wanted and had no host"
	case c.Due == 0:
		return "a run was asked for"
	}
	return "a run is due since " + time.Unix(c.Due, 0).UTC().Format(time.RFC3339)
}

func unplacedReason(c topology.CopyFact) string {
	switch {
	case c.Gone == topology.GoneApp:
		return "its app was removed"
	case c.Gone == topology.GoneHost:
		return "its host was removed from the mesh"
	case c.Why != "":
		return c.Why
	case c.Relief != nil:
		return fmt.Sprintf("it did not take over from %s/%d", c.App, c.Relief.N)
	case c.Surge:
		return "the rollout has finished with this surge copy"
	}
	return "it is not wanted any more"
}

// jobRunEvent returns the event for the end of a job's run, or for scheduled runs that were skipped. If one long run causes
// several skips, only the first yields an event, and the others yield nil.
func (t *publisher) jobRunEvent(r topology.RunFact) events.Payload {
	switch {
	case r.Outcome == topology.RunDone:
		return events.AppStopped{Reason: "its run is done: " + r.Why, RunEnded: true}
	case r.Outcome == topology.RunFailed && r.Again: // if Again is false, the job's host has already emitted AppNeedsHuman
		return events.AppNeedsHuman{Reason: "its run has failed: " + r.Why, RunEnded: true}
	case r.Outcome == topology.RunFailed:
		return events.AppStopped{Reason: "its run has failed: " + r.Why, RunEnded: true}
	case r.Overlap && t.skipped[r.App] == r.Of:
		return nil
	case r.Overlap:
		t.skipped[r.App] = r.Of
	}
	return events.AppUnplaced{Reason: r.Passed}
}
