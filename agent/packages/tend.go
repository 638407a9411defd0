package packages

import (
	"context"
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// settling is how long an unused package is kept even if space is short: it may have been
// pushed for an intent that is about to be committed.
const settling = 5 * time.Minute

// tend flushes unpacked packages, and removes unused ones beyond the bound.
func (k *Keeper) tend(ctx context.Context) {
	if err := k.cfg.Store.Settle(ctx); err != nil && ctx.Err() == nil {
		k.log.Warn("flush unpacked packages", "error", err)
	}
	k.collect(k.cfg.Bound, k.cfg.Grace)
	k.saveAges()
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.offered, func(_ artifact.Digest, at time.Time) bool { return time.Since(at) >= settling })
	k.reviewShortage()
}

// saveAges lets the next agent continue the ages, so that restarts do not put removal off for ever.
func (k *Keeper) saveAges() {
	k.saving.Lock()
	defer k.saving.Unlock()
	k.warn(k.cfg.Store.SaveAges(k.ages()))
}

// ages returns the ages to save, or none for a store within its bound, which then writes nothing.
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

// idleSince continues saved ages. The time without an agent does not count.
func idleSince(ages artifact.Ages) map[artifact.Digest]time.Time {
	idle := map[artifact.Digest]time.Time{}
	for d, age := range ages {
		idle[d] = time.Now().Add(-age)
	}
	return idle
}

func (k *Keeper) collect(bound int64, grace time.Duration) {
	pinned, fresh, ok := k.needed(grace)
	if !ok {
		return // Want has not been called yet
	}
	gone, err := k.cfg.Store.Collect(artifact.Keep{Pinned: pinned, Fresh: fresh, Bound: bound})
	for _, g := range gone {
		k.log.Info("removed a package that nobody needs", "package", g.Digest.Short(), "name", g.Name, "bytes", g.Size+g.Unpacked)
	}
	k.warn(err)
}

// needed returns the pinned packages, and the unused ones within their grace.
func (k *Keeper) needed(grace time.Duration) (pinned, fresh map[artifact.Digest]bool, ok bool) {
	list := k.cfg.Store.List()
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.informed {
		return nil, nil, false
	}
	pinned, fresh = maps.Clone(k.pinned), map[artifact.Digest]bool{}
	for ref := range k.asked {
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
