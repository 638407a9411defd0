// Package agent is the whole of a ganglion host: it wires gossip, consensus,
// events, trust and the drivers together, runs the leader's loop where this
// host leads, keeps the copies that the topology gives it, and serves the API.
//
// An agent is embeddable: New takes what it needs and starts no goroutine, Run
// blocks until its context ends and has joined everything when it returns. Copies
// outlive it.
//
// A program that embeds an agent calls [RunHelper] first in main. The agent starts that program
// again for its helper processes, without which no singleton runs.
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

	"github.com/ganglion-mesh/ganglion/agent/debuginfo"
	"github.com/ganglion-mesh/ganglion/agent/server"
	"github.com/ganglion-mesh/ganglion/agent/services"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// ErrLeft is returned by Run when the host has left its mesh and forgotten its
// identity. A new agent on the same data directory waits for another mesh.
var ErrLeft = errors.New("this host has left its mesh")

// errLeft ends the services of a member that left.
var errLeft = errors.New("left")

// ErrIdentity is returned by Run when another machine uses this host's identity, or when the
// host has got its own. A new agent on the same data directory continues in the new state.
var ErrIdentity = errors.New("the identity of this host has changed")

// Agent is one host's agent.
type Agent struct {
	cfg     Config
	store   *store
	driver  hostDriver
	local   net.Listener
	monitor *monitor   // nil: http is off
	known   *admission // the identity this host had at New; nil: none
	copied  *copied    // set if another machine works with that identity

	configured string                 // name, as the configuration has it
	claim      claim                  // lets only one init or join succeed
	admit      chan admission         // receives the one identity from init or join
	member     atomic.Pointer[member] // of the mesh this host is in; nil: none
	ready      chan struct{}          // closed when Run serves the socket
	lives      chan struct{}          // closed when member is set, or will not be
}

// admission is the identity with which a host becomes a member.
type admission struct {
	id       *trust.Identity
	founding []topology.Command // set for a new mesh
	done     chan error         // receives the result of newMember; may be nil
}

// ErrConfig is wrapped by the error of New for an invalid Config.
var ErrConfig = errors.New("configure agent")

// New validates the configuration, takes the data directory and opens the local
// socket and the http port. It starts nothing. On ErrNotMounted it can be called again.
func New(cfg Config) (_ *Agent, err error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := checkMounted(cfg.DataDir, cfg.Seams.fstab()); err != nil {
		return nil, err
	}
	cfg.keptLog = new(debuginfo.Log)
	cfg.Logger = cfg.keptLog.Keep(cfg.Logger)
	a := &Agent{cfg: cfg, admit: make(chan admission, 1), ready: make(chan struct{}), lives: make(chan struct{})}
	if a.store, err = openStore(cfg.DataDir); err != nil {
		return nil, err
	}
	var opened closers
	opened.add(a.store.close)
	a.configured = cfg.Name
	if a.cfg.Name, err = a.store.renamed(cfg.Name, cfg.Logger); err != nil {
		opened.close()
		return nil, err
	}
	// Read the identity before the socket opens: init and join change it on disk.
	if a.known, err = a.enrolled(); err == nil {
		a.takeSettings()
		a.driver, err = openDriver(&a.cfg)
	}
	if err == nil {
		opened.add(a.driver.close)
		err = a.openHTTP()
	}
	if a.monitor != nil {
		opened.add(a.monitor.listener.Close)
	}
	if err == nil {
		a.local, err = openLocal(&a.cfg)
	}
	if err != nil {
		opened.close()
		return nil, err
	}
	return a, nil
}

// RecordCrashes makes the Go runtime keep a crash of this process in the data directory, for
// ganglion debug. It replaces an earlier call of debug.SetCrashOutput.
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
		{"removed data", a.expireRemoved},
		{"mesh", a.live},
	}
	if a.monitor != nil {
		parts = append(parts, service{"http port", a.monitor.run}) // stopped first: no scrape sees half a member
	}
	err := runServices(ctx, a.cfg.Logger, parts)
	a.removeSocket()
	switch {
	case errors.Is(err, errLeft):
		if err := netns.Remove(a.cfg.networks(nil)); err != nil {
			a.cfg.Logger.Warn("leave the mesh", "error", err)
		}
		if err := services.Remove(a.cfg.servicesHost()); err != nil {
			a.cfg.Logger.Warn("remove service addresses", "error", err)
		}
		err = errors.Join(ErrLeft, a.store.leaveMesh())
	case errors.Is(err, errGaveWay), errors.Is(err, errRenamed):
		err = ErrIdentity
	}
	return errors.Join(err, a.driver.close(), a.store.close())
}

// live makes this host a member of its mesh, waiting for one if it has none.
func (a *Agent) live(ctx context.Context) error {
	decided := sync.OnceFunc(func() { close(a.lives) })
	defer decided()
	if a.copied != nil {
		return a.copied.run(ctx)
	}
	adm, err := a.identity(ctx)
	if err != nil || adm.id == nil {
		return err
	}
	m, err := newMember(&a.cfg, adm, a.store, a.driver, a.monitor)
	if adm.done != nil {
		adm.done <- err
	}
	if err != nil {
		return err
	}
	a.member.Store(m)
	defer a.member.Store(nil)
	decided()
	return m.run(ctx)
}

// identity returns the stored identity, or waits for init or join. A host that has a mesh
// ignores Init and Seeds.
func (a *Agent) identity(ctx context.Context) (admission, error) {
	if a.known != nil {
		return *a.known, nil
	}
	if a.cfg.Init {
		if err := a.foundForEver(ctx); err != nil {
			return admission{}, err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var joining sync.WaitGroup
	defer joining.Wait()
	defer cancel()
	if len(a.cfg.Seeds) > 0 && !a.cfg.Init {
		joining.Go(func() { a.joinForEver(ctx) })
	}
	select {
	case <-ctx.Done():
		return admission{}, nil
	case adm := <-a.admit:
		return adm, nil
	}
}
