package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// OneOff is a user's request for the command of a topology.OneOff.
type OneOff struct {
	ID         uint64
	App        string
	Env        map[string]string
	User       string
	Entrypoint *string
	Begins     func(owner workload.CopyID) // called once, before the start
	Waits      func(why string)            // called now and then while the start has to wait
}

// Times of a one-off.
const (
	oneOffClaim = 30 * time.Second // for its assignment to meet its command
	oneOffPoll  = 100 * time.Millisecond
	oneOffNote  = 3 * time.Second // between two calls of Waits
	oneOffEnd   = 30 * time.Second
)

var errOneOffEnded = errors.New("the mesh has ended the command, because its app was deleted, its data is being moved, or its host is being drained")

// oneOff is a one-off that the assignments allow. Manager.mu guards it.
type oneOff struct {
	assignment topology.Assignment
	noRoot     bool
	due        time.Time               // when to end it at the leader, unless it runs
	claimed    bool                    // it allows one command
	cancel     context.CancelCauseFunc // set while the command runs
}

// setOneOffs takes the one-offs of new assignments, and ends the commands of all others. It is
// called with mu held.
func (m *Manager) setOneOffs(s topology.HostAssignments) {
	for id, o := range m.oneOffs {
		if !slices.ContainsFunc(s.OneOffs, func(now topology.OneOffOrder) bool { return now.ID == id }) {
			if delete(m.oneOffs, id); o.cancel != nil {
				o.cancel(errOneOffEnded)
			}
		}
	}
	for _, now := range s.OneOffs {
		if m.oneOffs[now.ID] == nil {
			m.oneOffs[now.ID] = &oneOff{assignment: now.Assignment, noRoot: s.ImageRootOff, due: time.Now().Add(oneOffClaim)}
			notify.Send(m.oneOffsChanged)
		}
	}
}

// endOneOffs has the leader end each one-off that is over or was never used, until ctx ends. It then
// ends the commands that run.
func (m *Manager) endOneOffs(ctx context.Context) {
	for again := (<-chan time.Time)(nil); ; {
		select {
		case <-m.oneOffsChanged:
		case <-again:
		case <-ctx.Done():
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, o := range m.oneOffs {
				if o.claimed = true; o.cancel != nil {
					o.cancel(errors.New("the agent of its host stops, and the command with it"))
				}
			}
			return
		}
		var due []uint64
		again = nil
		m.mu.Lock()
		for id, o := range m.oneOffs {
			if o.cancel != nil {
				continue
			}
			if again = time.After(oneOffNote); !time.Now().Before(o.due) {
				o.claimed, due = true, append(due, id)
			}
		}
		m.mu.Unlock()
		for _, id := range due {
			if err := m.cfg.EndOneOff(ctx, id); err != nil {
				m.log.Debug("end a one-off at the leader", "error", err)
				break
			}
		}
	}
}

// RunOneOff runs the command of a one-off as a copy without a supervisor. No report names it, so it
// gets no traffic. When ctx ends, it kills the command.
func (m *Manager) RunOneOff(ctx context.Context, req OneOff, c workload.Command) (workload.Exit, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o, r, err := m.claimOneOff(ctx, req, cancel)
	if err != nil {
		return workload.Exit{}, err
	}
	defer m.wg.Done()
	defer m.releaseOneOff(o, r.id)
	a := o.assignment
	if a.Spec, err = req.change(a.Spec, c); err != nil {
		return workload.Exit{}, err
	}
	a.Placement.N = r.id.N
	r.order = newOrder(&m.cfg, a)
	if r.order.spec.Streams = &c; r.order.spec.Container != nil {
		r.order.spec.Container.NoRoot = o.noRoot
	}
	openPipes(c)
	req.Begins(r.id.Owner())
	r.checks.life, r.checks.endLife = context.WithCancel(ctx)
	defer r.clearOneOff(ctx)
	if err := r.startOneOff(ctx, req.Waits); err != nil {
		return workload.Exit{}, err
	}
	m.mu.Lock()
	m.announce() // for OneOffNetworks
	m.mu.Unlock()
	select {
	case exit := <-r.exits:
		return exit, nil
	case <-ctx.Done():
		return workload.Exit{}, context.Cause(ctx)
	}
}

