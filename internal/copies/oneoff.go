package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// OneOff is a user's request to run a one-off command that the leader has assigned to this host; see state.OneOff.
type OneOff struct {
	ID         uint64
	App        string
	Env        map[string]string
	User       string
	Entrypoint *string
	Begins     func(owner workload.CopyID) // called once, just before the command starts
	Waits      func(why string)            // called at intervals while the start has to wait
}

// Timeouts and intervals of one-off commands.
const (
	// A one-off command needs both the leader's assignment and the user's connection, which arrive separately.
	// oneOffClaimTimeout is the longest allowed gap between the two.
	oneOffClaimTimeout   = 30 * time.Second
	oneOffPoll           = 100 * time.Millisecond
	oneOffNoticeEvery    = 3 * time.Second // minimum time between two calls of OneOff.Waits
	oneOffCleanupTimeout = 30 * time.Second
)

var errOneOffEnded = errors.New("the mesh has ended the command, because its app was deleted, its data is being moved, or its host is being drained")

// assignedOneOff is a one-off command that the assignments allow on this host. Manager.mu guards it.
type assignedOneOff struct {
	assignment state.Assignment
	noRoot     bool
	due        time.Time               // when to ask the leader to end the one-off, if its command is not running
	claimed    bool                    // a request has used this assignment, which allows only one command
	cancel     context.CancelCauseFunc // set while the command runs
}

// oneOffWriters records which directories of copies the one-off commands can write to. Manager.mu guards it.
type oneOffWriters struct {
	dirs   map[workload.CopyID][]workload.CopyID // the owners of those directories, by the id of a running one-off
	starts map[workload.CopyID]uint64            // how many one-offs have begun on a directory, by its owner
}

func (w oneOffWriters) add(oneOff workload.CopyID, owners []workload.CopyID) {
	w.dirs[oneOff] = owners
	for _, owner := range owners {
		w.starts[owner]++
	}
}

// oneOffStarts returns a number that rises with each one-off command that can write to the directory of one of the copies.
func (m *Manager) oneOffStarts(ids ...workload.CopyID) (n uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		n += m.oneOffWriters.starts[id]
	}
	return n
}

// setOneOffs updates the list of ad-hoc user commands that the leader allows on this host. It cancels running commands that
// are no longer listed. The caller holds mu.
func (m *Manager) setOneOffs(s state.HostAssignments) {
	for id, o := range m.oneOffs {
		if !slices.ContainsFunc(s.OneOffs, func(assigned state.OneOffOrder) bool { return assigned.ID == id }) {
			if delete(m.oneOffs, id); o.cancel != nil {
				o.cancel(errOneOffEnded)
			}
		}
	}
	for _, assigned := range s.OneOffs {
		if m.oneOffs[assigned.ID] == nil {
			m.oneOffs[assigned.ID] = &assignedOneOff{assignment: assigned.Assignment, noRoot: s.ImageRootOff, due: time.Now().Add(oneOffClaimTimeout)}
			wakeup.Send(m.oneOffsChanged)
		}
	}
}

