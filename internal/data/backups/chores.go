package backups

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

const (
	// If the repository is locked, a scheduled maintenance task retries every lockRetry and fails after lockTimeout. The
	// timeout is long because a running backup holds a lock, and a dead host's lock takes 30 minutes to expire.
	lockRetry   = time.Minute
	lockTimeout = time.Hour
	// clockCheck bounds a wait for a scheduled time, because the wall clock may be changed meanwhile.
	clockCheck = 10 * time.Minute
)

// RunWhileLeader runs the maintenance tasks of all backup targets while this host is the leader. The caller cancels ctx when
// leadership ends.
func (mgr *Manager) RunWhileLeader(ctx context.Context, node *consensus.Node) {
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		state := node.State()
		mgr.syncWorkers(ctx, node, state, &running)
		select {
		case <-ctx.Done():
		case <-node.Changed(state.Revision()):
		}
	}

	mgr.syncWorkers(ctx, node, state.New(), &running)
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	clear(mgr.requests)
	clear(mgr.meshRequests)
}

// syncWorkers starts a worker for each target, and stops the workers of repositories that are no longer declared.
func (mgr *Manager) syncWorkers(ctx context.Context, node *consensus.Node, state *state.State, running *sync.WaitGroup) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for name, w := range mgr.workers {
		if t, _ := state.BackupTarget(name); t.Spec.Repository != w.repository {
			w.cancel()
			delete(mgr.workers, name)
		}
	}
	for _, t := range state.BackupTargets() {
		if mgr.workers[t.Spec.Name] == nil {
			ctx, cancel := context.WithCancel(ctx)
			w := &targetWorker{
				manager: mgr, node: node, target: t.Spec.Name, repository: t.Spec.Repository,
				cancel: cancel, wake: make(chan struct{}, 1), locked: lockRetrySchedule{},
			}
			mgr.workers[w.target] = w
			running.Go(func() { w.run(ctx) })
		}
	}
}

// MaintenanceStatus returns the status of the maintenance tasks of all backup repositories: integrity checks, and backups of the mesh's
// state.
func (mgr *Manager) MaintenanceStatus() (list []api.BackupChore) {
	// Take the lock before reading the Raft state. Otherwise a task that is just finishing could appear as not running, but
	// without its result.
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	node := mgr.cfg.Raft.Node()
	if node == nil {
		return nil
	}
	for _, t := range node.State().BackupTargets() {
		list = append(list, maintenanceStatusOf(t, time.Now())...)
	}
	for i, c := range list {
		w := mgr.workers[c.Target]
		list[i].Running = w != nil && w.running == c.Kind || c.Kind == topology.ChoreCheck &&
			mgr.requests[c.Target] != unrequested || c.Kind == topology.ChoreMesh && mgr.meshRequests[c.Target]
	}
	return list
}

// maintenanceRequest says what a user has asked the leader to do with a backup repository. If several requests are queued, the
// highest value wins.
type maintenanceRequest int

const (
	unrequested maintenanceRequest = iota
	runNow
	checkAllData
	initRepository // accept whichever repository is at the target's location, or initialise one
)

// RequestRepositoryCheck queues an integrity check of a backup repository, and does not wait for it. It returns the task's status, with the
// results of the previous run. The task shows as running until its result is recorded or this host loses leadership.
func (mgr *Manager) RequestRepositoryCheck(state *state.State, target string) (api.BackupChore, error) {
	return mgr.queueRepositoryCheck(state, "check", target, runNow)
}

// RequestFullRepositoryCheck is like RequestRepositoryCheck, but the check reads all data of the repository instead of one part.
func (mgr *Manager) RequestFullRepositoryCheck(state *state.State, target string) (api.BackupChore, error) {
	return mgr.queueRepositoryCheck(state, "check", target, checkAllData)
}

// RequestRepositoryInit is like RequestRepositoryCheck, but first initialises the target's repository if it is missing, or accepts a different repository in
// its place.
func (mgr *Manager) RequestRepositoryInit(state *state.State, target string) (api.BackupChore, error) {
	return mgr.queueRepositoryCheck(state, "initialise", target, initRepository)
}

func (mgr *Manager) queueRepositoryCheck(st *state.State, verb, target string, r maintenanceRequest) (api.BackupChore, error) {
	t, ok := st.BackupTarget(target)
	if !ok {
		return api.BackupChore{}, mesh.Rejection(state.UnknownBackupTarget(verb, target))
	}
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	mgr.requests[target] = max(mgr.requests[target], r)
	if w := mgr.workers[target]; w != nil {
		wakeup.Send(w.wake)
	}
	status := maintenanceStatusOf(t, time.Now())[0]
	status.Running = true
	return status, nil
}

// targetWorker runs the maintenance tasks of one backup repository, one at a time.
type targetWorker struct {
	manager            *Manager
	node               *consensus.Node
	target, repository string
	cancel             context.CancelFunc
	wake               chan struct{} // signalled when a user requests a check or a backup; capacity 1
	changes            meshChangeTracker
	locked             lockRetrySchedule

	// Guarded by manager.mu:
	running    topology.ChoreKind
	lastReport api.CheckReport
}

