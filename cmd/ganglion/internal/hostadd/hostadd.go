// Package hostadd makes machines hosts of a mesh, through ssh. It checks all machines, lets package
// plan decide, and then completes one machine after the other. It keeps no state: a second run finds
// the remaining steps.
package hostadd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/hostadd/plan"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/credentials"
	"github.com/ganglion-mesh/ganglion/internal/front/sshroot"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// Config describes one run.
type Config struct {
	Hosts    []string      // each [NAME=]DESTINATION
	Packages []string      // paths; none: those in dist/
	Timeout  time.Duration // of each wait
	SSH      *sshroot.Pool

	// MeshID and Mesh are the mesh in use. Without them the first machine decides: the others join its
	// mesh, which it creates under MeshName if it has none.
	MeshID   string
	Mesh     *client.Client
	MeshName string

	// Joined is called once if any of the machines is a host that serves operators, also after another
	// has failed. admin has the rights of root.
	Joined func(ctx context.Context, admin *client.Client, hosts []credentials.SSHHost) error

	// Progress replaces the line of progress, from any goroutine. Done and Warn add a line.
	Progress, Done, Warn func(text string)
}

// adder is the state of one run.
type adder struct {
	Config
	agents map[string]*client.Client // by destination
	mesh   plan.Mesh
	admin  *client.Client // nil until the mesh exists
	seeds  []string
	watch  plan.Watch
}

// Run adds the machines, and returns when they are well.
func Run(ctx context.Context, cfg Config) error {
	a := &adder{Config: cfg, agents: map[string]*client.Client{}}
	defer func() {
		a.Progress("")
		for _, agent := range a.agents {
			agent.Close()
		}
	}()
	steps, err := a.check(ctx)
	if err != nil {
		return err
	}
	for i, s := range steps {
		if err := a.add(ctx, s); err != nil {
			why := textfile.Escaped(strings.ReplaceAll(err.Error(), "\n", "; ")) // a join has a line for each seed
			return errors.Join(fmt.Errorf("add %s: %s; the same command goes on from here", s.Destination, why), a.announce(ctx, steps[:i]))
		}
	}
	return errors.Join(a.announce(ctx, steps), a.awaitWell(ctx))
}

// check returns the plan, and changes nothing.
func (a *adder) check(ctx context.Context) ([]plan.Step, error) {
	machines, err := parseHosts(a.Hosts)
	if err != nil {
		return nil, api.Invalidf("add: %w", err)
	}
	packages, err := findPackages(a.Packages)
	if err != nil {
		return nil, err
	}
	var faults []error
	for i, m := range machines { // with no line of progress, which would run into the questions of ssh
		if err := a.inspect(ctx, &machines[i]); errors.Is(err, context.Canceled) {
			return nil, err
		} else if err != nil {
			faults = append(faults, fmt.Errorf("add %s: %w", m.Destination, err))
		}
	}
	if len(faults) > 0 {
		return nil, errors.Join(faults...)
	}
	if err := a.findMesh(ctx, machines); err != nil {
		return nil, fmt.Errorf("add: %w", err)
	}
	return plan.Decide(machines, a.mesh, packages)
}

func parseHosts(words []string) (machines []plan.Machine, err error) {
	for _, word := range words {
		m := plan.Machine{Destination: word}
		if name, dest, named := strings.Cut(word, "="); named {
			if err := intent.CheckName(name); err != nil {
				return nil, err
			}
			m.Wanted, m.Destination = name, dest
		}
		if err := sshroot.CheckDestination(m.Destination); err != nil {
			return nil, err
		}
		machines = append(machines, m)
	}
	return machines, nil
}

// add carries out one step.
func (a *adder) add(ctx context.Context, s plan.Step) error {
	if err := a.prepare(ctx, s); err != nil {
		return err
	}
	a.watch.Names = append(a.watch.Names, s.Name)
	switch {
	case a.admin == nil:
		return a.create(ctx, s)
	case s.Join:
		return a.join(ctx, s)
	case s.Restart: // the next restart must not cost the quorum
		a.Done(s.Name + ": takes host blocks now")
		return a.awaitLeader(ctx, s)
	}
	a.Done(s.Name + ": is in the mesh already")
	return nil
}

// agent returns the client of the agent at a destination.
func (a *adder) agent(dest string) *client.Client {
	if a.agents[dest] == nil {
		a.agents[dest] = client.New(client.Config{Agent: a.SSH.Agent(dest)})
	}
	return a.agents[dest]
}
