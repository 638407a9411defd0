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
	Applied  uint64 // sort key of the app version; an image and its own layers have the same value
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

// MakeRoom frees disk space until need bytes fit; it serves as artifact.Config.MakeRoom. It removes unused packages, then
// unpacked files that nothing runs from, then the packages of earlier versions.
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

// freeUntilFits removes packages in the order that MakeRoom describes, and reports whether need bytes fit afterwards.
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

// countOldestToRemove returns how many of the oldest packages in earlier must be removed to free the missing bytes. It
// removes the packages of a version together. It returns 0 if even all of them are not enough, so that no rollback is lost
// in vain.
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

// Prune removes everything that MakeRoom could remove, however recently it was pushed. Unless all is set, the packages for a
// rollback to the previous version stay. It returns the bytes that it has freed.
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

// removeOldVersionPackages removes packages of earlier versions, and keeps them from being fetched as spares.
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

// isNeededNow reports whether this host needs the unpacked files of a package now, whatever the leader has said. If packed
// is set, a need for the stored package itself counts too.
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

// clearShortageIfOver ends the reported shortage of space once no job waits for space, and the refused write would now fit or was
// not repeated for a while. It is called with mu held.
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

// lowSpaceWindow is how long a call of FreeSpace keeps spare packages from being fetched. It is also the shortest time
// between two removals for FreeSpace.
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

// freeSpaceForAppData frees up to the missing bytes for the data of apps: first unused packages, then those of earlier versions.
// Unlike MakeRoom, it also removes packages if that frees only a part. The packages for a rollback to the previous version
// stay.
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
