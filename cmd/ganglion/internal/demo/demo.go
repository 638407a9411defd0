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
	"strings"
	"time"
)

// The time limits of the whole demo and of one step.
const (
	demoTimeout = 70 * time.Second
	stepTimeout = 25 * time.Second
)

var errInterrupted = errors.New("interrupted")

// Output is where the demo prints, and how it colours text.
type Output struct {
	Out, Errs            io.Writer
	Bold, Dim, Good, Bad func(string) string
}

// Run runs the demo. It returns nil only if every step has passed.
func Run(ctx context.Context, out Output) error {
	return (&demo{narrator: &narrator{Output: out}}).run(ctx)
}

// demo is one run of ganglion demo. It prints only facts observed from outside the agents:
// in their API, in /proc, and at the ports of the copies.
type demo struct {
	narrator *narrator
	mesh     *Mesh

	usedPorts         map[int]bool    // ports that copies were given
	cgroups           map[string]bool // cgroups that copies ran in
	autoscalerApplied bool            // true once the demo has applied its live program
}

// run runs the steps in order, and always cleans up.
func (d *demo) run(ctx context.Context) error {
	begun := time.Now()
	var err error
	if d.mesh, err = NewMesh("demo", 3); err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	d.usedPorts, d.cgroups = map[int]bool{}, map[string]bool{}

	d.printWelcome()
	err = d.runSteps(ctx)
	switch {
	case ctx.Err() != nil:
		err = errInterrupted
		d.narrator.printFailure(err)
	case err != nil:
		d.narrator.printFailure(err)
		d.mesh.PrintLogTail(d.narrator.Errs, err)
	}

	// Cleaning up must happen also after ^C.
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	cleanupErr := d.cleanUp(after, err == nil)
	if cleanupErr != nil {
		d.narrator.printFailure(cleanupErr)
	}

	if errors.Is(err, errInterrupted) && cleanupErr == nil {
		return fmt.Errorf("demo: %w", err)
	}
	if err = errors.Join(err, cleanupErr); err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		return fmt.Errorf("demo: a step did not hold: %s", first)
	}
	fmt.Fprintf(d.narrator.Out, "\nEvery step held. The whole demo took %s.\n", strings.TrimSpace(durationText(time.Since(begun))))
	return nil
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

// runSteps runs the steps until one fails.
func (d *demo) runSteps(ctx context.Context) error {
	livePath, noLive := d.findAutoscalerProgram(ctx)
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	for _, s := range []struct {
		title string
		run   func(context.Context) error
	}{
		{"Three hosts become a mesh", d.joinStep},
		{"Two apps are declared: web and store, with three copies each", d.applyStep},
		{"web finds store", backendAppSteps{d}.loadBalancingStep},
		{"A copy is killed", d.killCopyStep},
		{"The leader's agent is killed", d.killLeaderStep},
		{"A whole host is lost: its agent and all its copies", d.killHostStep},
		{"A bad version is shipped", d.badVersionStep},
		{"A live program makes workers follow a queue", func(ctx context.Context) error { return d.autoscalingStep(ctx, livePath, noLive) }},
		{"A rule heals a copy on a host that has no leader", d.leaderlessReflexStep},
	} {
		d.narrator.beginStep(s.title)
		step, cancel := context.WithTimeout(ctx, stepTimeout)
		err := s.run(step)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// cleanUp removes the mesh and checks that nothing is left. If all steps passed, it first
// deletes the app in the ordinary way.
func (d *demo) cleanUp(ctx context.Context, passed bool) error {
	d.narrator.beginStep("Everything is removed")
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

// logTailLines is how many lines of an agent's log are shown after a failure.
const logTailLines = 20

// PrintLogTail prints the end of the agent log of the host that err names, or of all hosts if it names none.
func (m *Mesh) PrintLogTail(w io.Writer, err error) {
	hosts := m.hosts
	var hostErr *hostError
	if errors.As(err, &hostErr) {
		hosts = []*localHost{hostErr.host}
	}
	for _, h := range hosts {
		b, err := os.ReadFile(h.logPath())
		if err != nil {
			continue
		}
		lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
		lines = lines[max(len(lines)-logTailLines, 0):]
		fmt.Fprintf(w, "--- the end of the log of %s\n%s\n", h.name, bytes.Join(lines, []byte("\n")))
	}
}
