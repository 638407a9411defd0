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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

const (
	// checkParts is the number of checks that together read all data of a repository.
	checkParts = 30
	// A scheduled chore tries a locked repository again every lockRetry, and fails after lockPatience.
	// A backup holds a lock, and that of a dead host expires after 30 minutes.
	lockRetry    = time.Minute
	lockPatience = time.Hour
	// clockCheck bounds a wait for a time of day, because the clock may be set.
	clockCheck = 10 * time.Minute
)

// Lead does the chores for one term of office, which ends with ctx.
func (k *Keeper) Lead(ctx context.Context, node *consensus.Node) {
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		state := node.State()
		k.follow(ctx, node, state, &running)
		select {
		case <-ctx.Done():
		case <-node.Changed(state.Revision()):
		}
	}
	k.follow(ctx, node, topology.New(), &running)
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.requests)
	clear(k.saves)
}

// follow gives each target a worker, and ends those of repositories that are no longer declared.
func (k *Keeper) follow(ctx context.Context, node *consensus.Node, state *topology.State, running *sync.WaitGroup) {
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
			w := &worker{k: k, node: node, target: t.Spec.Name, repository: t.Spec.Repository, cancel: cancel, wake: make(chan struct{}, 1), locked: lockWaits{}}
			k.workers[w.target] = w
			running.Go(func() { w.run(ctx) })
		}
	}
}

// Chores returns the state of the chores of all targets.
func (k *Keeper) Chores() (list []api.BackupChore) {
	k.mu.Lock() // before the state is read: a chore that no longer runs has its record there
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
		list[i].Running = w != nil && w.running == c.Kind || c.Kind == topology.ChoreCheck && k.requests[c.Target] != unrequested || c.Kind == topology.ChoreMesh && k.saves[c.Target]
	}
	return list
}

// request is a user's reason for a chore. A later constant includes the earlier ones.
type request int

const (
	unrequested request = iota
	runNow
	renew // accept the repository that is there, or initialise one
)

// Check requests a check of a target, and returns the state of that chore before it. The chore is
// Running until the outcome is recorded, or until this host no longer leads.
func (k *Keeper) Check(state *topology.State, target string) (api.BackupChore, error) {
	return k.request(state, "check", target, runNow)
}

// Init is Check for a target whose repository may be missing, or another one.
func (k *Keeper) Init(state *topology.State, target string) (api.BackupChore, error) {
	return k.request(state, "initialise", target, renew)
}

func (k *Keeper) request(state *topology.State, verb, target string, r request) (api.BackupChore, error) {
	t, ok := state.BackupTarget(target)
	if !ok {
		return api.BackupChore{}, mesh.Rejection(topology.UnknownBackupTarget(verb, target))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.requests[target] = max(k.requests[target], r)
	if w := k.workers[target]; w != nil {
		notify.Send(w.wake)
	}
	before := choresOf(t, time.Now())[0]
	before.Running = true
	return before, nil
}

// worker does the chores of one repository, one at a time.
type worker struct {
	k                  *Keeper
	node               *consensus.Node
	target, repository string
	cancel             context.CancelFunc
	wake               chan struct{} // cap 1: a chore was requested
	changes            meshChanges
	locked             lockWaits

	running topology.ChoreKind // guarded by k.mu
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		state := w.node.State()
		t, _ := state.BackupTarget(w.target)
		if t.Spec.Repository != w.repository { // follow ends this worker, unless the target is back by then
			w.wait(ctx, w.node.Changed(state.Revision()), clockCheck)
			continue
		}
		now := time.Now()
		next := w.next(state, t, now)
		kind, requested := w.begin(next, now)
		if kind == "" && lacksID(state, t) {
			if err := w.do(ctx, t, kind, requested); err != nil {
				w.record(ctx, topology.ChoreCheck, err)
			}
			continue
		}
		if kind == "" {
			w.wait(ctx, w.node.Changed(state.Revision()), min(next.Next.Sub(now), clockCheck))
			continue
		}
		err := restic.AwaitLock(ctx, requested != unrequested, func() error { return w.do(ctx, t, kind, requested) })
		if requested == unrequested && restic.Locked(err) && w.locked.postpone(kind, time.Now()) {
			continue
		}
		delete(w.locked, kind)
		w.record(ctx, kind, err)
	}
}

// begin marks the chore that is to run now, and returns its kind; empty if there is none.
func (w *worker) begin(next api.BackupChore, now time.Time) (_ topology.ChoreKind, requested request) {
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
	if w.running == topology.ChoreMesh && w.k.saves[w.target] {
		requested = runNow
		delete(w.k.saves, w.target)
	}
	return w.running, requested
}

func (w *worker) wait(ctx context.Context, changed <-chan struct{}, most time.Duration) {
	timer := time.NewTimer(most)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-w.wake:
	case <-timer.C:
	}
}

// do runs a chore. Without a kind, it only records the id of the repository.
func (w *worker) do(ctx context.Context, t topology.BackupTarget, kind topology.ChoreKind, requested request) error {
	repo, err := w.k.open(ctx, w.node.State(), t)
	if err == nil {
		repo, err = w.identify(ctx, t, repo, requested == renew)
	}
	switch {
	case err != nil || kind == "":
		return err
	case kind == topology.ChoreMesh:
		return w.saveMesh(ctx, t, repo)
	case requested == unrequested && t.Check.Done == 0, requested == renew && repo.Known.ID != t.RepositoryID:
		_, err := repo.Snapshots(ctx) // it takes no lock, because the first backups or restores begin now
		return err
	}
	return w.check(ctx, repo, t.Check.Count%checkParts+1)
}

// check checks the repository, and then removes old backups. In a damaged repository the old ones may
// be the only good ones.
func (w *worker) check(ctx context.Context, repo restic.Repository, part int) error {
	select {
	case w.k.checks <- struct{}{}:
		defer func() { <-w.k.checks }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := repo.Check(ctx, part, checkParts); err != nil || repo.AppendOnly {
		return err
	}
	list, err := repo.Snapshots(ctx)
	if err != nil {
		return err
	}
	state, err := w.k.cfg.Raft.Settled(ctx) // a deposed leader must not follow an old keep
	if err != nil {
		return err
	}
	if err := repo.Forget(ctx, expired(state, w.target, list)); err != nil {
		return err
	}
	return repo.Prune(ctx)
}

// record commits the outcome of a chore, unless the worker has ended meanwhile.
func (w *worker) record(ctx context.Context, kind topology.ChoreKind, failure error) {
	if ctx.Err() != nil {
		return
	}
	outcome := topology.RecordChore{Target: w.target, Repository: w.repository, Kind: kind, At: time.Now().Unix()}
	if failure != nil {
		outcome.Why = failure.Error()
		w.k.cfg.Logger.Warn("a chore of a backup target has failed", "target", w.target, "chore", kind, "error", failure)
	} else if kind == topology.ChoreMesh {
		outcome.Saved = w.changes.saved
	}
	res, err := w.node.Apply(ctx, topology.Command{RecordChore: &outcome})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil && ctx.Err() == nil { // the chore is still due
		w.k.cfg.Logger.Warn("record a chore of a backup target", "target", w.target, "chore", kind, "error", err)
		pause.For(ctx, firstRetry)
	}
}

// choresIn returns those of the chores that belong to a target.
func choresIn(all []api.BackupChore, target string) []api.BackupChore {
	return slices.DeleteFunc(slices.Clone(all), func(c api.BackupChore) bool { return c.Target != target })
}
