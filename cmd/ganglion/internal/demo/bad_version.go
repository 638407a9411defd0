//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// breakVariable is the environment variable that makes a copy of the demo's app exit at once with an error.
const breakVariable = "DEMO_BREAK"

// brokenApp returns a version of the demo's app that exits at once. Its update tries one canary copy first.
func (d *demo) brokenApp(count int) intent.App {
	app := d.demoApp(count)
	app.Run.Env[breakVariable] = "the database is not there"
	app.Update.Canary = 1
	app.Restart.Limit = 1
	return app
}

// availability is the availability of an app as observed during a rollout.
type availability struct {
	minAnswering int // the fewest copies that answered in one round of probes
	probes       int
	maxUpdated   int // the most copies that had the new version at one time
}

// badVersionStep deploys a version that exits at once, and checks at the ports of the copies that the app stayed fully
// available until the rollback.
func (d *demo) badVersionStep(ctx context.Context) error {
	h := d.firstAliveHost()
	before, err := d.awaitReady(ctx, h, "web")
	if err != nil {
		return err
	}

	var kept processes
	for _, host := range d.mesh.hosts {
		if !slices.ContainsFunc(before.Copies, func(cp topology.CopyStatus) bool { return cp.Host == host.name }) {
			continue // the host was killed in an earlier step
		}
		on, err := processesOn(before, host.name)
		if err != nil {
			return err
		}
		kept = append(kept, on...)
	}
	begun := time.Now()
	change, _, err := d.applyApps(ctx, h, d.brokenApp(before.Want))
	if err != nil {
		return err
	}
	resp := change.Response
	d.narrator.printAction("Version %s ends at once with an error. One copy is to try it first (canary = 1).", resp.Versions["web"])

	after, seen, err := d.probeUntilRolledBack(ctx, h, before, resp)
	if err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "it was rolled back: %s", textfile.OneLine(after.Rollout.Reason))

	switch {
	case after.Version != before.Version:
		return h.wrapError(fmt.Errorf("the app has version %s, not %s", after.Version, before.Version))
	case seen.maxUpdated > 1:
		return h.wrapError(fmt.Errorf("the version reached %d copies instead of 1", seen.maxUpdated))
	case seen.minAnswering < before.Want:
		return h.wrapError(fmt.Errorf("only %d of %d copies answered at the worst moment", seen.minAnswering, before.Want))
	}
	if after, err = d.awaitReady(ctx, h, "web"); err != nil {
		return err
	}
	if err := errors.Join(kept.checkStillRunning(ctx), kept.checkListedAsReady(after)); err != nil {
		return err
	}
	d.narrator.printObservation(0, "%d of %d copies answered each of the %d times they were asked meanwhile; none was touched",
		seen.minAnswering, before.Want, seen.probes)
	return nil
}

// probeUntilRolledBack probes every copy repeatedly until the applied version has been rolled back.
func (d *demo) probeUntilRolledBack(
	ctx context.Context, h *localHost, before topology.AppStatus, resp api.ApplyResponse,
) (st topology.AppStatus, seen availability, err error) {
	bad := resp.Versions["web"]
	seen.minAnswering = len(before.Copies)
	err = h.await(ctx, "roll back the bad version", func() (err error) {
		answered := 0
		for _, cp := range before.Copies {
			if checkCopyAnswers(ctx, cp) == nil {
				answered++
			}
		}
		seen.minAnswering, seen.probes = min(seen.minAnswering, answered), seen.probes+1

		if st, err = h.client.Status(ctx, "web"); err != nil {
			return err
		}
		d.trackResources(st)
		reached := 0
		for _, cp := range st.Copies {
			if cp.Version == bad {
				reached++
			}
		}
		seen.maxUpdated = max(seen.maxUpdated, reached)
		if r := st.Rollout; r.Failed != bad || r.Outcome != topology.OutcomeRolledBack {
			return errors.New(statustext.NotSteady(st))
		}
		return nil
	})
	return st, seen, err
}
