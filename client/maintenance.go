package client

import (
	"context"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// maintenancePoll is the polling interval of FollowMaintenance. maintenanceRequestTimeout limits each request, because a
// host that reboots may leave a connection open.
const (
	maintenancePoll           = 500 * time.Millisecond
	maintenanceRequestTimeout = 15 * time.Second
)

// Maintain begins to reboot or upgrade hosts, one at a time, and returns the plan. The leader
// carries it out. With req.DryRun it only checks and plans.
func (c *Client) Maintain(ctx context.Context, req api.MaintenanceRequest) (topology.MaintenancePlan, error) {
	return postOnce[topology.MaintenancePlan](ctx, c, "/v1/maintenance", req)
}

// Maintenance returns the status of the last reboot or upgrade of hosts.
func (c *Client) Maintenance(ctx context.Context) (topology.MaintenanceStatus, error) {
	return get[topology.MaintenanceStatus](ctx, c, "/v1/maintenance", nil)
}

// CancelMaintenance cancels the reboot or upgrade that is under way, or dismisses one that failed. A host that has already
// been told to reboot or upgrade still does so.
func (c *Client) CancelMaintenance(ctx context.Context) (topology.MaintenanceStatus, error) {
	return postOnce[topology.MaintenanceStatus](ctx, c, "/v1/maintenance/cancel", nil)
}

// FollowMaintenance waits until a rolling reboot or upgrade has ended, and returns its last status. The optional callback
// receives every status that is polled. The duration says how long to keep trying while the agent or the leader is
// unreachable.
func (c *Client) FollowMaintenance(
	ctx context.Context, id uint64, patience time.Duration, seen func(topology.MaintenanceStatus),
) (topology.MaintenanceStatus, error) {
	defer c.showProgress("")
	var last topology.MaintenanceStatus
	for answered := time.Now(); ; sleep.For(ctx, maintenancePoll) {
		once, cancel := context.WithTimeout(ctx, maintenanceRequestTimeout)
		st, err := c.Maintenance(once)
		cancel()
		switch {
		case ctx.Err() != nil:
			return last, ctx.Err()
		case err != nil && (!Transient(err) && once.Err() != context.DeadlineExceeded || time.Since(answered) > patience): //nolint:errorlint // a context's own error
			return last, err
		case err != nil:
			c.showProgress("waiting for the agent or a leader to answer")
			continue
		case st.ID != id:
			return last, fmt.Errorf("it has ended, and another %s has begun", st.Step)
		}

		if answered, last = time.Now(), st; seen != nil {
			seen(st)
		}
		if !st.Active() {
			return st, nil
		}
		c.showProgress(st.String())
	}
}
