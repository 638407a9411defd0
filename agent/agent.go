// Package agent runs a ganglion host within a Go program:
//
//	func main() {
//		agent.RunHelper()
//		a, err := agent.New(agent.Config{Init: true, Ports: agent.DefaultPorts()})
//		err = a.Run(ctx)
//	}
//
// Call [RunHelper] first in main, because the agent executes the program again to start its helper processes. [New] acquires
// the agent's resources and starts no goroutine. [Agent.Run] blocks until its context ends, and has joined all goroutines
// when it returns. Copies keep running after the agent has ended.
//
// The agent wires gossip, consensus, events, trust and the drivers together, and serves the API. It runs the copies that
// are assigned to this host, and the leader's loop while this host leads.
package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// ErrLeft is returned by Run when the host has left its mesh and forgotten its
// identity. A new agent on the same data directory waits for another mesh.
var ErrLeft = errors.New("this host has left its mesh")

// ErrIdentity is returned by Run when this host turns out to be a clone of another machine, and again when that conflict is
// resolved. The caller should then start a new agent on the same data directory.
var ErrIdentity = errors.New("the identity of this host has changed")

// Agent is one host's agent.
type Agent struct {
	cfg             Config
	store           *store
	driver          hostDriver
	local           net.Listener
	metricsServer   *metricsServer    // serves metrics and health; nil if the setting http is off
	storedAdmission *admittedIdentity // the identity that New found on disk; nil if there was none
	clone           *clonedHost       // set if another machine uses the identity on this host's disk

	departure departure // how the host has left its last mesh; zero if New has found an identity
	meshName  string    // the mesh of the host's identity; empty without one

	configuredName string                // the host name in the configuration, before any renaming
	claim          membershipClaim       // lets only one init or join succeed
	admit          chan admittedIdentity // receives the one identity from init or join
	member         atomic.Value          // see memberOf
	ready          chan struct{}         // closed when Run serves the socket
	memberDecided  chan struct{}         // closed once member is set, or once it is certain that it will not be
}

// memberOf returns the host's membership in its mesh, or nil without a mesh.
//
// No field or method of Agent names the type meshMember. Each package that uses an Agent would otherwise compile the
// generic types of NATS, gossip and the state again.
func memberOf(a *Agent) *meshMember {
	m, _ := a.member.Load().(*meshMember)
	return m
}

// admittedIdentity is the identity with which a host becomes a member.
type admittedIdentity struct {
	id       *trust.Identity
	founding []state.Command // the commands that create a new mesh; nil for a host that joins
	done     chan error      // receives the result of newMember; may be nil
}

// ErrConfig is wrapped by the error of New for an invalid Config.
var ErrConfig = errors.New("configure agent")

// New validates the configuration, locks the data directory, and opens the local socket and the http port. It starts no
// goroutine. After ErrNotMounted, the caller may try again.
func New(cfg Config) (_ *Agent, err error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := checkMounted(cfg.DataDir, cfg.seams().FstabPath()); err != nil {
		return nil, err
	}

	cfg.recentLog = new(debuginfo.Log)
	cfg.Logger = cfg.recentLog.WrapLogger(cfg.Logger)
	a := &Agent{cfg: cfg, admit: make(chan admittedIdentity, 1), ready: make(chan struct{}), memberDecided: make(chan struct{})}
	if a.store, err = openStore(cfg.DataDir); err != nil {
		return nil, err
	}
	var opened closers
	opened.add(a.store.close)
	a.configuredName = cfg.Name
	if a.cfg.Name, err = a.store.effectiveName(cfg.Name, cfg.Logger); err != nil {
		opened.close()
		return nil, err
	}

	// Read the identity before the socket opens: init and join change it on disk.
	if a.storedAdmission, err = a.loadAdmittedIdentity(); err == nil {
		a.applyHostBlocks()
		a.driver, err = openDriver(&a.cfg)
	}
	if err == nil {
		opened.add(a.driver.close)
		err = a.openHTTP()
	}
	if a.metricsServer != nil {
		opened.add(a.metricsServer.listener.Close)
	}
	if err == nil {
		a.local, err = openLocalAPIListener(&a.cfg)
	}

	if err != nil {
		opened.close()
		return nil, err
	}
	return a, nil
}

