package backups

import (
	"context"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// known returns what restic has to find at the location of a target.
func known(target, id string) *restic.Known {
	return &restic.Known{ID: id, Renew: "ganglion backup init " + target}
}

// lacksID reports whether the id of a sound repository can be recorded now, and is not. An earlier
// release has opened such a repository.
func lacksID(state *topology.State, t topology.BackupTarget) bool {
	return t.RepositoryID == "" && t.Check.Done != 0 && t.Check.Why == "" && state.Level() >= topology.LineageLevel
}

// identify ties a target to the repository at its location, unless it has one. With renew, or for a
// new target, a missing repository is initialised: at any other time it is a loss.
func (w *worker) identify(ctx context.Context, t topology.BackupTarget, repo restic.Repository, renew bool) (restic.Repository, error) {
	if t.RepositoryID != "" && !renew {
		return repo, nil
	}
	if renew || repo.Known == nil {
		repo.Known = nil
		if err := repo.Init(ctx); err != nil {
			return repo, err
		}
	}
	id, err := repo.Identify(ctx)
	repo.Known = known(w.target, id)
	if err != nil || id == t.RepositoryID || w.node.State().Level() < topology.LineageLevel {
		return repo, err
	}
	res, err := w.node.Apply(ctx, topology.Command{RecordRepository: &topology.RecordRepository{Target: w.target, Repository: w.repository, ID: id}})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil {
		return repo, fmt.Errorf("record the repository of backup target %s: %w", w.target, err)
	}
	return repo, nil
}
