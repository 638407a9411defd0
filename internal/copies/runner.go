package copies

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// saveDelay is how long to wait before saving and reporting that a copy has exited, unless it was restarted at once. A
// self-healing rule may still restart it, and the disk write should not delay that.
const saveDelay = 10 * time.Millisecond

// runner runs one copy, on one goroutine: it feeds a workload.Supervisor and executes its actions. An exit is handled and
// the copy restarted without a switch to another goroutine.
type runner struct {
	m  *Manager
	id workload.CopyID

	// Shared with the Manager, under m.mu.
	inbox     mailbox
	lease     copyLease
	published publishedRunnerState

	stallDetector runnerStallDetector // detects that the published state is outdated; has a lock of its own

	// The rest belongs to the runner's goroutine.
	sup        *workload.Supervisor
	checks     healthChecker
	outbox     eventOutbox
	history    instanceHistory
	store      restartStateStore
	takenPorts takenPorts
	releaser   resourceReleaser
	secrets    secretFiles
	files      writtenFiles
	access     packageAccess
	switched   switchedUsers
	scratch    scratchFiles
	net        copyNet
	dumpLoad   dumpLoader
	dataWatch  dataWatch

	assignment        copyAssignment
	pending           *pendingAssignment // a new assignment that is waiting for a package, a secret or the like; or nil
	proof             *proofConfig       // set only for a temporary copy that tests a backup
	waited            time.Duration      // how long the current assignment had to wait before it could be applied
	dependencies      dependencyWait
	servicesChanged   <-chan struct{} // closed when an awaited address or app may be available; nil if nothing is awaited
	secretsChanged    <-chan struct{} // closed when an awaited secret may have arrived; nil if nothing is awaited
	dataInPlace       uint64          // ID of the data that the copy's directory is known to hold
	hasData           bool            // whether the copy has volumes; for use before the runner receives its assignment
	flushedGeneration uint64          // last generation for which the volumes were synced to disk before starting
	seededGeneration  uint64          // the generation whose volumes have been filled from their sources
	prepared          bool            // the assignment's spec already has the package directory

	sharedVolumeOwners []workload.CopyID // other copies that own a shared volume to which this copy writes

	handle        workload.Handle // nil: the copy does not run
	exits         <-chan workload.Exit
	heldPorts     map[string]int // ports of the running instance
	restartFreeze restartFreezeState
	stopDuration  time.Duration // how long the last stop of the copy took

	duplicates     []workload.Handle    // duplicate instances, found at adoption
	missedExit     *workload.StoredExit // an exit that happened while no agent ran; nil: none
	exitRecordKept bool                 // the driver may still keep a record of the last exit
}

// newRunner creates the runner of a copy. main and duplicates are the copy's adopted instances, if any. It is called with mu
// held.
func (m *Manager) newRunner(id workload.CopyID, main workload.Handle, duplicates []workload.Handle) *runner {
	leased, _ := main.(workload.Leased)
	r := &runner{
		m: m, id: id, duplicates: duplicates, handle: main, hasData: m.assignments[id].data.ID != 0, sharedVolumeOwners: m.assignments[id].ownersOfWritableVolumes(),
		sup:   workload.NewSupervisor(m.cfg.Jitter),
		inbox: mailbox{mu: &m.mu, wakeup: make(chan struct{}, 1)},
		lease: copyLease{id: id, clock: m.cfg.BootClock, log: m.log, mu: &m.mu, held: &m.leases, leased: leased},
		checks: healthChecker{
			cfg: &m.cfg, id: id, pauses: &m.pauses, results: make(chan probeResult), portsResults: make(chan portsResult),
			smokeResults: make(chan smokeRun), loadWatchAsked: make(chan struct{}, 1),
		},
		outbox:     eventOutbox{id: id, emit: m.cfg.Emit, last: map[workload.CopyEventKind]string{}},
		history:    instanceHistory{id: id, read: m.cfg.LastOutput},
		store:      newRestartStateStore(&m.cfg, id),
		dataWatch:  newDataWatch(&m.cfg, id),
		takenPorts: takenPorts{},
		releaser:   resourceReleaser{cfg: &m.cfg},
		secrets:    secretFiles{cfg: &m.cfg, id: id, exist: main != nil && m.secrets[id]},
		scratch:    scratchFiles{cfg: &m.cfg, id: id, nextIsOneRun: id.IsOneOff() || m.assignments[id].startsFreshEachRun()},
		net:        copyNet{m: m, id: id},
	}
	r.checks.net = &r.net

	// Record the lease of the adopted singleton right away. Otherwise the Manager could take the lease for unused, and
	// release it while the copy runs.
	if leased != nil {
		r.lease.token = leased.Lease().Token
	}
	if main != nil {
		inst := main.Instance()
		r.checks.binds, r.access = inst.Spec.Binds, packageAccessOf(inst.Spec)
		r.secrets.holdsUser = r.secrets.exist && r.access.dir != ""
		r.net.setClaim(networkOwnershipOf(inst.Spec, m.nets[main]), inst.Spec.Version)
		r.published = publishedRunnerState{
			version: inst.Spec.Version, net: r.net.netClaim, st: workload.Status{
				Generation: inst.Spec.Generation, State: workload.StateRunning, Instance: &inst,
			}, unchecked: true,
		}
	}
	return r
}

