package hostadd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/hostadd/plan"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	maxSeeds     = 3
	pollInterval = 500 * time.Millisecond
)

// findMesh reads the hosts of the existing mesh, if there is one, and finds a client for it that may create tokens.
func (a *adder) findMesh(ctx context.Context, machines []plan.Machine) (err error) {
	if a.mesh.ID = cmp.Or(a.MeshID, machines[0].Agent.MeshID); a.mesh.ID == "" {
		return nil
	}

	var clients []*client.Client
	for _, m := range machines {
		if m.Agent.MeshID == a.mesh.ID {
			clients = append(clients, a.agent(m.Destination))
		}
	}
	if a.Mesh != nil {
		clients = append(clients, a.Mesh)
	}

	for _, a.admin = range clients {
		if _, err = a.admin.Tokens(ctx); err == nil {
			break
		}
	}
	switch {
	case wire.NeedsRoot(err):
		return errors.New("this login reaches no host as root; name a host of the mesh too, as in ganglion add root@OLD-HOST root@NEW-HOST")
	case err != nil:
		return fmt.Errorf("ask the mesh: %w; or name one of its hosts too, or begin another mesh with --mesh NAME", err)
	}

	a.mesh.Hosts, err = a.admin.Hosts(ctx)
	for _, h := range a.mesh.Hosts {
		if h.Status == "alive" && !h.Worker && h.MeshAddr != "" && len(a.seeds) < maxSeeds {
			a.seeds = append(a.seeds, h.MeshAddr)
		}
	}
	return err
}

func (a *adder) createMesh(ctx context.Context, s plan.Step) error {
	a.Progress(s.Name + ": creating the mesh")
	made, err := a.agent(s.Destination).Init(ctx, api.InitRequest{Name: a.MeshName})
	if err != nil {
		return err
	}
	a.admin, a.seeds = a.agent(s.Destination), append([]string{made.Seed}, made.OtherSeeds...)

	unused, err := trust.ParseToken(made.Token) // revoke this token, which would admit any host for a day
	if err == nil {
		_, err = a.admin.RevokeToken(ctx, unused.ID)
	}
	a.Done(s.Name + ": created mesh " + made.Name)
	return err
}

func (a *adder) joinMesh(ctx context.Context, s plan.Step) error {
	a.Progress(s.Name + ": joining")
	token, err := a.admin.CreateToken(ctx, api.TokenRequest{Role: trust.RoleAgent, TTL: "10m", Uses: 1, Host: s.Name})
	if err != nil {
		return err
	}

	joined, err := a.agent(s.Destination).Join(ctx, api.JoinRequest{Seeds: a.seeds, Token: token.Token})
	if err != nil {
		_, _ = a.admin.RevokeToken(ctx, token.ID) // if this fails, the token expires soon
		if e, ok := errors.AsType[*api.Error](err); ok && e.DialFailed {
			err = fmt.Errorf("%w; open that TCP port to %s", err, s.Name)
		}
		return err
	}

	a.healthChecker.Changed = time.Now()
	a.Done(s.Name + ": joined mesh " + joined.Name)
	return nil
}

// reportJoined calls Config.Joined with the hosts of the completed steps.
func (a *adder) reportJoined(ctx context.Context, done []plan.Step) error {
	if len(done) == 0 {
		return nil
	}
	listed, err := a.admin.Hosts(ctx)
	var hosts []login.SSHHost
	for _, s := range done {
		i := slices.IndexFunc(listed, func(h api.Host) bool { return h.Name == s.Name && !h.Worker })
		if i < 0 {
			continue
		}
		h := login.SSHHost{Name: s.Name, Destination: s.Destination}
		_, port, _ := net.SplitHostPort(listed[i].MeshAddr) // the address is empty until gossip knows the host
		if addr := net.JoinHostPort(sshroot.Hostname(ctx, s.Destination), cmp.Or(port, "7947")); login.CheckAddr(addr) == nil {
			h.Addr = addr
		}
		hosts = append(hosts, h)
	}

	if len(hosts) > 0 {
		err = a.Joined(ctx, a.admin, hosts)
	}
	if err != nil {
		return fmt.Errorf("add: log this machine in: %w", err)
	}
	return nil
}

// awaitLeader waits until a host whose agent has restarted reaches the leader again.
func (a *adder) awaitLeader(ctx context.Context, s plan.Step) error {
	return a.pollHosts(ctx, a.agent(s.Destination), func(hosts []api.Host) string {
		if slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == s.Name && h.Status == "alive" && !h.Stale }) {
			return ""
		}
		return s.Name + " is not back in the mesh"
	})
}

func (a *adder) awaitHealthy(ctx context.Context) error {
	var result plan.HostHealthResult
	err := a.pollHosts(ctx, a.admin, func(hosts []api.Host) string {
		result = a.healthChecker.Check(hosts, time.Now())
		return result.Waits
	})

	for _, line := range result.Warnings {
		a.Warn(line)
	}
	switch {
	case err != nil:
		return fmt.Errorf("add: the hosts are in the mesh, but %w; see ganglion hosts", err)
	case len(result.Faults) > 0:
		return fmt.Errorf("add: the hosts are in the mesh, but not well: %s", textfile.Escaped(strings.Join(result.Faults, "; ")))
	}
	a.Done("Well: " + strings.Join(a.healthChecker.Names, ", "))
	return nil
}

// pollHosts reads the list of hosts until waitReason returns "", or the timeout has passed.
func (a *adder) pollHosts(ctx context.Context, from *client.Client, waitReason func([]api.Host) string) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for why := "the mesh does not answer"; ; {
		if hosts, err := from.Hosts(ctx); err == nil {
			why = waitReason(hosts)
		} else if ctx.Err() == nil {
			why = err.Error()
		}
		if why == "" {
			return nil
		}
		if a.Progress("waiting: " + why); !sleep.For(ctx, pollInterval) {
			return fmt.Errorf("the wait has ended after %s: %s", a.Timeout, textfile.Escaped(why))
		}
	}
}
