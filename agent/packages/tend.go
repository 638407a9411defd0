package packages

import (
	"context"
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// pushGrace is how long an unused package is kept even if space is short: it may have been pushed for a declaration that is
// about to be committed.
const pushGrace = 5 * time.Minute

// maintain flushes unpacked packages to disk, and removes unused packages while the store exceeds Config.Bound.
func (k *Keeper) maintain(ctx context.Context) {
	if err := k.cfg.Store.Settle(ctx); err != nil && ctx.Err() == nil {
		k.log.Warn("flush unpacked packages", "error", err)
	}
	k.removeUnused(k.cfg.Bound, k.cfg.Grace)
	k.saveUnusedDurations()
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.offered, func(_ artifact.Digest, at time.Time) bool { return time.Since(at) >= pushGrace })
	k.clearShortageIfOver()
}

// saveUnusedDurations saves how long each package has been unused, so that restarts of the agent do not postpone its removal for ever.
func (k *Keeper) saveUnusedDurations() {
	k.saving.Lock()
	defer k.saving.Unlock()
	if err := k.cfg.Store.SaveAges(k.ages()); err != nil {
		k.log.Warn("save the ages of packages", "error", err)
	}
}

// ages returns how long each package has been unused, for saving to disk. While the store is within its size limit, these
// times do not matter, so it returns nil to avoid needless writes.
func (k *Keeper) ages() artifact.Ages {
	if k.cfg.Store.Size() <= k.cfg.Bound {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	ages := artifact.Ages{}
	for d, since := range k.idle {
		ages[d] = min(time.Since(since), k.cfg.Grace)
	}
	return ages
}

// idleSince converts saved ages to the times since which the packages are unused. The time in which no agent ran does not
// count.
func idleSince(ages artifact.Ages) map[artifact.Digest]time.Time {
	idle := map[artifact.Digest]time.Time{}
	for d, age := range ages {
		idle[d] = time.Now().Add(-age)
	}
	return idle
}

func (k *Keeper) removeUnused(bound int64, grace time.Duration) {
	pinned, fresh, ok := k.packagesToKeep(grace)
	if !ok {
		return // Want has not been called yet
	}
	gone, err := k.cfg.Store.Collect(artifact.Keep{Pinned: pinned, Fresh: fresh, Bound: bound})
	for _, g := range gone {
		k.log.Info("removed a package that nobody needs", "package", g.Digest.Short(), "name", g.Name, "bytes", g.Size+g.Unpacked)
	}
	k.logRemoveError(err)
}

// packagesToKeep returns the packages that garbage collection must spare: those that are pinned or being fetched, and unused
// ones still within the grace period. It returns false if the list of needed packages has not been set yet.
func (k *Keeper) packagesToKeep(grace time.Duration) (pinned, fresh map[artifact.Digest]bool, ok bool) {
	list := k.cfg.Store.List()
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.hasWanted {
		return nil, nil, false
	}

	pinned, fresh = maps.Clone(k.pinned), map[artifact.Digest]bool{}
	for ref := range k.requests {
		pinned[ref.Digest] = true
	}
	for ref := range k.running {
		pinned[ref.Digest] = true
	}

	now := time.Now()
	idle := map[artifact.Digest]time.Time{}
	for _, i := range list {
		if pinned[i.Digest] {
			continue
		}
		since, known := k.idle[i.Digest]
		if !known {
			since = now
		}
		idle[i.Digest] = since
		if now.Sub(since) < grace {
			fresh[i.Digest] = true
		}
	}
	k.idle = idle
	return pinned, fresh, true
}