// run supervises the copy until it is neither wanted nor running. If ctx ends first, the copy is left as it is.
func (r *runner) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	r.checks.instanceCtx, r.checks.endInstance = context.WithCancel(ctx)
	defer r.checks.wg.Wait()
	defer r.dumpLoad.stop()
	defer r.inbox.failPendingActions()
	defer cancel()

	if !r.stopDuplicates(ctx) {
		return
	}

	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var wake time.Time
	r.dataWatch.load(r.handle)
	r.restoreState(ctx)
	r.replayMissedExit(ctx)
	r.missedExit = nil
	if r.handle != nil {
		r.checkForBackupToLoad()
		r.exits = r.handle.Exited()
		r.heldPorts = portsFromEnv(r.handle.Instance().Spec)
		wake = r.step(ctx, workload.Adopted{Instance: r.handle.Instance()})
	}

	for ctx.Err() == nil {
		setTimer(timer, wake)
		r.stallDetector.markRunnerIdle()
		select {
		case exit, ok := <-r.exits:
			if !ok {
				// The channel normally closes after delivering an exit. If it closes without an exit, the driver was closed,
				// and the copy runs unwatched until the next agent adopts it.
				r.exits = nil
				if r.handle != nil {
					r.m.log.Warn("the driver no longer watches this copy", "copy", r.id.String())
				}
				continue
			}
			wake = r.handleExit(ctx, exit)
		case <-r.inbox.wakeup:
			wake = r.handleInbox(ctx)
		case <-r.pending.packageStateChanged():
			wake = r.applyOrDeferAssignment(ctx, r.pending.assignment)
		case <-r.servicesChanged:
			wake = r.applyOrDeferAssignment(ctx, r.pending.latestAssignment(r.assignment))
		case <-r.secretsChanged:
			wake = r.applyOrDeferAssignment(ctx, r.pending.latestAssignment(r.assignment))
		case <-r.net.changed:
			wake = r.restartIfNetworkStale(ctx, wake)
		case <-r.dependencies.expired:
			wake = r.applyOrDeferAssignment(ctx, r.pending.assignment)
		case p := <-r.checks.results:
			// A database that is loading a dump may be too busy to answer, so treat its health checks as passed. Checks
			// that only decide where traffic goes keep their real result.
			if r.dumpLoad.updates != nil && !r.assignment.checkControlsRouting(p.result.Check) {
				p.result.Outcome = workload.Passed
			}
			if p.instanceCtx == r.checks.instanceCtx {
				wake = r.step(ctx, p.result)
			}
		case p := <-r.checks.portsResults:
			if p.instanceCtx == r.checks.instanceCtx {
				wake = r.step(ctx, p.result)
			}
		case <-r.checks.loadWatchAsked:
			if r.handle != nil {
				r.checks.watchLoad(r.sup.SlowAfter)
			}
		case n := <-r.dumpLoad.updates:
			wake = r.handleDumpLoadProgress(ctx, n)
		case r.checks.smoke = <-r.checks.smokeResults:
			r.dataWatch.compare()
			r.publish()
		case <-r.dataWatch.due:
			r.dataWatch.compare()
			r.publish()
		case <-timer.C:
			wake = r.step(ctx, workload.Tick{})
		case <-ctx.Done():
		}

		if !r.sup.Done() {
			continue
		}
		r.net.release()
		r.releaseUser(ctx)
		r.removeFiles()
		r.dataWatch.trust("")
		r.releaser.releaseUnassigned(ctx, r.id)
		r.scratch.dropAtEnd()
		r.scratch.deleteDropped()
		if r.m.retireRunner(r) {
			r.releaseExitRecord()
			return
		}
	}
	r.saveState()
}

