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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// This file backs up the mesh apart from its schedule: after a change, and on request.

const (
	// settleTime lets one backup cover the commands of one deployment.
	settleTime = 10 * time.Second
	// After a backup, a change waits for leastRest, and for restFactor times as long as the backup took.
	leastRest  = time.Minute
	restFactor = 10
)

// meshChanges is what a worker knows about changes that the last backup of the mesh lacks.
type meshChanges struct {
	compared uint64    // the last revision that needed no backup
	noticed  time.Time // when a later one was first seen; zero: there is none
	took     time.Duration
	saved    string // the digest of the last backup by this worker
}

// due returns when a target needs a backup of the mesh because of a change, or zero. A time in the
// future is that of the next comparison, which keeps its cost away from each revision.
func (c *meshChanges) due(state *topology.State, t topology.BackupTarget, now time.Time) time.Time {
	// A chore that has yet to succeed runs by its own rules. An earlier level cannot record the digest.
	if t.Mesh.Done == 0 || t.Mesh.Why != "" || state.Level() < topology.LineageLevel || state.Revision() == c.compared {
		return time.Time{}
	}
	if c.noticed.IsZero() {
		c.noticed = now
	}
	at := c.noticed.Add(settleTime)
	if rested := timeOf(t.Mesh.Done).Add(max(leastRest, restFactor*c.took)); rested.After(at) {
		at = rested
	}
	if at.After(now) || digest(state) != t.Mesh.Saved {
		return at
	}
	c.compared, c.noticed = state.Revision(), time.Time{}
	return time.Time{}
}

// digest identifies what a recovery needs of a state. It leaves out the output of live programs, which
// they make again, except for the apps whose data has to come back.
func digest(state *topology.State) string {
	sum := sha256.New()
	add := func(values ...any) { _ = json.NewEncoder(sum).Encode(values) } // plain data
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
			add(app.Spec.Name, app.Job.Run.Outcome) // a recovery repeats a job that has none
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

// SaveMesh requests a backup of the mesh to a target. Its result is like that of Check.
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
	k.saves[target] = true
	if w := k.workers[target]; w != nil {
		notify.Send(w.wake)
	}
	before := choresOf(t, time.Now())[1]
	before.Running = true
	return before, nil
}

// next is nextChore with the backups of the mesh that a change or a request asks for.
func (w *worker) next(state *topology.State, t topology.BackupTarget, now time.Time) api.BackupChore {
	next, at := nextChore(t, w.locked, now), w.locked.delay(topology.ChoreMesh, w.changes.due(state, t, now))
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	if t.Spec.Mesh == nil {
		delete(w.k.saves, w.target)
	} else if w.k.saves[w.target] {
		at = now
	}
	if !at.IsZero() && next.Next.After(now) && at.Before(next.Next) {
		next.Kind, next.Next = topology.ChoreMesh, at
	}
	return next
}

// saveMesh does the chore. A backup before its time on the schedule is an extra one, for which keep does not count.
func (w *worker) saveMesh(ctx context.Context, t topology.BackupTarget, repo restic.Repository) error {
	began, state := time.Now(), w.node.State() // not later than the snapshot
	extra := t.Mesh.Done != 0 && nextOn(t.Spec.Mesh.Schedule, timeOf(t.Mesh.Done)).After(began)
	err := w.k.backUpMesh(ctx, repo, extra)
	w.changes = meshChanges{took: time.Since(began)}
	if state.Level() >= topology.LineageLevel {
		w.changes.saved = digest(state)
	}
	return err
}