func (w *targetWorker) run(ctx context.Context) {
	for ctx.Err() == nil {
		state := w.node.State()
		t, _ := state.BackupTarget(w.target)
		// This worker's repository is no longer declared. Wait for syncWorkers to stop the worker. Do not exit: the change
		// may be reverted before syncWorkers sees it.
		if t.Spec.Repository != w.repository {
			w.wait(ctx, w.node.Changed(state.Revision()), clockCheck)
			continue
		}

		now := time.Now()
		next := w.nextDueMaintenanceChore(state, t, now)
		kind, requested := w.beginMaintenanceChore(next, now)
		if kind == "" && needsRepositoryID(t) {
			if err := w.runMaintenanceChore(ctx, t, kind, requested); err != nil {
				w.recordMaintenanceResult(ctx, topology.ChoreCheck, err)
			}
			continue
		}
		if kind == "" {
			w.wait(ctx, w.node.Changed(state.Revision()), min(next.Next.Sub(now), clockCheck))
			continue
		}

		err := restic.RetryWhileLocked(ctx, requested != unrequested, func() error { return w.runMaintenanceChore(ctx, t, kind, requested) })
		if requested == unrequested && restic.Locked(err) && w.locked.postpone(kind, time.Now()) {
			continue
		}
		delete(w.locked, kind)
		w.recordMaintenanceResult(ctx, kind, err)
	}
}

// beginMaintenanceChore marks the maintenance task that should run now as running. It returns the task's kind, or "" if none is due.
func (w *targetWorker) beginMaintenanceChore(next api.BackupChore, now time.Time) (_ topology.ChoreKind, requested maintenanceRequest) {
	w.manager.mu.Lock()
	defer w.manager.mu.Unlock()
	requested = w.manager.requests[w.target]
	delete(w.manager.requests, w.target)
	switch {
	case requested != unrequested:
		w.running = topology.ChoreCheck
	case next.Next.After(now):
		w.running = ""
	default:
		w.running = next.Kind
	}
	if w.running == topology.ChoreMesh && w.manager.meshRequests[w.target] {
		requested = runNow
		delete(w.manager.meshRequests, w.target)
	}
	return w.running, requested
}

func (w *targetWorker) wait(ctx context.Context, changed <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-w.wake:
	case <-timer.C:
	}
}

// runMaintenanceChore runs one maintenance task: a repository check or a backup of the mesh's state. With an empty kind, it only
// records the repository's id.
func (w *targetWorker) runMaintenanceChore(ctx context.Context, t state.BackupTarget, kind topology.ChoreKind, requested maintenanceRequest) error {
	repo, err := w.manager.openRepository(ctx, w.node.State(), t)
	if err == nil {
		repo, err = w.ensureRepositoryID(ctx, t, repo, requested == initRepository)
	}
	switch {
	case err != nil || kind == "":
		return err
	case kind == topology.ChoreMesh:
		return w.runMeshStateBackup(ctx, t, repo)
	case requested == unrequested && t.Check.Done == 0, requested == initRepository && repo.Known.ID != t.RepositoryID:
		// The repository was just added, so backups or restores are probably about to start. A full restic check would lock
		// them out. Only test that the snapshots can be listed.
		_, err := repo.Snapshots(ctx)
		return err
	}
	if requested == checkAllData {
		return w.checkAndPruneRepository(ctx, repo, 1, 1)
	}
	return w.checkAndPruneRepository(ctx, repo, t.Check.Count%checkParts+1, checkParts)
}

// recordMaintenanceResult commits the result of a maintenance task to the Raft log, unless the worker has been stopped meanwhile.
func (w *targetWorker) recordMaintenanceResult(ctx context.Context, kind topology.ChoreKind, failure error) {
	if ctx.Err() != nil {
		return
	}
	outcome := state.RecordChore{Target: w.target, Repository: w.repository, Kind: kind, At: time.Now().Unix()}
	if failure != nil {
		outcome.Why = failure.Error()
		w.manager.cfg.Logger.Warn("a chore of a backup target has failed", "target", w.target, "chore", kind, "error", failure)
	} else if kind == topology.ChoreMesh {
		outcome.Saved = w.changes.savedDigest
	}
	res, err := w.node.Apply(ctx, state.Command{RecordChore: &outcome})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil && ctx.Err() == nil { // without a recorded result the task would run again at once, so pause first
		w.manager.cfg.Logger.Warn("record a chore of a backup target", "target", w.target, "chore", kind, "error", err)
		sleep.For(ctx, firstRetry)
	}
}

// maintenanceChoresForTarget returns the maintenance tasks that belong to the named backup target.
func maintenanceChoresForTarget(chores []api.BackupChore, target string) []api.BackupChore {
	return slices.DeleteFunc(slices.Clone(chores), func(c api.BackupChore) bool { return c.Target != target })
}
