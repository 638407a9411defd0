package copies

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// saveDelay postpones saving and reporting an exit that no immediate restart follows. A
// reflex may restart the copy within that time.
const saveDelay = 10 * time.Millisecond

// runner runs one copy, on one goroutine: it feeds a workload.Supervisor and executes its
// actions. No other goroutine stands between an exit and the restart.
type runner struct {
	m  *Manager
	id workload.CopyID

	// Shared with the Manager, under m.mu.
	inbox mailbox
	lease copyLease
	view  view

	viewAge viewAge // has a lock of its own

	// The rest belongs to the runner's goroutine.
	sup     *workload.Supervisor
	checks  checker
	outbox  outbox
	history history
	memory  memory
	taken   takenPorts
	release releaser
	secrets secretFiles
	files   writtenFiles
	net     copyNet
	load    loader

	order    order
	awaited  *awaited // the next order, which cannot start yet; nil: none
	after    startOrder
	named    <-chan struct{} // closed when the latest order may get its dependencies; nil: it has them
	fetched  <-chan struct{} // likewise for its secrets
	settled  uint64          // ID of the data that the copy's directory is known to hold
	hasData  bool            // the copy had volumes when the runner was made; its first order may come later
	flushed  uint64          // the generation whose start has flushed the volumes
	seeded   uint64          // the generation whose volumes have got their sources
	prepared bool            // order.spec has its package

	lenders []workload.CopyID // of the latest start, or of the order when the runner was made

	handle workload.Handle // nil: the copy does not run
	exits  <-chan workload.Exit
	held   map[string]int // ports of the running instance
	keeper keeperFreeze
	took   time.Duration // of the last stop

	duplicates []workload.Handle // duplicate instances, found at adoption
	end        *workload.End     // an exit that happened while no agent ran; nil: none
	endKept    bool              // the driver may still keep a record of the last exit
}

// newRunner is called with mu held. main and duplicates are the copy's adopted instances.
func (m *Manager) newRunner(id workload.CopyID, main workload.Handle, duplicates []workload.Handle) *runner {
	leased, _ := main.(workload.Leased)
	r := &runner{
		m: m, id: id, duplicates: duplicates, handle: main, hasData: m.orders[id].data.ID != 0, lenders: m.orders[id].lenders(),
		sup:     workload.NewSupervisor(m.cfg.Jitter),
		inbox:   mailbox{mu: &m.mu, bell: make(chan struct{}, 1)},
		lease:   copyLease{id: id, clock: m.cfg.BootClock, log: m.log, mu: &m.mu, held: &m.held, leased: leased},
		checks:  checker{cfg: &m.cfg, id: id, pauses: &m.pauses, results: make(chan probed), smoked: make(chan smoke)},
		outbox:  outbox{id: id, emit: m.cfg.Emit, last: map[workload.NoteKind]string{}},
		history: history{id: id, read: m.cfg.LastOutput},
		memory:  newMemory(&m.cfg, id),
		taken:   takenPorts{},
		release: releaser{cfg: &m.cfg},
		secrets: secretFiles{cfg: &m.cfg, id: id, exist: main != nil && m.secrets[id]},
		net:     copyNet{m: m, id: id},
	}
	r.checks.net = &r.net
	if leased != nil { // before Leases or Ended can see this runner
		r.lease.token = leased.Lease().Token
	}
	if main != nil {
		inst := main.Instance()
		r.release.image, r.checks.binds = inst.Spec.Container != nil, inst.Spec.Binds
		r.net.hold(claimOf(inst.Spec, m.nets[main]), inst.Spec.Version)
		r.view = view{version: inst.Spec.Version, net: r.net.netClaim, st: workload.Status{Generation: inst.Spec.Generation, State: workload.StateRunning, Instance: &inst}, unchecked: true}
	}
	return r
}

// run keeps the copy until it is neither wanted nor running, or ctx ends; then
// the copy is left as it is.
func (r *runner) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	r.checks.life, r.checks.endLife = context.WithCancel(ctx)
	defer r.checks.wg.Wait()
	defer r.load.stop()
	defer r.inbox.refuseActions()
	defer cancel()
	if !r.stopDuplicates(ctx) {
		return
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var wake time.Time
	r.recall(ctx)
	r.replayEnd(ctx)
	r.end = nil
	if r.handle != nil {
		r.findDump()
		r.exits = r.handle.Exited()
		r.held = portsOf(r.handle.Instance().Spec)
		wake = r.step(ctx, workload.Adopted{Instance: r.handle.Instance()})
	}
	for ctx.Err() == nil {
		setTimer(timer, wake)
		r.viewAge.endWork()
		select {
		case exit, ok := <-r.exits:
			if !ok {
				// The channel normally closes after an exit. Without one the driver was closed,
				// and the copy runs unwatched until the next agent adopts it.
				r.exits = nil
				if r.handle != nil {
					r.m.log.Warn("the driver no longer watches this copy", "copy", r.id.String())
				}
				continue
			}
			wake = r.exited(ctx, exit)
		case <-r.inbox.bell:
			wake = r.handleInbox(ctx)
		case <-r.awaited.changed():
			wake = r.consider(ctx, r.awaited.order)
		case <-r.named:
			wake = r.consider(ctx, r.awaited.orderOr(r.order))
		case <-r.fetched:
			wake = r.consider(ctx, r.awaited.orderOr(r.order))
		case <-r.net.changed:
			wake = r.followPlace(ctx, wake)
		case <-r.after.expired:
			wake = r.consider(ctx, r.awaited.order)
		case p := <-r.checks.results:
			if r.load.news != nil && !r.order.selects(p.result.Check) { // a load may keep the program from answering
				p.result.Outcome = workload.Passed
			}
			if p.life == r.checks.life {
				wake = r.step(ctx, p.result)
			}
		case n := <-r.load.news:
			wake = r.followLoad(ctx, n)
		case r.checks.smoke = <-r.checks.smoked:
			r.publish()
		case <-timer.C:
			wake = r.step(ctx, workload.Tick{})
		case <-ctx.Done():
		}
		if !r.sup.Done() {
			continue
		}
		r.net.release()
		r.removeFiles()
		if r.release.leave(ctx, r.id); r.m.retire(r) {
			r.releaseEnd()
			return
		}
	}
	r.remember()
}

