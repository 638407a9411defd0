package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// startStoppedApps starts the applied apps that a user has stopped. It needs --start or a confirmation, because a pipeline
// must not start a database that somebody is repairing.
func (a *applyCmd) startStoppedApps(ctx context.Context, versions map[string]string) error {
	c := a.cli
	if !a.start && (!c.interactive || a.detach) {
		return nil
	}
	list, err := c.mesh().Apps(ctx)
	if err != nil && a.start {
		return fmt.Errorf("apply: find the stopped apps: %w; repeat the command", err)
	}

	var stopped []string
	for _, st := range list {
		if versions[st.App] != "" && st.State == topology.AppStopped && !st.AwaitsData {
			stopped = append(stopped, st.App)
		}
	}

	if len(stopped) == 0 || c.confirm(a.start, "apply", "Start the stopped apps ("+strings.Join(stopped, ", ")+")?") != nil {
		return nil //nolint:nilerr // the wait reports them
	}
	batch := c.mesh().NewBatch("")
	for _, app := range stopped {
		batch.Control(client.Start, app)
	}
	if err := batch.Commit(ctx); err != nil {
		return fmt.Errorf("apply: start %s: %w; repeat the command", strings.Join(stopped, ", "), err)
	}
	for _, app := range stopped {
		if !a.format.isJSON() {
			fmt.Fprintf(c.out, "%s: starts\n", app)
		}
	}
	return nil
}
