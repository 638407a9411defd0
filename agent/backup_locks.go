package agent

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// removeLocksOfKilledRestics frees the backup repositories from the locks that this host's restic processes have left
// when they were killed, as with an earlier agent. Such a lock blocks other hosts, and only this host knows that its owner
// is gone. The first rounds follow each other closely, because a new agent has to wait for the secrets of a target.
func (m *meshMember) removeLocksOfKilledRestics(ctx context.Context) error {
	for wait := time.Second; sleep.For(ctx, wait); wait = min(2*wait, time.Minute) {
		if !restic.HasKilledRuns(m.store.path(dirRestic)) {
			continue
		}

		repositories := m.backups.RepositoriesOfVoter(ctx)
		for _, target := range m.assignments.Current().Targets {
			if repo, err := m.backupRepository(ctx, target); err == nil { // otherwise the next round tries again
				repositories = append(repositories, repo)
			}
		}
		for _, repo := range repositories {
			if err := repo.RemoveLocksOfKilledRuns(ctx); err != nil && ctx.Err() == nil {
				m.log.Warn("remove the lock of a killed restic", "error", err)
			}
		}
	}
	return nil
}
