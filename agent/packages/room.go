package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// Earlier is a package that only earlier versions of an app use, so only a user's rollback can need it.
type Earlier struct {
	Digest   artifact.Digest
	Applied  uint64 // orders app versions by age; packages of the same version have the same value
	Previous bool   // a rollback to the previous version needs it
}

// spaceShortage records the last write that did not fit on the disk.
type spaceShortage struct {
	need  int64
	until time.Time // when the shortage expires; zero if there is no shortage
}

// jobKey is the context key under which MakeRoom finds the fetchJob that is writing.
type jobKey struct{}

// Offer records that a package is being pushed, so that it is not removed before the change that names it is committed.
func (k *Keeper) Offer(d artifact.Digest) {
	k.mu.Lock()
	_, aged := k.idle[d]
	delete(k.idle, d)
	if k.pinned[d] {
		k.offered[d] = time.Now()
	}
	k.mu.Unlock()
	if aged {
		k.saveUnusedDurations()
	}
}

// MakeRoom frees disk space until the given number of bytes fits. The artifact store calls it when a write lacks space. It
// removes unused packages, then unpacked files that nothing runs from, then the packages of earlier versions.
func (k *Keeper) MakeRoom(ctx context.Context, need int64) {
	j, _ := ctx.Value(jobKey{}).(*fetchJob)
	k.mu.Lock()
	mayRemove := k.hasWanted && (j == nil || j.isRequired())
	k.mu.Unlock()
	if !mayRemove || k.lockRemoval(ctx) != nil {
		return
	}
	defer k.unlockRemoval()
	if k.freeUntilFits(ctx, need) {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.shortage = spaceShortage{need, time.Now().Add(requestTTL)}
	k.cfg.Short(true)
}

// freeUntilFits evicts packages, the least valuable first, until the given number of bytes fits on the disk. It reports
// whether it succeeded.
func (k *Keeper) freeUntilFits(ctx context.Context, need int64) bool {
	store, grace := k.cfg.Store, min(pushGrace, k.cfg.Grace)
	if store.Lacks(need, false) > 0 { // another caller may have freed space meanwhile
		k.removeUnused(0, grace)
	}
	if store.Lacks(need, false) == 0 {
		return true
	}

	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		k.log.Warn("find the packages of earlier versions; they stay", "error", err)
	}
	k.logRemoveError(k.removeUnpackedFiles(earlier, grace))
	earlier = slices.DeleteFunc(earlier, func(e Earlier) bool { return k.isNeededNow(e.Digest, grace, true) })

	sizes := map[artifact.Digest]int64{}
	for _, i := range store.List() {
		sizes[i.Digest] = i.Size + i.Unpacked
	}
	for {
		lacks := store.Lacks(need, true)
		n := countOldestToRemove(earlier, sizes, lacks)
		if n == 0 {
			return lacks == 0
		}
		k.logRemoveError(k.removeOldVersionPackages(earlier[:n], grace))
		earlier = earlier[n:]
	}
}

// countOldestToRemove returns how many packages from the front of the list must be deleted to free the missing bytes. The
// count never splits the packages of one app version. It is 0 if deleting them all would not be enough, because that would
// give up rollbacks and gain nothing.
func countOldestToRemove(earlier []Earlier, sizes map[artifact.Digest]int64, missing int64) int {
	if missing <= 0 {
		return 0
	}
	for i, e := range earlier {
		missing -= sizes[e.Digest]
		if missing <= 0 && (i+1 == len(earlier) || earlier[i+1].Applied != e.Applied) {
			return i + 1
		}
	}
	return 0
}

// Prune deletes the packages that no current app version needs, even those uploaded just now, and returns the number of
// bytes freed. It keeps the packages of each app's previous version for a rollback, unless includePrevious is true.
func (k *Keeper) Prune(ctx context.Context, all bool) (int64, error) {
	if err := k.lockRemoval(ctx); err != nil {
		return 0, err
	}
	defer k.unlockRemoval()
	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		return 0, fmt.Errorf("find the packages of earlier versions: %w", err)
	}
	if _, _, informed := k.packagesToKeep(0); !informed {
		return 0, errors.New("prune packages: the agent is starting; try again")
	}

	before := k.cfg.Store.Size()
	k.removeUnused(0, 0)
	err = k.removeUnpackedFiles(earlier, 0)
	err = errors.Join(err, k.removeOldVersionPackages(slices.DeleteFunc(earlier, func(e Earlier) bool { return e.Previous && !all }), 0))

	k.mu.Lock()
	defer k.mu.Unlock()
	k.clearShortageIfOver()
	return max(0, before-k.cfg.Store.Size()), err
}