// exited handles an exit that no stop requested.
func (r *runner) exited(ctx context.Context, exit workload.Exit) time.Time {
	if exit.Successor == nil {
		r.viewAge.noteExit()
		exit.Fenced = exit.Fenced || r.lease.wasFenced()
		job := r.order.spec.Once || r.handle != nil && r.handle.Instance().Spec.Once // an adopted job may have no order yet
		r.handle, r.held, r.endKept = nil, nil, true
		r.lease.track(nil)
		if job || r.order.spec.MayEnd && exit.Succeeded() {
			r.flushData()
		}
	} else {
		r.checks.beginLife(ctx)
	}
	return r.step(ctx, workload.Exited{Exit: exit})
}

func setTimer(t *time.Timer, at time.Time) {
	if at.IsZero() {
		t.Stop()
		return
	}
	t.Reset(time.Until(at))
}

// step feeds the supervisor and executes its actions until none is left. It returns the
// time of the next step.
func (r *runner) step(ctx context.Context, in ...workload.Input) time.Time {
	r.viewAge.beginWork()
	var out workload.Output
	for queue := in; len(queue) > 0 && ctx.Err() == nil; queue = queue[1:] {
		freeze := r.m.cfg.Frozen(r.id.App)
		r.sup.SetFreeze(freeze)
		r.freezeKeeper(ctx, freeze.Hard)
		out = r.sup.Step(time.Now(), queue[0])
		for _, a := range out.Actions {
			if next := r.do(ctx, a); next != nil {
				queue = append(queue, next)
			}
		}
		r.outbox.flush()
	}
	if _, ended := in[len(in)-1].(workload.Exited); ended && r.handle == nil && r.sup.Memory().Completed == r.memory.last.Completed {
		if soon := time.Now().Add(saveDelay); out.Wake.IsZero() || soon.Before(out.Wake) {
			return soon
		}
		return out.Wake
	}
	r.remember()
	state := r.sup.Status().State
	if r.handle == nil {
		r.secrets.update(ctx, state)
		if state == workload.StateStopped || state == workload.StateFailed {
			r.net.release()
		}
	}
	r.publish()
	r.release.update(ctx, &r.order.spec, r.sup.Status())
	return out.Wake
}

// recall hands the supervisor the state that the previous agent saved.
func (r *runner) recall(ctx context.Context) {
	mem, err := r.memory.load(time.Now())
	if err != nil {
		r.m.log.Warn("load supervision state: the back-off may be reset", "copy", r.id.String(), "error", err)
	}
	r.memory.last = mem
	if r.handle != nil { // step would report the adopted copy without its process
		r.sup.Step(time.Now(), workload.Recalled{Memory: mem})
		return
	}
	if mem.Up || r.end != nil { // it ended while no agent ran
		r.flushData()
	}
	r.step(ctx, workload.Recalled{Memory: mem})
}

// remember saves the supervisor's state for the next agent. It runs after the step's
// actions, so that no write delays a start, and before publish, so that a completion is
// saved before it is reported. See also saveDelay.
func (r *runner) remember() {
	mem := r.sup.Memory()
	if mem.Generation == 0 {
		return // no order has arrived yet
	}
	if err := r.memory.save(time.Now(), mem); err != nil {
		r.m.log.Warn("save supervision state", "copy", r.id.String(), "error", err)
		return
	}
	r.releaseEnd()
}

func (r *runner) do(ctx context.Context, a workload.Action) workload.Input {
	switch a := a.(type) {
	case workload.Emit:
		if a.Note.Kind == workload.NoteReady && r.load.pending {
			return r.beginLoad(ctx)
		}
		r.emit(a.Note)
	case workload.Start:
		return r.start(ctx, a)
	case workload.Stop:
		return r.stop(ctx, a)
	case workload.Reload:
		return reload(ctx, r, a)
	case workload.Probe:
		r.checks.beginProbe(r.order, a.Check)
	}
	return nil
}
