package backups

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

const (
	// If the repository is locked, a scheduled maintenance task retries every lockRetry and fails after lockTimeout. The
	// timeout is long because a running backup holds a lock, and a dead host's lock takes 30 minutes to expire.
	lockRetry   = time.Minute
	lockTimeout = time.Hour
	// clockCheck bounds a wait for a scheduled time, because the wall clock may be changed meanwhile.
	clockCheck = 10 * time.Minute
)

// Lead runs the maintenance tasks of all backup targets while this host is the leader. The caller cancels ctx when
// leadership ends.
func (k *Keeper) Lead(ctx context.Context, node *consensus.Node) {
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		state := node.State()
		k.syncWorkers(ctx, node, state, &running)
		select {
		case <-ctx.Done():
		case <-node.Changed(state.Revision()):
		}
	}

	k.syncWorkers(ctx, node, topology.New(), &running)
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.requests)
	clear(k.meshRequests)
}

// syncWorkers starts a worker for each target, and stops the workers of repositories that are no longer declared.
func (k *Keeper) syncWorkers(ctx context.Context, node *consensus.Node, state *topology.State, running *sync.WaitGroup) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, w := range k.workers {
		if t, _ := state.BackupTarget(name); t.Spec.Repository != w.repository {
			w.cancel()
			delete(k.workers, name)
		}
	}
	for _, t := range state.BackupTargets() {
		if k.workers[t.Spec.Name] == nil {
			ctx, cancel := context.WithCancel(ctx)
			w := &targetWorker{k: k, node: node, target: t.Spec.Name, repository: t.Spec.Repository, cancel: cancel, wake: make(chan struct{}, 1), locked: repositoryLockWaits{}}
			k.workers[w.target] = w
			running.Go(func() { w.run(ctx) })
		}
	}
}

// Chores returns the status of the maintenance tasks of all backup repositories: integrity checks, and backups of the mesh's
// state.
func (k *Keeper) Chores() (list []api.BackupChore) {
	// Take the lock before reading the Raft state. Otherwise a task that is just finishing could appear as not running, but
	// without its result.
	k.mu.Lock()
	defer k.mu.Unlock()
	node := k.cfg.Raft.Node()
	if node == nil {
		return nil
	}
	for _, t := range node.State().BackupTargets() {
		list = append(list, choresOf(t, time.Now())...)
	}
	for i, c := range list {
		w := k.workers[c.Target]
		list[i].Running = w != nil && w.running == c.Kind || c.Kind == topology.ChoreCheck && k.requests[c.Target] != unrequested || c.Kind == topology.ChoreMesh && k.meshRequests[c.Target]
	}
	return list
}

// choreRequest says what a user has asked the leader to do with a backup repository. If several requests are queued, the
// highest value wins.
type choreRequest int

const (
	unrequested choreRequest = iota
	runNow
	readAll
	renew // accept whichever repository is at the target's location, or initialise one
)

// Check queues an integrity check of a backup repository, and does not wait for it. It returns the task's status, with the
// results of the previous run. The task shows as running until its result is recorded or this host loses leadership.
func (k *Keeper) Check(state *topology.State, target string) (api.BackupChore, error) {
	return k.requestCheck(state, "check", target, runNow)
}

// CheckAll is like Check, but the check reads all data of the repository instead of one part.
func (k *Keeper) CheckAll(state *topology.State, target string) (api.BackupChore, error) {
	return k.requestCheck(state, "check", target, readAll)
}

// Init is like Check, but first initialises the target's repository if it is missing, or accepts a different repository in
// its place.
func (k *Keeper) Init(state *topology.State, target string) (api.BackupChore, error) {
	return k.requestCheck(state, "initialise", target, renew)
}

