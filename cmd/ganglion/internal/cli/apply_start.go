package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// startStoppedApps starts the applied apps that a user has stopped. It needs --start or a confirmation, because a pipeline
// must not start a database that somebody is repairing.
func (a *applyCmd) startStoppedApps(ctx context.Context, applied api.ApplyResponse) error {
	c := a.cli
	if !a.start && (!c.interactive || a.detach) {
		return nil
	}
	stopped, err := c.mesh().StartStopped(ctx, applied, func(apps []string) bool {
		return c.confirm(a.start, "apply", "Start the stopped apps ("+strings.Join(apps, ", ")+")?") == nil
	})
	if err != nil && (a.start || len(stopped) > 0) { // otherwise the wait reports the stopped apps
		return fmt.Errorf("apply: %w; repeat the command", err)
	}
	for _, app := range stopped {
		if !a.format.isJSON() {
			fmt.Fprintf(c.out, "%s: starts\n", app)
		}
	}
	return nil
}
