//go:build linux

package demo

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// liveName is the name that a live program is started with. This binary is the demo's live
	// program, so that the demo needs no compiler.
	liveName   = "ganglion-program"
	liveSet    = "infra"
	liveSource = "github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra/program"

	// A call of enqueuePath adds a batch of jobs to the metric jobs_waiting of a copy.
	enqueuePath = "/enqueue"
	metricsPath = "/metrics"
	batch       = 500
)

// findLive returns the path of the live program: this binary, or else its source in the working
// directory. go run links dynamically, and a binary with debug information is too large. findLive
// builds the source once, so that no step waits for the compiler.
func (d *demo) findLive(ctx context.Context) (string, error) {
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
	fmt.Fprintln(d.narrator.Out, d.narrator.Dim("Building the live program of the last step."))
	return try(strings.TrimSpace(string(dir)))
}

// liveStep applies infra.Declare, fills the queue, and counts the processes of the workers.
func (d *demo) liveStep(ctx context.Context, path string, missing error) error {
	if missing != nil {
		d.narrator.say("This step is left out: %v", missing)
		return nil
	}
	h := d.mesh.hosts[slices.IndexFunc(d.mesh.hosts, (*localHost).alive)]
	program, err := h.client.Live().Prepare(ctx, client.LiveDeclaration{Path: path, Set: liveSet})
	if err != nil {
		return err
	}
	defer program.Close()
	app := d.demoApp(1)
	app.Name, app.After, app.Ports = "queue", nil, map[string]intent.Port{"http": {Scrape: metricsPath}}
	change, _, err := d.declare(ctx, h, app)
	if err != nil {
		return err
	}
	if _, err := change.Wait(ctx, stepLimit); err != nil {
		return h.blame(err)
	}
	queue, err := h.client.Status(ctx, app.Name)
	if err != nil {
		return h.blame(err)
	}
	d.remember(queue)
	d.narrator.say("The Go function %s declares a worker for each 100 jobs that wait in the app queue.", liveSet)
	begun := time.Now()
	if _, err := program.Apply(ctx); err != nil {
		return h.blame(err)
	}
	d.live = true
	if err := d.awaitWorkers(ctx, h, 1); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "the leader runs the function; the queue is empty, and one worker runs")
	begun = time.Now()
	if _, err := askAt(ctx, queue.Copies[0], enqueuePath); err != nil {
		return fmt.Errorf("add jobs to the queue: %w", err)
	}
	if err := d.awaitWorkers(ctx, h, batch/100); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "%d jobs were added, and %d workers run", batch, batch/100)
	return d.whyWorker(ctx, h)
}

// awaitWorkers waits until the app worker has n copies, and the process of each exists.
func (d *demo) awaitWorkers(ctx context.Context, h *localHost, n int) error {
	for {
		st, err := h.client.Status(ctx, "worker")
		running := 0
		for _, cp := range st.Copies {
			if _, err := startTime(cp.Pid); err == nil {
				running++
			}
		}
		if d.remember(st); running == n {
			return nil
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			return h.blame(fmt.Errorf("%d workers run instead of %d (%w)", running, n, err))
		}
	}
}

// whyWorker prints the reason for the last change of the app worker, from the answer of ganglion why.
func (d *demo) whyWorker(ctx context.Context, h *localHost) error {
	for {
		why, err := h.client.Why(ctx, "worker")
		for _, e := range why.Events {
			p, _ := e.Payload() // nil beside an error
			if a, ok := p.(*events.IntentApplied); ok && a.Op == string(intent.OpChange) && a.Reason != "" {
				d.narrator.seen(0, "ganglion why worker: %s %s", liveSet, a.Reason)
				return nil
			}
		}
		if !pause.For(ctx, 20*time.Millisecond) {
			return h.blame(fmt.Errorf("why worker names no reason for its count (%w)", err))
		}
	}
}
