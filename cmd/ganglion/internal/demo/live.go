//go:build linux

package demo

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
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
)

// findAutoscalerProgram returns the path of the program that autoscales the demo's workers. Normally the ganglion binary itself
// plays this role. The binary is unusable if go run linked it dynamically, or if debug information makes it too large. In
// that case the result is the autoscaler's source directory, found with go list. The source is built once here, so that no
// step waits for the compiler.
func (d *demo) findAutoscalerProgram(ctx context.Context) (string, error) {
	try := func(path string) (string, error) {
		program, err := client.New(client.Config{}).Live().Prepare(ctx, client.LiveDeclaration{Path: path})
		if err == nil {
			program.Close()
		}
		return path, err
	}

	path, err := try(d.mesh.bin)
	if err == nil {
		return path, nil
	}
	dir, listErr := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", liveSource).Output()
	if listErr != nil {
		return "", fmt.Errorf("go does not find its source here, and this binary cannot be the program: %w", err)
	}
	fmt.Fprintln(d.narrator.Out, d.narrator.Dim("Building the live program for a later step."))
	return try(strings.TrimSpace(string(dir)))
}

// autoscalingStep demonstrates autoscaling. It has the leader run infra.Declare, adds jobs to the "queue" app, and checks
// that the "worker" app scales up to match.
func (d *demo) autoscalingStep(ctx context.Context, programPath string, skipReason error) error {
	if skipReason != nil {
		d.narrator.printAction("This step is left out: %v", skipReason)
		return nil
	}
	h := d.mesh.hosts[slices.IndexFunc(d.mesh.hosts, (*localHost).isAlive)]
	program, err := h.client.Live().Prepare(ctx, client.LiveDeclaration{Path: programPath, Set: liveSet})
	if err != nil {
		return err
	}
	defer program.Close()

	app := d.demoApp(1)
	app.Name, app.After, app.Ports = "queue", nil, map[string]intent.Port{"http": {Scrape: metricsPath}}
	change, _, err := d.applyApps(ctx, h, app)
	if err != nil {
		return err
	}
	if _, err := change.Wait(ctx, stepTimeout); err != nil {
		return h.wrapError(err)
	}
	queue, err := h.client.Status(ctx, app.Name)
	if err != nil {
		return h.wrapError(err)
	}
	d.trackResources(queue)

	d.narrator.printAction("The Go function %s declares a worker for each 100 jobs that wait in the app queue.", liveSet)
	begun := time.Now()
	if _, err := program.Apply(ctx); err != nil {
		return h.wrapError(err)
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
	for {
		st, err := h.client.Status(ctx, "worker")
		running := 0
		for _, cp := range st.Copies {
			if _, err := processStartTime(cp.Pid); err == nil {
				running++
			}
		}
		if d.trackResources(st); running == n {
			return nil
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return h.wrapError(fmt.Errorf("%d workers run instead of %d (%w)", running, n, cmp.Or(err, ctx.Err())))
		}
	}
}

// printWorkerScalingReason prints why the "worker" app was last scaled, as "ganglion why" reports it.
func (d *demo) printWorkerScalingReason(ctx context.Context, h *localHost) error {
	for {
		why, err := h.client.Why(ctx, "worker")
		for _, e := range why.Events {
			p, _ := e.Payload() // p is nil after an error
			if a, ok := p.(*events.IntentApplied); ok && a.Op == string(intent.OpChange) && a.Reason != "" {
				d.narrator.printObservation(0, "ganglion why worker: %s %s", liveSet, a.Reason)
				return nil
			}
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return h.wrapError(fmt.Errorf("why worker names no reason for its count (%w)", cmp.Or(err, ctx.Err())))
		}
	}
}
