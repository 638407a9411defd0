package packages

import (
	"context"
	"maps"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// pushGrace is how long an unused package is kept even if space is short: it may have been pushed for a declaration that is
// about to be committed.
const pushGrace = 5 * time.Minute

// flushAndCollectGarbage flushes unpacked packages to disk, and removes unused packages while the store exceeds Config.Bound.
func (m *Manager) flushAndCollectGarbage(ctx context.Context) {
	if err := m.cfg.Store.FlushUnpackedFiles(ctx); err != nil && ctx.Err() == nil {
		m.log.Warn("flush unpacked packages", "error", err)
	}
	m.removeUnusedPackages(m.cfg.Bound, m.cfg.Grace)
	m.saveUnusedDurations()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.pushedAt, func(_ artifact.Digest, at time.Time) bool { return time.Since(at) >= pushGrace })
	m.clearShortageIfOver()
}

// saveUnusedDurations saves how long each package has been unused, so that restarts of the agent do not postpone its removal for ever.
func (m *Manager) saveUnusedDurations() {
	m.saving.Lock()
	defer m.saving.Unlock()
	if err := m.cfg.Store.SaveUnusedDurations(m.unusedDurations()); err != nil {
		m.log.Warn("save the ages of packages", "error", err)
	}
}

// unusedDurations returns how long each package has been unused, for saving to disk. While the store is within its size limit, these
// times do not matter, so it returns nil to avoid needless writes.
func (m *Manager) unusedDurations() artifact.UnusedDurations {
	if m.cfg.Store.Size() <= m.cfg.Bound {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	ages := artifact.UnusedDurations{}
	for d, since := range m.idle {
		ages[d] = min(time.Since(since), m.cfg.Grace)
	}
	return ages
}

// idleSince converts saved ages to the times since which the packages are unused. The time in which no agent ran does not
// count.
func idleSince(ages artifact.UnusedDurations) map[artifact.Digest]time.Time {
	idle := map[artifact.Digest]time.Time{}
	for d, age := range ages {
		idle[d] = time.Now().Add(-age)
	}
	return idle
}

func (m *Manager) removeUnusedPackages(maxStoreBytes int64, grace time.Duration) {
	pinned, fresh, ok := m.packagesToKeep(grace)
	if !ok {
		return // Want has not been called yet
	}
	gone, err := m.cfg.Store.CollectGarbage(artifact.RetentionPolicy{Pinned: pinned, Fresh: fresh, Bound: maxStoreBytes})
	for _, g := range gone {
		m.log.Info("removed a package that nobody needs", "package", g.Digest.Short(), "name", g.Name, "bytes", g.Size+g.Unpacked)
	}
	m.logRemoveError(err)
}

// packagesToKeep returns the packages that garbage collection must spare: those that are pinned or being fetched, and unused
// ones still within the grace period. It returns false if the list of needed packages has not been set yet.
func (m *Manager) packagesToKeep(grace time.Duration) (pinned, fresh map[artifact.Digest]bool, ok bool) {
	list := m.cfg.Store.List()
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.hasWanted {
		return nil, nil, false
	}

	pinned, fresh = maps.Clone(m.pinned), map[artifact.Digest]bool{}
	for ref := range m.requests {
		pinned[ref.Digest] = true
	}
	for ref := range m.running {
		pinned[ref.Digest] = true
	}

	now := time.Now()
	idle := map[artifact.Digest]time.Time{}
	for _, i := range list {
		if pinned[i.Digest] {
			continue
		}
		since, known := m.idle[i.Digest]
		if !known {
			since = now
		}
		idle[i.Digest] = since
		if now.Sub(since) < grace {
			fresh[i.Digest] = true
		}
	}
	m.idle = idle
	return pinned, fresh, true
}