// handleExit is called when the copy's process exits without the runner having stopped it.
func (r *runner) handleExit(ctx context.Context, exit workload.Exit) time.Time {
	if exit.Successor == nil {
		r.stallDetector.markProcessExited()
		exit.Fenced = exit.Fenced || r.lease.wasFenced()
		// also check the process's own spec: the assignment may not have arrived yet
		job := r.assignment.spec.Once || r.handle != nil && r.handle.Instance().Spec.Once
		r.handle, r.heldPorts, r.exitRecordKept = nil, nil, true
		r.lease.trackInstance(nil)
		if job || r.assignment.spec.MayEnd && exit.Succeeded() {
			r.flushData()
		}
	} else {
		r.checks.resetForNewInstance(ctx)
	}
	r.dataWatch.compare()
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
func (r *runner) step(ctx context.Context, inputs ...workload.Input) time.Time {
	r.stallDetector.markRunnerBusy()
	var out workload.Output
	for queue := inputs; len(queue) > 0 && ctx.Err() == nil; queue = queue[1:] {
		freeze := r.m.cfg.Frozen(r.id.App)
		r.sup.SetFreeze(freeze)
		r.sup.SetMinRestartDelay(r.m.minRestartDelay(r.id.App))
		r.setSingletonRestartsFrozen(ctx, r.m.onlyAgentRestarts(r.id.App))
		out = r.sup.Step(time.Now(), queue[0])
		for _, a := range out.Actions {
			if next := r.executeAction(ctx, a); next != nil {
				queue = append(queue, next)
			}
		}
		r.outbox.flush()
	}

	// After an exit without an immediate restart, saving and publishing wait for saveDelay.
	if _, ended := inputs[len(inputs)-1].(workload.Exited); ended && r.handle == nil && r.sup.StateToSave().Completed == r.store.last.Completed {
		if soon := time.Now().Add(saveDelay); out.Wake.IsZero() || soon.Before(out.Wake) {
			return soon
		}
		return out.Wake
	}

	r.admitSwitchedUsers(r.sup.Status())
	r.saveState()
	if state := r.sup.Status().State; r.handle == nil && (state == workload.StateStopped || state == workload.StateFailed) {
		r.releaseUser(ctx)
		r.net.release()
	}
	r.publish()
	r.scratch.recordOwner(r.sup.Status().Instance)
	if r.releaser.releaseIfFinished(ctx, &r.assignment.spec, r.sup.Status()) && r.assignment.startsFreshEachRun() {
		r.scratch.dropAtEnd()
	}
	r.scratch.deleteDropped()
	return out.Wake
}

// restoreState hands the supervisor the state that the previous agent saved.
func (r *runner) restoreState(ctx context.Context) {
	mem, err := r.store.loadState(time.Now())
	if err != nil {
		r.m.log.Warn("load supervision state: the back-off may be reset", "copy", r.id.String(), "error", err)
	}
	r.store.last = mem
	if r.handle != nil { // bypass r.step, which would report the adopted copy as having no process
		r.sup.Step(time.Now(), workload.SavedStateLoaded{Memory: mem})
		return
	}
	if mem.Up || r.missedExit != nil { // the copy exited while no agent was running
		r.flushData()
	}
	r.step(ctx, workload.SavedStateLoaded{Memory: mem})
}

// saveState writes the supervisor's state to disk, for use after a restart of the agent. Call it after starting the copy, so
// that the write does not delay the start. Call it before updating the copy's report, so that a job is saved as complete
// before the leader hears of it.
func (r *runner) saveState() {
	mem := r.sup.StateToSave()
	if mem.Generation == 0 {
		return // the runner has no assignment yet, so there is nothing to save
	}
	err := r.store.saveIfChanged(time.Now(), mem)
	// A reload or an apply can make a running instance the only run of its generation.
	if mem.Up && r.assignment.app.RunsOnce() && r.store.done.Begun != mem.Generation {
		err = errors.Join(err, r.store.recordGenerationStart(mem.Generation))
	}
	if err != nil {
		r.m.log.Warn("save supervision state", "copy", r.id.String(), "error", err)
		return
	}
	r.releaseExitRecord()
}

func (r *runner) executeAction(ctx context.Context, a workload.Action) workload.Input {
	switch a := a.(type) {
	case workload.Emit:
		if a.Note.Kind == workload.NoteReady && r.dumpLoad.pending {
			return r.beginDumpLoad(ctx)
		}
		r.emitSupervisorEvent(a.Note)
	case workload.Start:
		return r.start(ctx, a)
	case workload.Stop:
		return r.stop(ctx, a)
	case workload.Reload:
		return reloadCopy(ctx, r, a)
	case workload.Probe:
		r.checks.beginProbe(r.assignment, a.Check)
	case workload.ProbePorts:
		r.checks.beginPortsProbe(r.assignment)
	case workload.ReadActivity:
		return r.readActivity()
	}
	return nil
}