func (k *Keeper) lockRemoval(ctx context.Context) error {
	select {
	case k.freeing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// unlockRemoval releases the lock of lockRemoval. It also wakes Run, because a package may have become wanted during its
// removal.
func (k *Keeper) unlockRemoval() {
	<-k.freeing
	k.wakeRun()
}

// removeUnpackedFiles removes the unpacked files of earlier versions, and of apps without a copy here.
func (k *Keeper) removeUnpackedFiles(earlier []Earlier, grace time.Duration) error {
	var errs []error
	for _, i := range k.cfg.Store.List() {
		k.mu.Lock()
		assigned := k.assigned[i.Digest]
		k.mu.Unlock()
		live := assigned && !slices.ContainsFunc(earlier, func(e Earlier) bool { return e.Digest == i.Digest })
		if i.Unpacked == 0 || live || k.isNeededNow(i.Digest, grace, false) {
			continue
		}
		if err := k.cfg.Store.RemoveTrees(i.Digest); !errors.As(err, new(*artifact.InUseError)) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// removeOldVersionPackages deletes packages of earlier app versions. It also suspends their prefetch, so that they are not
// downloaded again at once.
func (k *Keeper) removeOldVersionPackages(list []Earlier, grace time.Duration) error {
	var errs []error
	for _, e := range list {
		if k.isNeededNow(e.Digest, grace, true) {
			continue
		}
		k.mu.Lock()
		k.givenUp[e.Digest] = time.Now()
		k.mu.Unlock()
		switch err := k.cfg.Store.Remove(e.Digest); {
		case err == nil:
			k.log.Info("removed a package of an earlier version", "package", e.Digest.Short())
		case !errors.Is(err, artifact.ErrAbsent) && !errors.As(err, new(*artifact.InUseError)):
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// isNeededNow reports whether this host currently needs a package in unpacked form. It is a last check before a deletion,
// because the leader's list of old packages may be stale. With includeArchive, needing only the downloaded archive counts
// too.
func (k *Keeper) isNeededNow(d artifact.Digest, grace time.Duration, packed bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for ref := range k.wanted {
		if ref.Digest == d && (packed || ref.Plain != onlyStored) {
			return true
		}
	}
	at, offered := k.offered[d]
	return packed && offered && time.Since(at) < grace
}

func (k *Keeper) logRemoveError(err error) {
	if err != nil {
		k.log.Warn("remove packages", "error", err)
	}
}

// clearShortageIfOver withdraws the report that packages lack disk space. It does so when the write that failed would now
// fit, or when the report has expired. The report stays while a required download is still blocked. The caller holds mu.
func (k *Keeper) clearShortageIfOver() {
	if k.shortage.until.IsZero() {
		return
	}
	for _, j := range k.running {
		if j.noSpace && j.isRequired() {
			return
		}
	}
	if time.Now().After(k.shortage.until) || k.cfg.Store.Lacks(k.shortage.need, false) == 0 {
		k.shortage = spaceShortage{}
		k.cfg.Short(false)
	}
}

// lowSpaceWindow is how long the disk counts as low on space after each such notification. During that time, packages are
// not prefetched for rollbacks. It is also the minimum time between two cleanups.
const lowSpaceWindow = 15 * time.Second

// FreeSpace asks Run to remove unused packages, because the disk lacks this many bytes. It never blocks.
func (k *Keeper) FreeSpace(lacks int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lowAt = time.Now(); k.hasWanted && time.Since(k.relievedAt) >= lowSpaceWindow {
		k.relievedAt = time.Now()
		select {
		case k.lowSpace <- lacks:
		default:
		}
	}
}

// freeSpaceForAppData evicts packages when app data runs short of disk space: first unused ones, then those of old app
// versions. It frees what it can, even if that is less than requested. The packages of each app's previous version stay, for
// a rollback.
func (k *Keeper) freeSpaceForAppData(ctx context.Context, missing int64) {
	if k.lockRemoval(ctx) != nil {
		return
	}
	defer k.unlockRemoval()
	store, grace := k.cfg.Store, min(pushGrace, k.cfg.Grace)
	goal := store.Size() - missing
	if k.removeUnused(max(goal, 0), grace); store.Size() <= max(goal, 0) {
		return
	}

	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		k.log.Debug("find the packages of earlier versions; they stay", "error", err)
		return
	}
	earlier = slices.DeleteFunc(earlier, func(e Earlier) bool { return e.Previous })
	for len(earlier) > 0 && store.Size() > goal {
		n := 1 // count the packages of the oldest version, which are removed together
		for n < len(earlier) && earlier[n].Applied == earlier[0].Applied {
			n++
		}
		k.logRemoveError(k.removeOldVersionPackages(earlier[:n], grace))
		earlier = earlier[n:]
	}
}
