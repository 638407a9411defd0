package backups

import (
	"context"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// expectedRepositoryIdentity describes the repository that restic must find at a target's location.
func expectedRepositoryIdentity(target, id string) *restic.ExpectedRepository {
	return &restic.ExpectedRepository{ID: id, Renew: "ganglion backup init " + target}
}

// needsRepositoryID reports whether the id of a target's repository should be recorded now. Earlier releases did not record
// it. It is filled in once the repository is healthy.
func needsRepositoryID(t state.BackupTarget) bool {
	return t.RepositoryID == "" && t.Check.Done != 0 && t.Check.Why == ""
}

// ensureRepositoryID records the id of a target's restic repository, so that a lost or swapped repository is noticed later.
// For a new target, it first creates the repository if necessary. For a known target, a missing repository is an error. With
// reinit, a known target is treated like a new one.
func (w *targetWorker) ensureRepositoryID(ctx context.Context, t state.BackupTarget, repo restic.Repository, reinit bool) (restic.Repository, error) {
	if t.RepositoryID != "" && !reinit {
		return repo, nil
	}
	if reinit || repo.Known == nil {
		repo.Known = nil
		if err := repo.Init(ctx); err != nil {
			return repo, err
		}
	}

	id, err := repo.Identify(ctx)
	repo.Known = expectedRepositoryIdentity(w.target, id)
	if err != nil || id == t.RepositoryID {
		return repo, err
	}

	res, err := w.node.Apply(ctx, state.Command{RecordRepository: &state.SetBackupRepositoryID{Target: w.target, Repository: w.repository, ID: id}})
	if err == nil && res.Err != nil {
		err = res.Err
	}
	if err != nil {
		return repo, fmt.Errorf("record the repository of backup target %s: %w", w.target, err)
	}
	return repo, nil
}
