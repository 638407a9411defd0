// Package hostadd turns machines into hosts of a mesh, through ssh. It inspects all machines, lets package plan decide the
// steps, and then completes one machine after the other. It keeps no state: a second run finds the remaining steps.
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
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Config describes one run of ganglion add.
type Config struct {
	Hosts    []string      // the machines to add, each an ssh destination in the form [NAME=]DESTINATION
	Packages []string      // paths of deb or rpm files to install from; if empty, the files in dist/
	Timeout  time.Duration // time limit of each single wait, such as for the hosts to become healthy
	SSH      *sshroot.Pool

	// MeshID and Mesh identify the existing mesh to add the machines to. If they are unset, the machines join the mesh of
	// the first machine. If that machine is in no mesh, it creates one named MeshName.
	MeshID   string
	Mesh     *client.Client
	MeshName string

	// Joined is called once with the added hosts that operators can connect to (all but workers), even if adding a later
	// machine has failed. It is not called if there are none. admin is a client with the rights of root.
	Joined func(ctx context.Context, admin *client.Client, hosts []login.SSHHost) error

	// Progress replaces the progress line, and may be called from any goroutine. Done and Warn each print a line.
	Progress, Done, Warn func(text string)
}

// adder holds the state of one run of ganglion add.
type adder struct {
	Config
	agents        map[string]*client.Client // API clients of the machines' agents, by ssh destination
	mesh          plan.Mesh
	admin         *client.Client // client that may create join tokens; nil until the mesh exists
	seeds         []string
	healthChecker plan.HostHealthChecker
}

// Run adds the machines to the mesh, and returns when they are healthy.
func Run(ctx context.Context, cfg Config) error {
	a := &adder{Config: cfg, agents: map[string]*client.Client{}}
	defer func() {
		a.Progress("")
		for _, agent := range a.agents {
			agent.Close()
		}
	}()

	steps, err := a.makePlan(ctx)
	if err != nil {
		return err
	}

	for i, s := range steps {
		if err := a.runStep(ctx, s); err != nil {
			why := textfile.Escaped(strings.ReplaceAll(err.Error(), "\n", "; ")) // the error of a failed join has one line for each seed address
			return errors.Join(fmt.Errorf("add %s: %s; the same command goes on from here", s.Destination, why), a.reportJoined(ctx, steps[:i]))
		}
	}
	return errors.Join(a.reportJoined(ctx, steps), a.awaitHealthy(ctx))
}

// makePlan inspects all machines, and returns a step for each. It changes nothing.
func (a *adder) makePlan(ctx context.Context) ([]plan.Step, error) {
	machines, err := parseHosts(a.Hosts)
	if err != nil {
		return nil, api.Invalidf("add: %w", err)
	}
	packages, err := findPackages(a.Packages)
	if err != nil {
		return nil, err
	}

	var faults []error
	for i, m := range machines { // show no progress line here, because it would mix with the prompts of ssh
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
			if err := syntax.CheckName(name); err != nil {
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

// runStep installs and configures one machine, and then creates or joins the mesh if needed.
func (a *adder) runStep(ctx context.Context, s plan.Step) error {
	if err := a.setUpAgent(ctx, s); err != nil {
		return err
	}
	a.healthChecker.Names = append(a.healthChecker.Names, s.Name)
	switch {
	case a.admin == nil:
		return a.createMesh(ctx, s)
	case s.Join:
		return a.joinMesh(ctx, s)
	case s.Restart: // wait for this host, so that the next restart cannot break the quorum
		a.Done(s.Name + ": takes host blocks now")
		return a.awaitLeader(ctx, s)
	}
	a.Done(s.Name + ": is in the mesh already")
	return nil
}

// agent returns the client of the agent at a destination.
func (a *adder) agent(dest string) *client.Client {
	if a.agents[dest] == nil {
		a.agents[dest] = client.New(hidden.With(client.Config{}, a.SSH.Agent(dest)))
	}
	return a.agents[dest]
}