// claimOneOff waits for the assignment of a one-off, and returns a runner with a free number.
func (m *Manager) claimOneOff(ctx context.Context, req OneOff, cancel context.CancelCauseFunc) (*oneOff, *runner, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for begun := time.Now(); m.oneOffs[req.ID] == nil && m.index < req.ID || !m.held.adopted; {
		m.mu.Unlock()
		waited := pause.For(ctx, oneOffPoll/10)
		if m.mu.Lock(); !waited || time.Since(begun) > oneOffClaim {
			return nil, nil, fmt.Errorf("host %s has not heard of the command from the leader; try again", m.cfg.Host)
		}
	}
	o := m.oneOffs[req.ID]
	if o == nil || o.claimed || o.assignment.Placement.App != req.App {
		return nil, nil, errors.New("the mesh has ended the command before its start; try again")
	}
	for nth := 1; nth <= workload.MaxOneOffs; nth++ {
		if id := workload.CopyID(o.assignment.Placement.Key()).OneOff(nth); m.runners[id] == nil && !m.oneOffIDs[id] {
			o.claimed, o.cancel, m.oneOffIDs[id] = true, cancel, true
			m.wg.Add(1) // endOneOffs, which is in the group, has not ended: it would have claimed o
			return o, m.newRunner(id, nil, nil), nil
		}
	}
	return nil, nil, fmt.Errorf("the copy has %d one-off commands; wait until one has ended", workload.MaxOneOffs)
}

func (m *Manager) releaseOneOff(o *oneOff, id workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.cancel, o.due = nil, time.Time{}
	delete(m.oneOffIDs, id)
	m.announce()
	notify.Send(m.oneOffsChanged)
}

// OneOffNetworks returns the networks of the one-offs, each with the app that owns it. Changed
// covers them.
func (m *Manager) OneOffNetworks() map[workload.Net]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	apps := map[workload.Net]string{}
	for id := range m.oneOffIDs {
		if c := m.claims[id]; c.Addr.IsValid() {
			apps[c.Net] = c.owner.ID.App
		}
	}
	return apps
}

// change returns the app as a job that runs the command.
func (req OneOff) change(app intent.App, c workload.Command) (intent.App, error) {
	app.Once, app.Singleton, app.Schedule, app.Checks = true, false, "", nil
	app.Restart.Never, app.Restart.On = false, ""
	run, words := &app.Run, make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = intent.Literal(word)
	}
	switch {
	case run.Image == "" && (req.User != "" || req.Entrypoint != nil):
		return app, errors.New("--user and --entrypoint are for an app with an image")
	case req.Entrypoint != nil && *req.Entrypoint != "":
		run.Command, run.Args = []string{intent.Literal(*req.Entrypoint)}, words
	case req.Entrypoint != nil && len(words) == 0:
		return app, errors.New("without an entrypoint, name a command")
	case len(words) == 0:
	case run.Image == "" || req.Entrypoint != nil:
		run.Command, run.Args = words, nil
	case app.Service != "": // Command is the entrypoint of a Compose file
		run.Args = words
	default:
		run.Command, run.Args = nil, words
	}
	if req.User != "" {
		run.User = req.User
	}
	env := map[string]string{}
	if run.RuntimeDir != "" { // it belongs to the copy, and a driver would remove it
		env["RUNTIME_DIRECTORY"], run.RuntimeDir = "/run/"+run.RuntimeDir, ""
	}
	if maps.Copy(env, run.Env); c.Term != "" {
		env["TERM"] = intent.Literal(c.Term)
	}
	app.Secrets = maps.Clone(app.Secrets)
	for name, value := range req.Env {
		if err := checkVariable(name, value); err != nil {
			return app, err
		}
		env[name] = intent.Literal(value)
		for key, s := range app.Secrets {
			if s.Env == name {
				s.Env = ""
				app.Secrets[key] = s
			}
		}
	}
	run.Env = env
	return app, nil
}

// startOneOff starts the order once the host has its package, its secrets and its network.
func (r *runner) startOneOff(ctx context.Context, waits func(why string)) error {
	for noted, last := time.Now(), ""; ; r.order = r.order.filled(&r.m.cfg) {
		failed, ok := r.start(ctx, workload.Start{N: 1}).(workload.StartFailed)
		switch {
		case !ok:
			return nil
		case failed.Kind != workload.FailedWaiting || r.order.lost:
			return errors.New(r.m.cfg.Secrets.Redact(r.id.App, failed.Why))
		case time.Since(noted) > oneOffNote && failed.Why != last:
			noted, last = time.Now(), failed.Why
			waits(failed.Why)
		}
		if !pause.For(ctx, oneOffPoll) {
			return context.Cause(ctx)
		}
	}
}

// clearOneOff kills the remaining processes of a one-off, and removes its resources from the host.
func (r *runner) clearOneOff(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), oneOffEnd)
	defer cancel()
	r.checks.endLife()
	var err error
	if r.handle != nil {
		err = r.handle.Stop(ctx, syscall.SIGKILL, 0)
		r.flushData()
	}
	if err = errors.Join(err, r.m.cfg.Driver.Purge(ctx, r.id)); err != nil {
		r.m.log.Warn("clean up after a one-off command", "copy", r.id.Owner().String(), "error", err)
	}
	r.secrets.remove(ctx)
	r.removeFiles()
	r.net.release()
}
