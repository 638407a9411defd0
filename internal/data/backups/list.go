package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// listTimeout bounds the listing of one repository. It is shorter than the time for which an agent waits for the leader's
// answer.
const listTimeout = 35 * time.Second

// List reads the backups from the repositories. A target that cannot be read has an Error in the result. Only an unknown
// target fails the call, with an API error.
func (mgr *Manager) List(ctx context.Context, st *state.State, q api.BackupQuery) (api.Backups, error) {
	if _, ok := st.BackupTarget(q.Target); q.Target != "" && !ok {
		return api.Backups{}, mesh.Rejection(state.UnknownBackupTarget("read", q.Target))
	}
	if q.Mesh == "" {
		q.Mesh = st.MeshName()
	}

	out := api.Backups{Targets: []api.BackupTarget{}, Backups: []api.Backup{}}
	chores := mgr.MaintenanceStatus()
	for _, t := range st.BackupTargets() {
		if q.Target == "" || q.Target == t.Spec.Name {
			out.Targets = append(out.Targets, api.BackupTarget{Name: t.Spec.Name, Chores: maintenanceChoresForTarget(chores, t.Spec.Name)})
		}
	}

	found := make([][]api.Backup, len(out.Targets))
	var reading sync.WaitGroup
	for i := range out.Targets {
		reading.Go(func() {
			t := &out.Targets[i]
			list, err := mgr.listSnapshots(ctx, st, t.Name)
			if err != nil {
				t.Error = err.Error()
			}
			found[i], t.OtherMeshes = selectBackups(st, t.Name, list, q)
		})
	}
	reading.Wait()

	out.Backups = append(out.Backups, slices.Concat(found...)...)
	slices.SortStableFunc(out.Backups, func(a, b api.Backup) int { return a.Taken.Compare(b.Taken) })
	return out, nil
}

func (mgr *Manager) listSnapshots(ctx context.Context, state *state.State, target string) ([]restic.Snapshot, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, fmt.Errorf("no answer within %v; check the address, the network and the leader's load", listTimeout))
	defer cancel()
	select {
	case mgr.lists <- struct{}{}:
		defer func() { <-mgr.lists }()
	case <-ctx.Done():
		return nil, fmt.Errorf("list snapshots in %s: the leader is busy with other lists; try again", target)
	}
	t, _ := state.BackupTarget(target)
	repo, err := mgr.openRepository(ctx, state, t)
	if err != nil {
		return nil, err
	}
	return repo.Snapshots(ctx)
}

// selectBackups returns the backups that a query selects, and the names of the other meshes that have matching backups.
func selectBackups(state *state.State, target string, list []restic.Snapshot, q api.BackupQuery) (backups []api.Backup, others []string) {
	removes := map[string]bool{}
	if t, _ := state.BackupTarget(target); !t.Spec.AppendOnly {
		for _, s := range expiredSnapshots(state, target, list, time.Now()) {
			removes[s.ID] = true
		}
	}

	for i, b := range snapshotsToBackups(state, target, list) {
		switch {
		case q.Of != "" && b.Copy != q.Of && !strings.HasPrefix(b.Copy, q.Of+"/"):
		case list[i].Mesh == q.Mesh:
			// Flag a backup as coming from another mesh only if the user asked for this mesh's backups. Otherwise every
			// result would have that flag.
			b.Expired, b.Foreign = removes[b.ID], b.Foreign && q.Mesh == state.MeshName()
			backups = append(backups, b)
		default:
			others = append(others, list[i].Mesh)
		}
	}
	slices.Sort(others)
	return backups, slices.Compact(others)
}

func snapshotsToBackups(st *state.State, target string, list []restic.Snapshot) (backups []api.Backup) {
	for _, s := range list {
		b := api.Backup{
			Target: target, ID: s.ID, Copy: s.Name, Taken: s.Taken, Bytes: s.Bytes, UID: s.UID, GID: s.GID, OnDisk: s.OnDisk, Dump: s.Dump,
			Lineage: topology.ParseLineage(s.Lineage), MeshID: s.MeshID, Volumes: topology.DirSet(s.Volumes), Foreign: isFromUnrelatedMesh(st, s),
		}
		if s.Name == restic.MeshSubject {
			b.Copy = ""
		}
		name, _, _ := strings.Cut(b.Copy, "/")
		app, _ := st.App(name)
		b.ProofFailed = slices.Contains(app.FailedBackups, b.ID)
		backups = append(backups, b)
	}
	return backups
}

// LatestRestorableSnapshot returns the snapshot that a restore of a copy would use, given the lineage of the copy's current data. It skips
// snapshots of unrelated data. It also skips snapshots made by other meshes, unless the current data derives from them.
func LatestRestorableSnapshot(
	snapshots []restic.Snapshot, subject restic.BackupSource, meshID string, currentHistory topology.Lineage,
) (restic.Snapshot, bool) {
	related := slices.DeleteFunc(slices.Clone(snapshots), func(s restic.Snapshot) bool {
		saved := topology.Lineage(s.Lineage)
		otherData := saved != "" && currentHistory != "" && saved.FirstBranchID() != currentHistory.FirstBranchID()
		otherMesh := s.MeshID != "" && s.MeshID != meshID && !currentHistory.HasAllWritesOf(saved)
		return s.BackupSource != subject || otherData || otherMesh
	})
	candidates := make([]api.Backup, len(related))
	for i, s := range related {
		candidates[i] = api.Backup{ID: s.ID, Taken: s.Taken, Lineage: topology.ParseLineage(s.Lineage)}
	}
	chosen, _ := series.ChooseSeries(candidates, currentHistory, time.Time{})
	if len(chosen) == 0 {
		return restic.Snapshot{}, false
	}
	return related[slices.IndexFunc(related, func(s restic.Snapshot) bool { return s.ID == chosen[len(chosen)-1].ID })], true
}
