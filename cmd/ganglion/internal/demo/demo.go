//go:build linux

// Package demo runs a mesh on this machine, and puts it to the test through package client.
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

// Time limits of the whole demo and of one step.
const (
	demoLimit = 70 * time.Second
	stepLimit = 25 * time.Second
)

var errInterrupted = errors.New("interrupted")

// Output is where the demo prints, and how it colours text.
type Output struct {
	Out, Errs            io.Writer
	Bold, Dim, Good, Bad func(string) string
}

// Run runs the demo. It returns nil only if every step has held.
func Run(ctx context.Context, out Output) error {
	return (&demo{narrator: &narrator{Output: out}}).run(ctx)
}

// demo is one run of ganglion demo. It prints only facts observed from outside the agents:
// in their API, in /proc, and at the ports of the copies.
type demo struct {
	narrator *narrator
	mesh     *Mesh

	used   map[int]bool    // ports that copies were given
	groups map[string]bool // cgroups that copies ran in
	live   bool            // the live program is declared
}

// run runs the steps in order, and always cleans up.
func (d *demo) run(ctx context.Context) error {
	begun := time.Now()
	var err error
	if d.mesh, err = NewMesh("demo", 3); err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	d.used, d.groups = map[int]bool{}, map[string]bool{}
	d.welcome()
	err = d.steps(ctx)
	switch {
	case ctx.Err() != nil:
		err = errInterrupted
		d.narrator.wrong(err)
	case err != nil:
		d.narrator.wrong(err)
		d.mesh.PrintLogTail(d.narrator.Errs, err)
	}
	// Cleaning up must happen also after ^C.
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	swept := d.cleanUp(after, err == nil)
	if swept != nil {
		d.narrator.wrong(swept)
	}
	if errors.Is(err, errInterrupted) && swept == nil {
		return fmt.Errorf("demo: %w", err)
	}
	if err = errors.Join(err, swept); err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		return fmt.Errorf("demo: a step did not hold: %s", first)
	}
	fmt.Fprintf(d.narrator.Out, "\nEvery step held. The whole demo took %s.\n", strings.TrimSpace(span(time.Since(begun))))
	return nil
}

func (d *demo) welcome() {
	who := fmt.Sprintf("user %d", os.Getuid())
	if u, err := user.Current(); err == nil {
		who = u.Username
	}
	fmt.Fprintf(d.narrator.Out, "%s: three hosts on this machine, as %s. Every time below was measured just now.\n",
		d.narrator.Bold("ganglion demo"), who)
	fmt.Fprintln(d.narrator.Out, d.narrator.Dim("Files are in "+d.mesh.dir+" until the end."))
}

// steps runs the steps until one fails.
func (d *demo) steps(ctx context.Context) error {
	livePath, noLive := d.findLive(ctx)
	ctx, cancel := context.WithTimeout(ctx, demoLimit)
	defer cancel()
	for _, s := range []struct {
		title string
		run   func(context.Context) error
	}{
		{"Three hosts become a mesh", d.joinStep},
		{"Two apps are declared: web and store, with three copies each", d.applyStep},
		{"web finds store", demoStore{d}.step},
		{"A copy is killed", d.reflexStep},
		{"The leader's agent is killed", d.leaderStep},
		{"A whole host is lost: its agent and all its copies", d.hostStep},
		{"A bad version is shipped", d.badStep},
		{"A live program makes workers follow a queue", func(ctx context.Context) error { return d.liveStep(ctx, livePath, noLive) }},
		{"A rule heals a copy on a host that has no leader", d.ruleStep},
	} {
		d.narrator.title(s.title)
		step, cancel := context.WithTimeout(ctx, stepLimit)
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
func (d *demo) cleanUp(ctx context.Context, well bool) error {
	d.narrator.title("Everything is removed")
	begun := time.Now()
	var errs []error
	if well {
		errs = append(errs, d.deleteStep(ctx))
	}
	errs = append(errs, d.mesh.Close())
	errs = append(errs, d.leftovers())
	if err := errors.Join(errs...); err != nil {
		return err
	}
	d.narrator.seen(time.Since(begun), "no process, no file and none of %d ports is left", len(d.used))
	return nil
}

// leftovers returns an error for each process, cgroup, file or port that is left.
func (d *demo) leftovers() error {
	var errs []error
	if left := ProcessesBelow(d.mesh.dir); len(left) > 0 {
		errs = append(errs, fmt.Errorf("processes are left: %v", left))
	}
	for path := range d.groups {
		if _, err := os.Lstat(path); err == nil {
			errs = append(errs, fmt.Errorf("cgroup %s is left", path))
		}
	}
	if _, err := os.Lstat(d.mesh.dir); !errors.Is(err, os.ErrNotExist) {
		errs = append(errs, fmt.Errorf("files are left in %s", d.mesh.dir))
	}
	for _, h := range d.mesh.hosts {
		for _, port := range h.ports.agents() {
			d.used[port] = true
		}
	}
	for port := range d.used {
		if !portFree(port) {
			errs = append(errs, fmt.Errorf("port %d is still in use", port))
		}
	}
	return errors.Join(errs...)
}

// logTail is how much of an agent's log is shown after a failure.
const logTail = 20

// PrintLogTail shows the end of the log of the host that a failure blames, or
// of all hosts.
func (m *Mesh) PrintLogTail(w io.Writer, err error) {
	hosts := m.hosts
	var blamed *hostError
	if errors.As(err, &blamed) {
		hosts = []*localHost{blamed.host}
	}
	for _, h := range hosts {
		b, err := os.ReadFile(h.logPath())
		if err != nil {
			continue
		}
		lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
		lines = lines[max(len(lines)-logTail, 0):]
		fmt.Fprintf(w, "--- the end of the log of %s\n%s\n", h.name, bytes.Join(lines, []byte("\n")))
	}
}