// RecordCrashes makes the Go runtime write a crash report of this process to the data directory, for ganglion debug. It
// replaces an earlier call of debug.SetCrashOutput.
func (a *Agent) RecordCrashes() error { return debuginfo.RecordCrashes(a.cfg.DataDir) }

// Ready returns a channel that is closed when the socket is served.
func (a *Agent) Ready() <-chan struct{} { return a.ready }

// Run runs the agent until ctx ends, the host has left its mesh (ErrLeft) or
// the agent cannot go on.
func (a *Agent) Run(ctx context.Context) error {
	srv := &http.Server{Handler: a.localAPI(), ReadHeaderTimeout: 10 * time.Second, ConnContext: server.WithSocketUser}
	parts := []service{
		{"driver", a.driver.run},
		{"socket", func(ctx context.Context) error {
			close(a.ready)
			return serveHTTP(ctx, a.local, srv)
		}},
		{"removed data", a.deleteExpiredCopyData},
		{"mesh", a.runMember},
	}
	if a.metricsServer != nil {
		// Add the HTTP port last, so that it stops first and no metrics scrape sees a half-stopped agent.
		parts = append(parts, service{"http port", a.metricsServer.run})
	}

	err := runServices(ctx, a.cfg.Logger, parts)
	a.removeSocket()

	switch {
	case errors.Is(err, leaving.ErrLeft):
		if err := netns.Remove(a.cfg.copyNetworksConfig(nil)); err != nil {
			a.cfg.Logger.Warn("leave the mesh", "error", err)
		}
		if err := network.RemoveNetworkSetup(a.cfg.serviceAddressSettings()); err != nil {
			a.cfg.Logger.Warn("remove service addresses", "error", err)
		}
		err = errors.Join(ErrLeft, a.depart(errors.Is(err, leaving.ErrRemoved)))
	case errors.Is(err, clones.ErrIdentityGivenUp), errors.Is(err, errRenamed):
		err = ErrIdentity
	}
	return errors.Join(err, a.driver.close(), a.store.close())
}

// runMember runs this host as a member of its mesh. A host without a mesh first waits for init or join.
func (a *Agent) runMember(ctx context.Context) error {
	decided := sync.OnceFunc(func() { close(a.memberDecided) })
	defer decided()
	if a.clone != nil {
		return a.clone.announceUntilResolved(ctx)
	}

	adm, err := a.awaitIdentity(ctx)
	if err != nil || adm.id == nil {
		return err
	}
	a.meshName = adm.id.Credentials().MeshName
	m, err := newMember(&a.cfg, adm, a.store, a.driver, a.metricsServer)
	if adm.done != nil {
		adm.done <- err
	}
	if err != nil {
		return err
	}

	a.member.Store(m)
	defer a.member.Store((*meshMember)(nil))
	decided()
	return m.run(ctx)
}

// awaitIdentity returns the identity that is stored on disk. If there is none, it waits until this host has created or
// joined a mesh. Only in that case do Config.Init and Config.Seeds apply.
func (a *Agent) awaitIdentity(ctx context.Context) (admittedIdentity, error) {
	if a.storedAdmission != nil {
		return *a.storedAdmission, nil
	}
	if a.departure.Removed {
		a.cfg.Logger.Info("this host was removed from its mesh, and stays out; to bring it back, run ganglion join here", "mesh", a.departure.Mesh)
	}
	start := a.startWithoutMesh()
	if start == api.StartInit {
		if err := a.createMeshWhenClockIsSet(ctx); err != nil {
			return admittedIdentity{}, err
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	var joining sync.WaitGroup
	defer joining.Wait()
	defer cancel()
	if start == api.StartJoin {
		joining.Go(func() { a.joinWithRetry(ctx) })
	}
	select {
	case <-ctx.Done():
		return admittedIdentity{}, nil
	case adm := <-a.admit:
		return adm, nil
	}
}
