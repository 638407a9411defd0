package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// listLimit is below the time for which an agent waits for the leader's answer.
const listLimit = 35 * time.Second

// List reads the backups from the repositories. A target that cannot be read has an Error in the
// result. Only an unknown target fails the call, with an error of the API.
func (k *Keeper) List(ctx context.Context, state *topology.State, q api.BackupQuery) (api.Backups, error) {
	if _, ok := state.BackupTarget(q.Target); q.Target != "" && !ok {
		return api.Backups{}, mesh.Rejection(topology.UnknownBackupTarget("read", q.Target))
	}
	if q.Mesh == "" {
		q.Mesh = state.MeshName()
	}
	out := api.Backups{Targets: []api.BackupTarget{}, Backups: []api.Backup{}}
	chores := k.Chores()
	for _, t := range state.BackupTargets() {
		if q.Target == "" || q.Target == t.Spec.Name {
			out.Targets = append(out.Targets, api.BackupTarget{Name: t.Spec.Name, Chores: choresIn(chores, t.Spec.Name)})
		}
	}
	found := make([][]api.Backup, len(out.Targets))
	var reading sync.WaitGroup
	for i := range out.Targets {
		reading.Go(func() {
			t := &out.Targets[i]
			list, err := k.snapshots(ctx, state, t.Name)
			if err != nil {
				t.Error = err.Error()
			}
			found[i], t.OtherMeshes = selected(t.Name, list, q)
		})
	}
	reading.Wait()
	out.Backups = append(out.Backups, slices.Concat(found...)...)
	slices.SortStableFunc(out.Backups, func(a, b api.Backup) int { return a.Taken.Compare(b.Taken) })
	return out, nil
}

func (k *Keeper) snapshots(ctx context.Context, state *topology.State, target string) ([]restic.Snapshot, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, listLimit, fmt.Errorf("no answer within %v; check the address, the network and the leader's load", listLimit))
	defer cancel()
	select {
	case k.lists <- struct{}{}:
		defer func() { <-k.lists }()
	case <-ctx.Done():
		return nil, fmt.Errorf("list snapshots in %s: the leader is busy with other lists; try again", target)
	}
	t, _ := state.BackupTarget(target)
	repo, err := k.open(ctx, state, t)
	if err != nil {
		return nil, err
	}
	return repo.Snapshots(ctx)
}

// selected returns the snapshots that a query selects, and the other meshes that have such snapshots.
func selected(target string, list []restic.Snapshot, q api.BackupQuery) (backups []api.Backup, others []string) {
	for _, s := range list {
		b := api.Backup{Target: target, ID: s.ID, Copy: s.Name, Taken: s.Taken, Bytes: s.Bytes, UID: s.UID, GID: s.GID, Lineage: topology.ParseLineage(s.Lineage), OnDisk: s.OnDisk, Dump: s.Dump}
		if s.Name == restic.MeshSubject {
			b.Copy = ""
		}
		switch {
		case q.Of != "" && b.Copy != q.Of && !strings.HasPrefix(b.Copy, q.Of+"/"):
		case s.Mesh == q.Mesh:
			backups = append(backups, b)
		default:
			others = append(others, s.Mesh)
		}
	}
	slices.Sort(others)
	return backups, slices.Compact(others)
}