func (k *Keeper) requestCheck(state *topology.State, verb, target string, r choreRequest) (api.BackupChore, error) {
	t, ok := state.BackupTarget(target)
	if !ok {
		return api.BackupChore{}, mesh.Rejection(topology.UnknownBackupTarget(verb, target))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.requests[target] = max(k.requests[target], r)
	if w := k.workers[target]; w != nil {
		wakeup.Send(w.wake)
	}
	before := choresOf(t, time.Now())[0]
	before.Running = true
	return before, nil
}

// targetWorker runs the maintenance tasks of one backup repository, one at a time.
type targetWorker struct {
	k                  *Keeper
	node               *consensus.Node
	target, repository string
	cancel             context.CancelFunc
	wake               chan struct{} // signalled when a user requests a check or a backup; capacity 1
	changes            meshChangeTracker
	locked             repositoryLockWaits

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
		next := w.nextDueChore(state, t, now)
		kind, requested := w.beginChore(next, now)
		if kind == "" && needsRepositoryID(state, t) {
			if err := w.runChore(ctx, t, kind, requested); err != nil {
				w.recordOutcome(ctx, topology.ChoreCheck, err)
			}
			continue
		}
		if kind == "" {
			w.wait(ctx, w.node.Changed(state.Revision()), min(next.Next.Sub(now), clockCheck))
			continue
		}

		err := restic.AwaitLock(ctx, requested != unrequested, func() error { return w.runChore(ctx, t, kind, requested) })
		if requested == unrequested && restic.Locked(err) && w.locked.postpone(kind, time.Now()) {
			continue
		}
		delete(w.locked, kind)
		w.recordOutcome(ctx, kind, err)
	}
}

// beginChore marks the maintenance task that should run now as running. It returns the task's kind, or "" if none is due.
func (w *targetWorker) beginChore(next api.BackupChore, now time.Time) (_ topology.ChoreKind, requested choreRequest) {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	requested = w.k.requests[w.target]
	delete(w.k.requests, w.target)
	switch {
	case requested != unrequested:
		w.running = topology.ChoreCheck
	case next.Next.After(now):
		w.running = ""
	default:
		w.running = next.Kind
	}
	if w.running == topology.ChoreMesh && w.k.meshRequests[w.target] {
		requested = runNow
		delete(w.k.meshRequests, w.target)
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

// runChore runs one maintenance task: a repository check or a backup of the mesh's state. With an empty kind, it only
// records the repository's id.
func (w *targetWorker) runChore(ctx context.Context, t topology.BackupTarget, kind topology.ChoreKind, requested choreRequest) error {
	repo, err := w.k.openRepository(ctx, w.node.State(), t)
	if err == nil {
		repo, err = w.ensureRepositoryID(ctx, t, repo, requested == renew)
	}
	switch {
	case err != nil || kind == "":
		return err
	case kind == topology.ChoreMesh:
		return w.saveMesh(ctx, t, repo)
	case requested == unrequested && t.Check.Done == 0, requested == renew && repo.Known.ID != t.RepositoryID:
		// The repository was just added, so backups or restores are probably about to start. A full restic check would lock
		// them out. Only test that the snapshots can be listed.
		_, err := repo.Snapshots(ctx)
		return err
	}
	if requested == readAll {
		return w.checkAndPruneRepository(ctx, repo, 1, 1)
	}
	return w.checkAndPruneRepository(ctx, repo, t.Check.Count%checkParts+1, checkParts)
}

// recordOutcome commits the result of a maintenance task to the Raft log, unless the worker has been stopped meanwhile.
func (w *targetWorker) recordOutcome(ctx context.Context, kind topology.ChoreKind, failure error) {
	if ctx.Err() != nil {
		return
	}
	outcome := topology.RecordChore{Target: w.target, Repository: w.repository, Kind: kind, At: time.Now().Unix()}
	if failure != nil {
		outcome.Why = failure.Error()
		w.k.cfg.Logger.Warn("a chore of a backup target has failed", "target", w.target, "chore", kind, "error", failure)
	} else if kind == topology.ChoreMesh {
		outcome.Saved = w.changes.savedDigest
	}
	res, err := w.node.Apply(ctx, topology.Command{RecordChore: &outcome})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil && ctx.Err() == nil { // without a recorded result the task would run again at once, so pause first
		w.k.cfg.Logger.Warn("record a chore of a backup target", "target", w.target, "chore", kind, "error", err)
		sleep.For(ctx, firstRetry)
	}
}

// filterChoresByTarget returns the maintenance tasks that belong to the named backup target.
func filterChoresByTarget(all []api.BackupChore, target string) []api.BackupChore {
	return slices.DeleteFunc(slices.Clone(all), func(c api.BackupChore) bool { return c.Target != target })
}
