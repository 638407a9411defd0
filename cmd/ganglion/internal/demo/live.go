//go:build linux

package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	// liveName is the argv[0] that the leader gives to a live program, which is user code that computes app specs from the
	// cluster's state. Started under this name, this binary acts as the demo's autoscaler, so the demo needs no compiler.
	liveName   = "ganglion-program"
	liveSet    = "infra"
	liveSource = "github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra/program"

	// A call of enqueuePath adds a batch of jobs to the metric jobs_waiting of a copy.
	enqueuePath  = "/enqueue"
	metricsPath  = "/metrics"
	jobsPerBatch = 500

	// applyAttempts is how often the demo tries to apply the program. Apply first runs it here with a time limit, which a
	// busy machine can exceed.
	applyAttempts = 10
)

// prepareAutoscaler returns the program that autoscales the demo's workers. Normally the ganglion binary itself plays this
// role. The binary is unusable if go run linked it dynamically, or if debug information makes it too large. In that case
// the program is built from its source directory, found with go list.
func (d *demo) prepareAutoscaler(ctx context.Context, c *client.Client) (*client.LiveProgram, error) {
	program, err := c.Live().Prepare(ctx, client.LiveDeclaration{Path: d.mesh.bin, Set: liveSet})
	if err == nil {
		return program, nil
	}

	dir, listErr := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", liveSource).Output()
	if listErr != nil {
		return nil, fmt.Errorf("go does not find its source here, and this binary cannot be the program: %w", err)
	}
	d.narrator.printAction("Go builds the program.")
	return c.Live().Prepare(ctx, client.LiveDeclaration{Path: strings.TrimSpace(string(dir)), Set: liveSet})
}

// autoscalingStep demonstrates autoscaling. It has the leader run infra.Declare, adds jobs to the "queue" app, and checks
// that the "worker" app scales up to match.
func (d *demo) autoscalingStep(ctx context.Context) error {
	h := d.firstAliveHost()

	// A busy machine needs minutes to pack and upload the program, so the client's notices count as progress. A build of
	// the program gives none, and has no time limit.
	onNotice := func() {}
	uploader := client.New(client.Config{Addr: "unix:" + h.socket(), Notify: func(client.Notice) { onNotice() }})
	defer uploader.Close()
	d.stall.Stop()
	program, err := d.prepareAutoscaler(ctx, uploader)
	d.markProgress()
	onNotice = d.markProgress
	if err != nil {
		d.narrator.printAction("This step is left out: %v", err)
		return nil
	}
	defer program.Close()

	app := d.demoApp(1)
	app.Name, app.After, app.Ports = "queue", nil, map[string]intent.Port{"http": {Scrape: metricsPath}}
	change, _, err := d.applyApps(ctx, h, app)
	if err != nil {
		return err
	}
	queue, err := d.awaitSteady(ctx, h, change, app.Name)
	if err != nil {
		return err
	}

	d.narrator.printAction("The Go function %s declares a worker for each 100 jobs that wait in the app queue.", liveSet)
	begun := time.Now()
	for range applyAttempts {
		if _, err = program.Apply(ctx); err == nil {
			break
		}
	}
	if err != nil {
		return h.wrapError(fmt.Errorf("apply the program: %w", cmp.Or(context.Cause(ctx), err)))
	}
	d.autoscalerApplied = true
	if err := d.awaitWorkers(ctx, h, 1); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "the leader runs the function; the queue is empty, and one worker runs")

	begun = time.Now()
	if _, err := callCopy(ctx, queue.Copies[0], enqueuePath); err != nil {
		return fmt.Errorf("add jobs to the queue: %w", err)
	}
	if err := d.awaitWorkers(ctx, h, jobsPerBatch/100); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "%d jobs were added, and %d workers run", jobsPerBatch, jobsPerBatch/100)
	return d.printWorkerScalingReason(ctx, h)
}

// awaitWorkers waits until n copies of the "worker" app have a running process.
func (d *demo) awaitWorkers(ctx context.Context, h *localHost, n int) error {
	return h.await(ctx, "wait for the workers", func() error {
		st, err := h.client.Status(ctx, "worker")
		if err != nil {
			return err
		}
		d.trackResources(st)
		running := 0
		for _, cp := range st.Copies {
			if _, err := processStartTime(cp.Pid); err == nil {
				running++
			}
		}
		if running != n {
			return fmt.Errorf("%d run instead of %d", running, n)
		}
		return nil
	})
}

// printWorkerScalingReason prints why the "worker" app was last scaled, as "ganglion why" reports it.
func (d *demo) printWorkerScalingReason(ctx context.Context, h *localHost) error {
	return h.await(ctx, "ask why worker has its count", func() error {
		why, err := h.client.Why(ctx, "worker")
		if err != nil {
			return err
		}
		for _, e := range why.Events {
			p, _ := e.Payload() // p is nil after an error
			if a, ok := p.(*events.IntentApplied); ok && a.Op == string(intent.OpChange) && a.Reason != "" {
				d.narrator.printObservation(0, "ganglion why worker: %s %s", liveSet, a.Reason)
				return nil
			}
		}
		return errors.New("no event names a reason")
	})
}
