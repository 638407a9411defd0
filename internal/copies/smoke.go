package copies

import (
	"context"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// smokeTries is the maximum number of attempts at a smoke check. A check is retried only if it timed out because the host
// was overloaded.
const smokeTries = 3

// smokeRun is the state of the latest requested run of a copy's smoke checks.
type smokeRun struct {
	id  uint64 // id of the request for this run; 0 if there was none
	end state.SmokeState
	why string
}

// beginSmokeChecks runs the app's smoke checks in the background, if the assignment carries a new request for them.
func (c *healthChecker) beginSmokeChecks(ctx context.Context, assigned copyAssignment) {
	if assigned.smokeID == 0 || assigned.smokeID == c.smoke.id {
		return
	}
	c.smoke = smokeRun{id: assigned.smokeID}
	checks := make([]probe, 0, len(assigned.smokeChecks))
	for _, check := range assigned.smokeChecks {
		timeout := check.Timeout.Std()
		check.Type = intent.CheckExec
		checks = append(checks, probe{app: assigned.id.App, run: c.probeOf(assigned, check), timeout: timeout})
	}
	c.wg.Go(func() {
		ended := c.runSmokeChecks(ctx, assigned.smokeID, checks)
		select {
		case c.smokeResults <- ended:
		case <-ctx.Done():
		}
	})
}

// runSmokeChecks carries out the checks in their order, up to the first that fails.
func (c *healthChecker) runSmokeChecks(ctx context.Context, id uint64, checks []probe) smokeRun {
	for _, check := range checks {
		result := c.runProbe(ctx, check)
		for tries := 1; result.Outcome == workload.Unknown && tries < smokeTries; tries++ {
			result = c.runProbe(ctx, check)
		}
		if result.Outcome != workload.Passed {
			return smokeRun{id: id, end: state.SmokeFailed, why: result.Why}
		}
	}
	return smokeRun{id: id, end: state.SmokePassed}
}
