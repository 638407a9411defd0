package leader

import (
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
)

// placementChangeEvent returns the event for a copy that was placed on a host, removed from one, or moved.
func placementChangeEvent(change state.PlacementEvent) events.Payload {
	switch {
	case change.From == "":
		return events.AppPlaced{Host: change.To, Version: change.Version, Ports: change.Ports, Reason: placedReason(change)}
	case change.To == "":
		return events.AppUnplaced{Host: change.From, Reason: unplacedReason(change)}
	}
	moved := events.AppMoved{From: change.From, To: change.To, Reason: change.Why}
	if change.As != nil {
		moved.As = change.As.String()
	}
	return moved
}

func placedReason(change state.PlacementEvent) string {
	switch {
	case change.Why != "":
		return change.Why
	case change.Relief != nil:
		return fmt.Sprintf("takes over from %s/%d on %s once it is well: %s", change.App, change.Relief.N, change.Relief.From, change.Relief.Why)
	case change.Surge:
		return "a rollout begins it beside the others"
	case !change.Run:
		return "it was wanted and had no host"
	case change.Due == 0:
		return "a run was asked for"
	}
	return "a run is due since " + time.Unix(change.Due, 0).UTC().Format(time.RFC3339)
}

func unplacedReason(change state.PlacementEvent) string {
	switch {
	case change.Gone == state.GoneApp:
		return "its app was removed"
	case change.Gone == state.GoneHost:
		return "its host was removed from the mesh"
	case change.Why != "":
		return change.Why
	case change.Relief != nil:
		return fmt.Sprintf("it did not take over from %s/%d", change.App, change.Relief.N)
	case change.Surge:
		return "the rollout has finished with this surge copy"
	}
	return "it is not wanted any more"
}

// jobRunEvent returns the event for the end of a job's run, or for scheduled runs that were skipped. If one long run causes
// several skips, only the first yields an event, and the others yield nil.
func (t *publisher) jobRunEvent(run state.JobRunEvent) events.Payload {
	switch {
	case run.Outcome == topology.RunDone:
		return events.AppStopped{Reason: "its run is done: " + run.Why, RunEnded: true}
	case run.Outcome == topology.RunFailed && run.Again: // if Again is false, the job's host has already emitted AppNeedsHuman
		return events.AppNeedsHuman{Reason: "its run has failed: " + run.Why, RunEnded: true}
	case run.Outcome == topology.RunFailed:
		return events.AppStopped{Reason: "its run has failed: " + run.Why, RunEnded: true, RunFailed: true}
	case run.Overlap && t.skipped[run.App] == run.Of:
		return nil
	case run.Overlap:
		t.skipped[run.App] = run.Of
	}
	return events.AppUnplaced{Reason: run.Passed}
}
