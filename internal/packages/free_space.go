package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// OldVersionPackage is a package that only earlier versions of an app use, so only a user's rollback can need it.
type OldVersionPackage struct {
	Digest   artifact.Digest
	Applied  uint64 // orders app versions by age; packages of the same version have the same value
	Previous bool   // a rollback to the previous version needs it
}

// spaceShortage records the last write that did not fit on the disk.
type spaceShortage struct {
	need  int64
	until time.Time // when the shortage expires; zero if there is no shortage
}

// fetchJobContextKey is the context key under which EnsureFreeSpace finds the fetchJob that is writing.
type fetchJobContextKey struct{}

// MarkRecentlyPushed records that a package is being pushed, so that it is not removed before the change that names it is committed.
func (m *Manager) MarkRecentlyPushed(d artifact.Digest) {
	m.mu.Lock()
	_, aged := m.idle[d]
	delete(m.idle, d)
	if m.pinned[d] {
		m.pushedAt[d] = time.Now()
	}
	m.mu.Unlock()
	if aged {
		m.saveUnusedDurations()
	}
}

// EnsureFreeSpace frees disk space until the given number of bytes fits. The artifact store calls it when a write lacks space. It
// removes unused packages, then unpacked files that nothing runs from, then the packages of earlier versions.
func (m *Manager) EnsureFreeSpace(ctx context.Context, neededBytes int64) {
	j, _ := ctx.Value(fetchJobContextKey{}).(*fetchJob)
	m.mu.Lock()
	mayRemove := m.hasWanted && (j == nil || j.isRequired())
	m.mu.Unlock()
	if !mayRemove || m.lockPackageRemoval(ctx) != nil {
		return
	}
	defer m.unlockPackageRemoval()
	if m.freeUntilFits(ctx, neededBytes) {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.shortage = spaceShortage{neededBytes, time.Now().Add(requestTTL)}
	m.cfg.Short(true)
}

// freeUntilFits evicts packages, the least valuable first, until the given number of bytes fits on the disk. It reports
// whether it succeeded.
func (m *Manager) freeUntilFits(ctx context.Context, neededBytes int64) bool {
	store, grace := m.cfg.Store, min(pushGrace, m.cfg.Grace)
	if store.DiskSpaceShortfall(neededBytes, false) > 0 { // another caller may have freed space meanwhile
		m.removeUnusedPackages(0, grace)
	}
	if store.DiskSpaceShortfall(neededBytes, false) == 0 {
		return true
	}

	earlier, err := m.cfg.Earlier(ctx)
	if err != nil {
		m.log.Warn("find the packages of earlier versions; they stay", "error", err)
	}
	m.logRemoveError(m.removeUnpackedFiles(earlier, grace))
	earlier = slices.DeleteFunc(earlier, func(e OldVersionPackage) bool { return m.isNeededNow(e.Digest, grace, true) })

	sizes := map[artifact.Digest]int64{}
	for _, i := range store.List() {
		sizes[i.Digest] = i.Size + i.Unpacked
	}
	for {
		lacks := store.DiskSpaceShortfall(neededBytes, true)
		n := countOldestToRemove(earlier, sizes, lacks)
		if n == 0 {
			return lacks == 0
		}
		m.logRemoveError(m.removeOldVersionPackages(earlier[:n], grace))
		earlier = earlier[n:]
	}
}

// countOldestToRemove returns how many packages from the front of the list must be deleted to free the missing bytes. The
// count never splits the packages of one app version. It is 0 if deleting them all would not be enough, because that would
// give up rollbacks and gain nothing.
func countOldestToRemove(oldestFirst []OldVersionPackage, sizes map[artifact.Digest]int64, missingBytes int64) int {
	if missingBytes <= 0 {
		return 0
	}
	for i, e := range oldestFirst {
		missingBytes -= sizes[e.Digest]
		if missingBytes <= 0 && (i+1 == len(oldestFirst) || oldestFirst[i+1].Applied != e.Applied) {
			return i + 1
		}
	}
	return 0
}

// Prune deletes the packages that no current app version needs, even those uploaded just now, and returns the number of
// bytes freed. It keeps the packages of each app's previous version for a rollback, unless includePrevious is true.
func (m *Manager) Prune(ctx context.Context, includePrevious bool) (int64, error) {
	if err := m.lockPackageRemoval(ctx); err != nil {
		return 0, err
	}
	defer m.unlockPackageRemoval()
	earlier, err := m.cfg.Earlier(ctx)
	if err != nil {
		return 0, fmt.Errorf("find the packages of earlier versions: %w", err)
	}
	if _, _, informed := m.packagesToKeep(0); !informed {
		return 0, errors.New("prune packages: the agent is starting; try again")
	}

	before := m.cfg.Store.Size()
	m.removeUnusedPackages(0, 0)
	err = m.removeUnpackedFiles(earlier, 0)
	err = errors.Join(err, m.removeOldVersionPackages(slices.DeleteFunc(earlier, func(e OldVersionPackage) bool { return e.Previous && !includePrevious }), 0))

	m.mu.Lock()
	defer m.mu.Unlock()
	m.clearShortageIfOver()
	return max(0, before-m.cfg.Store.Size()), err
}

func (m *Manager) lockPackageRemoval(ctx context.Context) error {
	select {
	case m.freeing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// unlockPackageRemoval releases the lock of lockPackageRemoval. It also wakes Run, because a package may have become wanted during its
// removal.
func (m *Manager) unlockPackageRemoval() {
	<-m.freeing
	m.wakeRun()
}

// removeUnpackedFiles removes the unpacked files of earlier versions, and of apps without a copy here.
func (m *Manager) removeUnpackedFiles(earlier []OldVersionPackage, grace time.Duration) error {
	var errs []error
	for _, i := range m.cfg.Store.List() {
		m.mu.Lock()
		assigned := m.assigned[i.Digest]
		m.mu.Unlock()
		live := assigned && !slices.ContainsFunc(earlier, func(e OldVersionPackage) bool { return e.Digest == i.Digest })
		if i.Unpacked == 0 || live || m.isNeededNow(i.Digest, grace, false) {
			continue
		}
		if err := m.cfg.Store.RemoveUnpackedFiles(i.Digest); !errors.As(err, new(*artifact.InUseError)) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// removeOldVersionPackages deletes packages of earlier app versions. It also suspends their prefetch, so that they are not
// downloaded again at once.
func (m *Manager) removeOldVersionPackages(list []OldVersionPackage, grace time.Duration) error {
	var errs []error
	for _, e := range list {
		if m.isNeededNow(e.Digest, grace, true) {
			continue
		}
		m.mu.Lock()
		m.givenUp[e.Digest] = time.Now()
		m.mu.Unlock()
		switch err := m.cfg.Store.Remove(e.Digest); {
		case err == nil:
			m.log.Info("removed a package of an earlier version", "package", e.Digest.Short())
		case !errors.Is(err, artifact.ErrAbsent) && !errors.As(err, new(*artifact.InUseError)):
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// isNeededNow reports whether this host currently needs a package in unpacked form. It is a last check before a deletion,
// because the leader's list of old packages may be stale. With includeArchive, needing only the downloaded archive counts
// too.
func (m *Manager) isNeededNow(d artifact.Digest, grace time.Duration, includeArchive bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for ref := range m.wanted {
		if ref.Digest == d && (includeArchive || ref.Plain != onlyStored) {
			return true
		}
	}
	at, offered := m.pushedAt[d]
	return includeArchive && offered && time.Since(at) < grace
}

func (m *Manager) logRemoveError(err error) {
	if err != nil {
		m.log.Warn("remove packages", "error", err)
	}
}

// clearShortageIfOver withdraws the report that packages lack disk space. It does so when the write that failed would now
// fit, or when the report has expired. The report stays while a required download is still blocked. The caller holds mu.
func (m *Manager) clearShortageIfOver() {
	if m.shortage.until.IsZero() {
		return
	}
	for _, j := range m.running {
		if j.noSpace && j.isRequired() {
			return
		}
	}
	if time.Now().After(m.shortage.until) || m.cfg.Store.DiskSpaceShortfall(m.shortage.need, false) == 0 {
		m.shortage = spaceShortage{}
		m.cfg.Short(false)
	}
}

// lowSpaceWindow is how long the disk counts as low on space after each such notification. During that time, packages are
// not prefetched for rollbacks. It is also the minimum time between two cleanups.
const lowSpaceWindow = 15 * time.Second

// NotifyLowDiskSpace asks Run to remove unused packages, because the disk lacks this many bytes. It never blocks.
func (m *Manager) NotifyLowDiskSpace(missingBytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lowAt = time.Now(); m.hasWanted && time.Since(m.relievedAt) >= lowSpaceWindow {
		m.relievedAt = time.Now()
		select {
		case m.lowSpace <- missingBytes:
		default:
		}
	}
}

// freeSpaceForAppData evicts packages when app data runs short of disk space: first unused ones, then those of old app
// versions. It frees what it can, even if that is less than requested. The packages of each app's previous version stay, for
// a rollback.
func (m *Manager) freeSpaceForAppData(ctx context.Context, missing int64) {
	if m.lockPackageRemoval(ctx) != nil {
		return
	}
	defer m.unlockPackageRemoval()
	store, grace := m.cfg.Store, min(pushGrace, m.cfg.Grace)
	goal := store.Size() - missing
	if m.removeUnusedPackages(max(goal, 0), grace); store.Size() <= max(goal, 0) {
		return
	}

	earlier, err := m.cfg.Earlier(ctx)
	if err != nil {
		m.log.Debug("find the packages of earlier versions; they stay", "error", err)
		return
	}
	earlier = slices.DeleteFunc(earlier, func(e OldVersionPackage) bool { return e.Previous })
	for len(earlier) > 0 && store.Size() > goal {
		n := 1 // count the packages of the oldest version, which are removed together
		for n < len(earlier) && earlier[n].Applied == earlier[0].Applied {
			n++
		}
		m.logRemoveError(m.removeOldVersionPackages(earlier[:n], grace))
		earlier = earlier[n:]
	}
}
