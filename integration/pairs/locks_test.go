package pairs

import (
	"os"
	"path/filepath"
	"slices"
	"time"
)

// removeLocksOfKilledRestics follows the advice for a lock whose restic a fault has killed, in place of waiting 30 minutes
// for the lock to expire. Any other lock stays, and fails the history if it blocks the mesh.
//
// Only real hosts leave such locks: virtual time stands still while restic runs.
func (h *history) removeLocksOfKilledRestics() {
	if h.repository.Location == "" {
		return
	}
	locks, _ := filepath.Glob(filepath.Join(h.repository.Location, "locks", "*"))
	locks = slices.DeleteFunc(locks, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || !h.killedSoonAfter(info.ModTime())
	})
	if len(locks) == 0 {
		return
	}

	h.t.Logf("a fault has left %d locks in the repository", len(locks))
	for _, path := range locks {
		must(h.t, os.RemoveAll(path))
	}
	must(h.t, h.checkTarget())
}

// killedSoonAfter reports whether a fault could have killed a restic that took its lock at the given time.
func (h *history) killedSoonAfter(locked time.Time) bool {
	const longestRun = 20 * time.Second
	kills := []faultKind{powerLoss, agentKill, diskRollback, diskLoss}
	return slices.ContainsFunc(h.faults, func(f *fault) bool {
		return slices.Contains(kills, f.kind) && locked.After(f.from.Add(-longestRun)) && locked.Before(f.from.Add(slack))
	})
}
