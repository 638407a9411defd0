//go:build linux

// Package demo runs a mesh on this machine, injects failures, and checks the recovery through package client.
package demo

import (
	"cmp"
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
// needs the most CPU time, and comes last.
func (d *demo) steps() []step {
	outage := &outage{demo: d}
	return []step{
		{"Three hosts become a mesh", d.joinStep},
		{"Two apps are declared: web and store, with three copies each", d.applyStep},
		{"The leader's agent is killed", outage.killLeaderStep},
		{"A rule heals a copy on a host that has no leader", outage.leaderlessReflexStep},
		{"The killed agents return", outage.returnStep},
		{"web finds store", backendAppSteps{d}.loadBalancingStep},
		{"A copy is killed", d.killCopyStep},
		{"A whole host is lost: its agent and all its copies", d.killHostStep},
		{"A bad version is shipped", d.badVersionStep},
		{"A live program makes workers follow a queue", d.autoscalingStep},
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

	// Cleaning up must happen also after ^C. The first failure is the one to report.
	passed := err == nil
	cleanup := step{"Everything is removed", func(ctx context.Context) error { return d.cleanUp(ctx, passed) }}
	if cleanupErr := d.runStep(context.WithoutCancel(ctx), cleanup); passed || cleanupErr != nil && errors.Is(err, errInterrupted) {
		err = cleanupErr
	}
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	fmt.Fprintf(d.narrator.Out, "\nEvery step held. The whole demo took %s.\n", strings.TrimSpace(durationText(time.Since(begun))))
	return nil
}

// runStep runs one step, and ends it if it makes no progress for StallTimeout. It prints a failure, and returns an error
// that names the step and a file with the logs.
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
		d.narrator.printFailure(errInterrupted)
		return errInterrupted
	case err == nil:
		return nil
	}

	d.narrator.printFailure(err)
	failed := fmt.Sprintf("step %d (%s) failed", d.narrator.stepNumber, s.title)
	path, saveErr := d.saveLogs(failed, err)
	if saveErr != nil {
		return fmt.Errorf("%s, and its logs are lost: %w", failed, saveErr)
	}
	return fmt.Errorf("%s; the logs are in %s", failed, path)
}

// markProgress gives the present step another StallTimeout.
func (d *demo) markProgress() { d.stall.Reset(StallTimeout) }

// saveLogs writes a failure and the logs of all agents to a file that outlasts the mesh, and returns its path.
func (d *demo) saveLogs(what string, failure error) (string, error) {
	file, err := os.CreateTemp(filepath.Dir(d.mesh.dir), "ganglion-demo-*.log")
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(file, "%s: %v\n", what, failure)
	for _, h := range d.mesh.hosts {
		_, writeErr := fmt.Fprintf(file, "--- the log of %s\n%s", h.name, h.readLog())
		err = cmp.Or(err, writeErr)
	}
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

// cleanUp removes the mesh and checks that nothing is left. If all steps passed, it first
// deletes the app in the ordinary way.
func (d *demo) cleanUp(ctx context.Context, passed bool) error {
	begun := time.Now()
	var errs []error
	if passed {
		errs = append(errs, d.deleteStep(ctx))
	}
	errs = append(errs, d.mesh.Close())
	errs = append(errs, d.checkLeftovers())
	if err := errors.Join(errs...); err != nil {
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