// endFinishedOneOffsLoop asks the leader to end each one-off that has finished or was never used, until ctx ends. It then cancels the
// commands that are running.
func (m *Manager) endFinishedOneOffsLoop(ctx context.Context) {
	for retry := (<-chan time.Time)(nil); ; {
		select {
		case <-m.oneOffsChanged:
		case <-retry:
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
		retry = nil
		m.mu.Lock()
		for id, o := range m.oneOffs {
			if o.cancel != nil {
				continue
			}
			if retry = time.After(oneOffNoticeEvery); !time.Now().Before(o.due) {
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

// RunOneOff runs a user's ad-hoc command in a temporary copy of an app, like "docker compose run". That copy is never
// restarted and gets no service traffic, because it is not reported to the leader. The command is killed when ctx ends.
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
	if a.Spec, err = req.asJob(a.Spec, c); err != nil {
		return workload.Exit{}, err
	}
	a.Placement.N = r.id.N
	r.assignment = newCopyAssignment(&m.cfg, a)
	if r.assignment.spec.Streams = &c; r.assignment.spec.Container != nil {
		r.assignment.spec.Container.NoRoot = o.noRoot
	}
	makePipesOpenable(c)
	m.mu.Lock()
	m.oneOffWriters.add(r.id, append(r.assignment.ownersOfWritableVolumes(), r.id.ParentCopy()))
	m.mu.Unlock()

	req.Begins(r.id.ParentCopy())
	r.checks.instanceCtx, r.checks.endInstance = context.WithCancel(ctx)
	defer r.cleanUpOneOff(ctx)
	if err := r.startOneOff(ctx, req.Waits); err != nil {
		return workload.Exit{}, err
	}
	m.mu.Lock()
	m.notifyChanged() // the result of OneOffNetworks has changed
	m.mu.Unlock()

	select {
	case exit := <-r.exits:
		return exit, nil
	case <-ctx.Done():
		return workload.Exit{}, context.Cause(ctx)
	}
}

// claimOneOff waits until the leader's permission for an ad-hoc command has arrived, and marks it as used. It returns a
// runner for the command, with a copy number that is not in use.
func (m *Manager) claimOneOff(ctx context.Context, req OneOff, cancel context.CancelCauseFunc) (*assignedOneOff, *runner, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for begun := time.Now(); m.oneOffs[req.ID] == nil && m.index < req.ID || !m.leases.adopted; {
		m.mu.Unlock()
		waited := sleep.For(ctx, oneOffPoll/10)
		if m.mu.Lock(); !waited || time.Since(begun) > oneOffClaimTimeout {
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
			// This cannot race with wg.Wait. endFinishedOneOffsLoop runs in the same group and marks all assignments as
			// claimed before it exits. This one was unclaimed, so the counter is still above zero.
			m.wg.Add(1)
			return o, m.newRunner(id, nil, nil), nil
		}
	}
	return nil, nil, fmt.Errorf("the copy has %d one-off commands; wait until one has ended", workload.MaxOneOffs)
}

func (m *Manager) releaseOneOff(o *assignedOneOff, id workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.cancel, o.due = nil, time.Time{}
	delete(m.oneOffIDs, id)
	delete(m.oneOffWriters.dirs, id)
	m.notifyChanged()
	wakeup.Send(m.oneOffsChanged)
}

// OneOffNetworks maps the network of each running one-off command to the app that owns that network. Use Manager.Changed to
// wait for changes.
func (m *Manager) OneOffNetworks() map[workload.Net]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	apps := map[workload.Net]string{}
	for id := range m.oneOffIDs {
		if c := m.networksInUse[id]; c.Addr.IsValid() {
			apps[c.Net] = c.owner.ID.App
		}
	}
	return apps
}

// asJob returns the app's declaration, changed into a job that runs the one-off command.
func (o OneOff) asJob(app intent.App, c workload.Command) (intent.App, error) {
	app.Once, app.Singleton, app.Schedule, app.Checks = true, false, "", nil
	app.Restart.Never, app.Restart.On = false, ""
	run, words := &app.Run, make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = intent.Literal(word)
	}

	switch {
	case run.Image == "" && (o.User != "" || o.Entrypoint != nil):
		return app, errors.New("--user and --entrypoint are for an app with an image")
	case o.Entrypoint != nil && *o.Entrypoint != "":
		run.Command, run.Args = []string{intent.Literal(*o.Entrypoint)}, words
	case o.Entrypoint != nil && len(words) == 0:
		return app, errors.New("without an entrypoint, name a command")
	case len(words) == 0:
	case run.Image == "" || o.Entrypoint != nil:
		run.Command, run.Args = words, nil
	case app.Service != "": // for a Compose service, Command holds the entrypoint, so keep it
		run.Args = words
	default:
		run.Command, run.Args = nil, words
	}

	if len(words) > 0 { // it belongs to the app's own command
		run.Before = nil
	}
	if o.User != "" {
		run.User = o.User
	}

	env := map[string]string{}
	if run.RuntimeDir != "" { // the directory belongs to the real copy, and a driver would remove it
		env["RUNTIME_DIRECTORY"], run.RuntimeDir = "/run/"+run.RuntimeDir, ""
	}
	if maps.Copy(env, run.Env); c.Term != "" {
		env["TERM"] = intent.Literal(c.Term)
	}

	app.Secrets = maps.Clone(app.Secrets)
	for name, value := range o.Env {
		if err := checkEnvVariable(name, value); err != nil {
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

// startOneOff starts a one-off command as soon as its package, secrets and network are available. Until then, it reports the
// reason for the delay to onWait.
func (r *runner) startOneOff(ctx context.Context, onWait func(why string)) error {
	for noted, last := time.Now(), ""; ; r.assignment = r.assignment.withPlaceholdersFilled(&r.m.cfg) {
		failed, ok := r.start(ctx, workload.Start{N: 1}).(workload.StartFailed)
		switch {
		case !ok:
			return nil
		case failed.Kind != workload.FailedWaiting || r.assignment.secretLost:
			return errors.New(r.m.cfg.Secrets.Redact(r.id.App, failed.Why))
		case time.Since(noted) > oneOffNoticeEvery && failed.Why != last:
			noted, last = time.Now(), failed.Why
			onWait(failed.Why)
		}
		if !sleep.For(ctx, oneOffPoll) {
			return context.Cause(ctx)
		}
	}
}

// cleanUpOneOff runs after a user's ad-hoc command has ended. It kills any remaining processes, and removes the temporary
// copy's files, secrets and network.
func (r *runner) cleanUpOneOff(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), oneOffCleanupTimeout)
	defer cancel()
	r.checks.endInstance()
	var err error
	if r.handle != nil {
		err = r.handle.Stop(ctx, syscall.SIGKILL, 0)
		r.flushData()
	}
	if err = errors.Join(err, r.m.cfg.Driver.Purge(ctx, r.id)); err != nil {
		r.m.log.Warn("clean up after a one-off command", "copy", r.id.ParentCopy().String(), "error", err)
	}
	r.scratch.deleteDropped()
	r.releaseUser(ctx)
	r.removeFiles()
	r.net.release()
}
