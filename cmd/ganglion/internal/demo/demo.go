//go:build linux

// Package demo runs a mesh on this machine, injects failures, and checks the recovery through package client.
package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// StallTimeout is how long a step may take to its next result. It only ends a step that hangs, and says nothing about
// how fast the mesh is.
const StallTimeout = 5 * time.Minute

var errInterrupted = errors.New("interrupted")

// Output is where the demo prints, and how it colours text.
type Output struct {
	Out                  io.Writer
	Bold, Dim, Good, Bad func(string) string
}

// Run runs the demo. It returns nil only if every step has passed.
func Run(ctx context.Context, out Output) error {
	mesh, err := NewMesh("demo", 3)
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	d := newDemo(mesh, out)
	return d.run(ctx, d.steps())
}

// demo is one run of ganglion demo. It prints only facts observed from outside the agents:
// in their API, in /proc, and at the ports of the copies.
type demo struct {
	narrator *narrator
	mesh     *Mesh
	stall    *time.Timer // ends the present step; markProgress resets it
	failures []failure

	usedPorts         map[int]bool    // ports that copies were given
	cgroups           map[string]bool // cgroups that copies ran in
	disconnectPolicy  string          // of the apps. At first their copies wait for a killed agent, however slowly it returns.
	autoscalerApplied bool            // true once the demo has applied its live program
}

func newDemo(mesh *Mesh, out Output) *demo {
	return &demo{
		narrator: &narrator{Output: out}, mesh: mesh,
		usedPorts: map[int]bool{}, cgroups: map[string]bool{}, disconnectPolicy: intent.DisconnectKeep,
	}
}

// step is one numbered part of the demo.
type step struct {
	title string
	run   func(context.Context) error
}

// steps returns the steps before the cleanup. Gossip, the election, the reflex and its event come first. The live program
// needs the most CPU time, and comes last before the deletion.
func (d *demo) steps() []step {
	outage := &outage{demo: d}
	return []step{
		{"Three hosts become a mesh", d.joinStep},
		{"Two apps are declared: web and store, with three copies each", d.applyStep},
		{"The leader's agent is killed", outage.killLeaderStep},
		{"A rule heals a copy on a host that has no leader", outage.leaderlessReflexStep},
		{"All agents are killed, and return", outage.returnStep},
		{"web finds store", backendAppSteps{d}.loadBalancingStep},
		{"A copy is killed", d.killCopyStep},
		{"A whole host is lost: its agent and all its copies", d.killHostStep},
		{"A bad version is shipped", d.badVersionStep},
		{"A live program makes workers follow a queue", d.autoscalingStep},
		{"The apps are deleted", d.deleteStep},
	}
}

// run runs the steps in order until one fails, and always cleans up.
func (d *demo) run(ctx context.Context, steps []step) error {
	begun := time.Now()
	d.printWelcome()
	var err error
	for _, s := range steps {
		if err = d.runStep(ctx, s); err != nil {
			break
		}
	}

	// Cleaning up must happen also after ^C.
	cleanupErr := d.runStep(context.WithoutCancel(ctx), step{"Everything is removed", d.cleanUp})
	if errors.Is(err, errInterrupted) && cleanupErr == nil {
		return fmt.Errorf("demo: %w", err)
	}
	if err != nil || cleanupErr != nil {
		return d.reportFailure()
	}
	fmt.Fprintf(d.narrator.Out, "\nEvery step held. The whole demo took %s.\n", strings.TrimSpace(durationText(time.Since(begun))))
	return nil
}

// failure is a step that has failed.
type failure struct {
	step string // its number and title
	err  error
}

// runStep runs one step, and ends it if it makes no progress for StallTimeout. It prints and records a failure.
func (d *demo) runStep(ctx context.Context, s step) error {
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	d.stall = time.AfterFunc(StallTimeout, func() { cancel(fmt.Errorf("no progress for %s", StallTimeout)) })
	defer d.stall.Stop()
	d.narrator.onResult = d.markProgress

	d.narrator.beginStep(s.title)
	err := s.run(running)
	switch {
	case ctx.Err() != nil:
		err = errInterrupted
	case err == nil:
		return nil
	default:
		d.failures = append(d.failures, failure{fmt.Sprintf("step %d (%s)", d.narrator.stepNumber, s.title), err})
	}
	d.narrator.printFailure(err)
	return err
}

// markProgress gives the present step another StallTimeout.
func (d *demo) markProgress() { d.stall.Reset(StallTimeout) }

// reportFailure returns an error that names the first step that has failed, and a file with the logs.
func (d *demo) reportFailure() error {
	path, err := d.saveLogs()
	if err != nil {
		return fmt.Errorf("demo: %s failed, and its logs could not be saved: %w", d.failures[0].step, err)
	}
	return fmt.Errorf("demo: %s failed; the logs are in %s", d.failures[0].step, path)
}

// saveLogs writes the failures and the logs of all agents to a file beside the mesh's directory, and returns its path.
func (d *demo) saveLogs() (string, error) {
	file, err := os.CreateTemp(filepath.Dir(d.mesh.dir), "ganglion-demo-*.log")
	if err != nil {
		return "", err
	}

	var text bytes.Buffer
	for _, f := range d.failures {
		fmt.Fprintf(&text, "%s failed: %v\n", f.step, f.err)
	}
	for _, h := range d.mesh.hosts {
		fmt.Fprintf(&text, "--- the log of %s\n%s", h.name, h.readLog())
	}
	_, err = text.WriteTo(file)
	return file.Name(), errors.Join(err, file.Close())
}

func (d *demo) printWelcome() {
	who := fmt.Sprintf("user %d", os.Getuid())
	if u, err := user.Current(); err == nil {
		who = u.Username
	}
	fmt.Fprintf(d.narrator.Out, "%s: three hosts on this machine, as %s. Every time below was measured just now.\n",
		d.narrator.Bold("ganglion demo"), who)
	fmt.Fprintln(d.narrator.Out, d.narrator.Dim("Files are in "+d.mesh.dir+" until the end."))
}

// cleanUp removes the mesh and checks that nothing is left.
func (d *demo) cleanUp(context.Context) error {
	begun := time.Now()
	if err := errors.Join(d.mesh.Close(), d.checkLeftovers()); err != nil {
		return err
	}
	d.narrator.printObservation(time.Since(begun), "no process, no file and none of %d ports is left", len(d.usedPorts))
	return nil
}

// checkLeftovers returns an error for each process, cgroup, file or port that is left after the cleanup.
func (d *demo) checkLeftovers() error {
	var errs []error
	if left := ProcessesBelow(d.mesh.dir); len(left) > 0 {
		errs = append(errs, fmt.Errorf("processes are left: %v", left))
	}
	for path := range d.cgroups {
		if _, err := os.Lstat(path); err == nil {
			errs = append(errs, fmt.Errorf("cgroup %s is left", path))
		}
	}
	if _, err := os.Lstat(d.mesh.dir); !errors.Is(err, os.ErrNotExist) {
		errs = append(errs, fmt.Errorf("files are left in %s", d.mesh.dir))
	}

	for _, h := range d.mesh.hosts {
		for _, port := range h.ports.agentPorts() {
			d.usedPorts[port] = true
		}
	}
	for port := range d.usedPorts {
		if !isPortFree(port) {
			errs = append(errs, fmt.Errorf("port %d is still in use", port))
		}
	}
	return errors.Join(errs...)
}
