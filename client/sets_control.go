package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// ControlSet stops, starts or restarts all apps of a set. Stop takes each app before the apps that it needs. Restart goes the
// other way, and skips jobs and stopped apps. Start takes all apps at once, because their "after" fields already order them.
//
// The leader first checks all apps. ControlSet then calls await for the committed change of each app, before it goes on to
// the apps that follow. A nil await waits as Change.Wait does by default. The error joins those of all apps.
func (c *Client) ControlSet(ctx context.Context, verb Verb, set string, await func(app string, change *Change[api.ApplyResponse]) error) error {
	if await == nil {
		await = func(app string, change *Change[api.ApplyResponse]) error {
			if _, err := change.Wait(ctx, 0); err != nil {
				return fmt.Errorf("%s %s: %w", verb, app, err)
			}
			return nil
		}
	}
	waves, err := c.controlWaves(ctx, verb, set)
	if err != nil {
		return err
	}
	all, _ := c.newControlBatch(verb, set, slices.Concat(waves...))
	if err := all.Check(ctx); err != nil {
		return err
	}

	var failures []error
	for n, wave := range waves {
		batch, changes := c.newControlBatch(verb, "", wave)
		if err := batch.Commit(ctx); err != nil && len(waves) == 1 {
			return err
		} else if err != nil {
			return errors.Join(append(failures, fmt.Errorf("%w; left to %s: %s", err, verb, strings.Join(slices.Concat(waves[n:]...), ", ")))...)
		}
		for i, app := range wave {
			if err := await(app, changes[i]); err != nil && ctx.Err() != nil {
				return err
			} else if err != nil {
				failures = append(failures, err)
			}
		}
	}
	return errors.Join(failures...)
}

// controlWaves returns the apps of a set in the groups, and in the order, in which ControlSet takes them.
func (c *Client) controlWaves(ctx context.Context, verb Verb, set string) ([][]string, error) {
	if set == "" { // an empty selection would be all apps of the mesh
		return nil, api.Invalidf("%s: name a project", verb)
	}
	in, err := c.Declared(ctx, Selection{Set: set})
	if err != nil {
		return nil, err
	}
	if len(in.Apps) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "%s: there is no project %q (ganglion status)", verb, set)
	}
	if verb == Restart {
		in.Apps = slices.DeleteFunc(in.Apps, func(app intent.App) bool { return app.Once || app.Schedule != "" })
		if len(in.Apps) == 0 {
			return nil, api.Invalidf("restart %s: the project has only jobs; name the one to run again", set)
		}
		if in.Apps, err = c.withoutStopped(ctx, set, in.Apps); err != nil {
			return nil, err
		}
	}

	waves := state.DependencyWaves(in.Apps)
	if verb != Stop {
		slices.Reverse(waves)
	}
	if verb == Start {
		waves = [][]string{slices.Concat(waves...)}
	}
	return waves, nil
}

// withoutStopped returns the apps of a set that a restart can take, and names the others in a notice.
func (c *Client) withoutStopped(ctx context.Context, set string, apps []intent.App) ([]intent.App, error) {
	list, err := c.Apps(ctx)
	if err != nil {
		return nil, err
	}
	var stopped []string
	apps = slices.DeleteFunc(apps, func(app intent.App) bool {
		isStopped := slices.ContainsFunc(list, func(st AppStatus) bool { return st.App == app.Name && st.State == topology.AppStopped })
		if isStopped {
			stopped = append(stopped, app.Name)
		}
		return isStopped
	})

	if len(apps) == 0 {
		return nil, api.Errorf(api.CodeRejected, "restart %s: the project is stopped; to run it: ganglion start %[1]s/", set)
	}
	for _, app := range stopped {
		c.notifyf(NoticeNote, "%s stays stopped", app)
	}
	return apps, nil
}

// newControlBatch returns a batch that stops, starts or restarts apps, and the change of each app.
func (c *Client) newControlBatch(verb Verb, set string, apps []string) (batch *Batch, changes []*Change[api.ApplyResponse]) {
	batch = c.NewBatch(set)
	for _, app := range apps {
		changes = append(changes, batch.Control(verb, app))
	}
	return batch, changes
}
