package backups

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// This file backs up the mesh outside its schedule: after a change, and on request.

const (
	// settleTime is the wait between a change and its backup, so that one backup covers all commands of a deployment.
	settleTime = 10 * time.Second
	// A backup that a change triggers waits at least minBackupGap after the previous backup, and at least backupGapFactor
	// times that backup's duration.
	minBackupGap    = time.Minute
	backupGapFactor = 10
)

// meshChangeTracker tracks whether the mesh's state has changed since its last backup to one target.
type meshChangeTracker struct {
	comparedRevision uint64    // the last revision that needed no backup
	noticedAt        time.Time // when a revision after comparedRevision was first seen; zero if there is none
	took             time.Duration
	savedDigest      string // the digest of the last backup by this worker
}

// nextBackupDueAt returns when the mesh must be backed up to a target because its state has changed, or zero if it has not. A future
// time is provisional: the state's digest is compared only then, because comparing it at each revision would cost too much.
func (c *meshChangeTracker) nextBackupDueAt(state *topology.State, t topology.BackupTarget, now time.Time) time.Time {
	// Changes trigger no backup if the backup has never succeeded or is failing, since its retry rules apply then. Nor do
	// they below feature level LineageLevel, where the mesh cannot record the digest.
	if t.Mesh.Done == 0 || t.Mesh.Why != "" || state.Level() < topology.LineageLevel || state.Revision() == c.comparedRevision {
		return time.Time{}
	}

	if c.noticedAt.IsZero() {
		c.noticedAt = now
	}
	at := c.noticedAt.Add(settleTime)
	if rested := fromUnix(t.Mesh.Done).Add(max(minBackupGap, backupGapFactor*c.took)); rested.After(at) {
		at = rested
	}

	if at.After(now) || stateDigest(state) != t.Mesh.Saved {
		return at
	}
	c.comparedRevision, c.noticedAt = state.Revision(), time.Time{}
	return time.Time{}
}

// stateDigest returns a hash of the parts of the state that a recovery needs. It leaves out the output of live programs,
// which they produce again, except for the apps whose data has to be restored.
func stateDigest(state *topology.State) string {
	sum := sha256.New()
	add := func(values ...any) { _ = json.NewEncoder(sum).Encode(values) } // encoding plain data cannot fail
	live := map[string]bool{}
	for _, p := range state.Programs() {
		live[p.Set] = !p.Paused
		add(p.Set, p.Applied, p.Paused)
	}

	for _, key := range topology.KeysOf(state.Declared("")) {
		if set, _ := state.SetOf(key); !live[set] {
			add(key, state.ModifiedOf(key))
		}
	}
	for app := range state.AppEntries() {
		if app.Spec.Once && !live[app.Set] {
			add(app.Spec.Name, app.Job.Run.Outcome) // the outcome matters: a recovery runs a job again if it has none
		}
		for _, h := range app.Homes {
			if app.BacksUp(h) {
				add(app.Spec.Name, h.N, h.Lineage.Origin())
			}
		}
	}

	for _, x := range topology.SecretsOf(state).All() {
		v, _ := x.Value(x.Current)
		add(x.Name, v.ID)
	}
	add(topology.ImagesOf(state), state.Signing(), state.Network(), state.Services().Range(), state.Rebalance(), state.ReflexStage(), topology.BoundariesOf(state))
	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// SaveMesh requests a backup of the mesh's state to a target. Like Check, it returns the chore's state from before the
// request, marked as Running.
func (k *Keeper) SaveMesh(state *topology.State, target string) (api.BackupChore, error) {
	t, ok := state.BackupTarget(target)
	switch {
	case !ok:
		return api.BackupChore{}, mesh.Rejection(topology.UnknownBackupTarget("back up the mesh to", target))
	case t.Spec.Mesh == nil:
		return api.BackupChore{}, api.Errorf(api.CodeRejected, "back up the mesh to %s: the target takes only volumes; add mesh {} to it", target)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.meshRequests[target] = true
	if w := k.workers[target]; w != nil {
		wakeup.Send(w.wake)
	}
	before := choresOf(t, time.Now())[1]
	before.Running = true
	return before, nil
}

// nextDueChore returns the target's next chore. Unlike nextChore, it also considers unscheduled backups of the mesh, which a
// state change or a user's request triggers.
func (w *targetWorker) nextDueChore(state *topology.State, t topology.BackupTarget, now time.Time) api.BackupChore {
	next, at := nextChore(t, w.locked, now), w.locked.delayUntilLockRetry(topology.ChoreMesh, w.changes.nextBackupDueAt(state, t, now))
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	if t.Spec.Mesh == nil {
		delete(w.k.meshRequests, w.target)
	} else if w.k.meshRequests[w.target] {
		at = now
	}
	if !at.IsZero() && next.Next.After(now) && at.Before(next.Next) {
		next.Kind, next.Next = topology.ChoreMesh, at
	}
	return next
}

// saveMesh backs up the mesh's state. An unscheduled backup is tagged as extra, and does not count towards the declared
// retention policy.
func (w *targetWorker) saveMesh(ctx context.Context, t topology.BackupTarget, repo restic.Repository) error {
	began, state := time.Now(), w.node.State() // read the state first, so that its digest is not newer than the snapshot
	extra := t.Mesh.Done != 0 && nextScheduled(t.Spec.Mesh.Schedule, fromUnix(t.Mesh.Done)).After(began)
	err := w.k.backUpMesh(ctx, repo, extra)
	w.changes = meshChangeTracker{took: time.Since(began)}
	if state.Level() >= topology.LineageLevel {
		w.changes.savedDigest = stateDigest(state)
	}
	return err
}
