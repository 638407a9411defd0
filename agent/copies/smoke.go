package copies

import (
	"context"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
)

// smokeTries is how often a smoke check is tried while it times out on a starved host.
const smokeTries = 3

// smokeRun is the state of the latest requested run of a copy's smoke checks.
type smokeRun struct {
	id  uint64 // id of the request for this run; 0 if there was none
	end topology.SmokeState
	why string
}

// beginSmokeChecks runs the order's smoke checks in the background, once for each request.
func (c *healthChecker) beginSmokeChecks(ctx context.Context, o copyOrder) {
	if o.smokeID == 0 || o.smokeID == c.smoke.id {
		return
	}
	c.smoke = smokeRun{id: o.smokeID}
	checks := make([]probe, 0, len(o.smokeChecks))
	for _, check := range o.smokeChecks {
		timeout := check.Timeout.Std()
		check.Type = intent.CheckExec
		checks = append(checks, probe{app: o.id.App, run: c.probeOf(o, check), timeout: timeout})
	}
	c.wg.Go(func() {
		ended := c.runSmokeChecks(ctx, o.smokeID, checks)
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
			return smokeRun{id: id, end: topology.SmokeFailed, why: result.Why}
		}
	}
	return smokeRun{id: id, end: topology.SmokePassed}
}
