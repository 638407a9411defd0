package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// Earlier is a package that only a user's rollback can need.
type Earlier struct {
	Digest   artifact.Digest
	Applied  uint64 // orders versions; an image and its own layers have the same value
	Previous bool   // a rollback without a target needs it
}

// shortage is the last write that found no room.
type shortage struct {
	need  int64
	until time.Time // zero: there is none
}

// jobKey is the key of the job in the context of its writes.
type jobKey struct{}

// Offer notes that a package is being pushed, so that it does not give way before the change that
// names it is committed.
func (k *Keeper) Offer(d artifact.Digest) {
	k.mu.Lock()
	_, aged := k.idle[d]
	delete(k.idle, d)
	if k.pinned[d] {
		k.offered[d] = time.Now()
	}
	k.mu.Unlock()
	if aged {
		k.saveAges()
	}
}

// MakeRoom serves as artifact.Config.MakeRoom. Until need bytes fit, it removes unused packages,
// then unpacked files that nothing runs from, then the packages of earlier versions.
func (k *Keeper) MakeRoom(ctx context.Context, need int64) {
	j, _ := ctx.Value(jobKey{}).(*job)
	k.mu.Lock()
	may := k.informed && (j == nil || j.required())
	k.mu.Unlock()
	if !may || k.lock(ctx) != nil {
		return
	}
	defer k.unlock()
	if k.free(ctx, need) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.short = shortage{need, time.Now().Add(askedIn)}
	k.cfg.Short(true)
}

// free reports whether need bytes fit in the end.
func (k *Keeper) free(ctx context.Context, need int64) bool {
	store, grace := k.cfg.Store, min(settling, k.cfg.Grace)
	if store.Lacks(need, false) > 0 { // another caller may have made room
		k.collect(0, grace)
	}
	if store.Lacks(need, false) == 0 {
		return true
	}
	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		k.log.Warn("find the packages of earlier versions; they stay", "error", err)
	}
	k.warn(k.removeTrees(earlier, grace))
	earlier = slices.DeleteFunc(earlier, func(e Earlier) bool { return k.busy(e.Digest, grace, true) })
	sizes := map[artifact.Digest]int64{}
	for _, i := range store.List() {
		sizes[i.Digest] = i.Size + i.Unpacked
	}
	for {
		lacks := store.Lacks(need, true)
		n := oldestFor(earlier, sizes, lacks)
		if n == 0 {
			return lacks == 0
		}
		k.warn(k.removeEarlier(earlier[:n], grace))
		earlier = earlier[n:]
	}
}

// oldestFor returns how many of the oldest packages have to go to free lacks bytes. It does not
// split a version. It returns 0 if all of them are not enough: no rollback is lost in vain.
func oldestFor(earlier []Earlier, sizes map[artifact.Digest]int64, lacks int64) int {
	if lacks <= 0 {
		return 0
	}
	for i, e := range earlier {
		lacks -= sizes[e.Digest]
		if lacks <= 0 && (i+1 == len(earlier) || earlier[i+1].Applied != e.Applied) {
			return i + 1
		}
	}
	return 0
}

// Prune removes all that MakeRoom could remove, however recently it was pushed. Without all, the
// packages for a rollback without a target stay. It returns the bytes that it has freed.
func (k *Keeper) Prune(ctx context.Context, all bool) (int64, error) {
	if err := k.lock(ctx); err != nil {
		return 0, err
	}
	defer k.unlock()
	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		return 0, fmt.Errorf("find the packages of earlier versions: %w", err)
	}
	if _, _, informed := k.needed(0); !informed {
		return 0, errors.New("prune packages: the agent is starting; try again")
	}
	before := k.cfg.Store.Size()
	k.collect(0, 0)
	err = k.removeTrees(earlier, 0)
	err = errors.Join(err, k.removeEarlier(slices.DeleteFunc(earlier, func(e Earlier) bool { return e.Previous && !all }), 0))
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reviewShortage()
	return max(0, before-k.cfg.Store.Size()), err
}

func (k *Keeper) lock(ctx context.Context) error {
	select {
	case k.freeing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// unlock also wakes Run, because a package may have become wanted during its removal.
func (k *Keeper) unlock() {
	<-k.freeing
	k.signal()
}

// removeTrees removes the unpacked files of earlier versions, and of apps without a copy here.
func (k *Keeper) removeTrees(earlier []Earlier, grace time.Duration) error {
	var errs []error
	for _, i := range k.cfg.Store.List() {
		k.mu.Lock()
		assigned := k.assigned[i.Digest]
		k.mu.Unlock()
		live := assigned && !slices.ContainsFunc(earlier, func(e Earlier) bool { return e.Digest == i.Digest })
		if i.Unpacked == 0 || live || k.busy(i.Digest, grace, false) {
			continue
		}
		if err := k.cfg.Store.RemoveTrees(i.Digest); !errors.As(err, new(*artifact.InUseError)) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// removeEarlier removes packages of earlier versions, and keeps them from being fetched as spares.
func (k *Keeper) removeEarlier(list []Earlier, grace time.Duration) error {
	var errs []error
	for _, e := range list {
		if k.busy(e.Digest, grace, true) {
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

// busy reports whether this host needs the unpacked files of a package now, whatever the leader
// has said. With packed, a need for the package itself counts too.
func (k *Keeper) busy(d artifact.Digest, grace time.Duration, packed bool) bool {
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

func (k *Keeper) warn(err error) {
	if err != nil {
		k.log.Warn("remove packages", "error", err)
	}
}

// reviewShortage ends the shortage once no job waits for space, and the refused write would fit
// or was not repeated for a while. It is called with mu held.
func (k *Keeper) reviewShortage() {
	if k.short.until.IsZero() {
		return
	}
	for _, j := range k.running {
		if j.noSpace && j.required() {
			return
		}
	}
	if time.Now().After(k.short.until) || k.cfg.Store.Lacks(k.short.need, false) == 0 {
		k.short = shortage{}
		k.cfg.Short(false)
	}
}

// lowLasts is how long a call of FreeSpace keeps spare packages from being fetched, and the least time
// between two removals for it.
const lowLasts = 15 * time.Second

// FreeSpace has Run remove unused packages, because the disk lacks so many bytes. It never blocks.
func (k *Keeper) FreeSpace(lacks int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lowAt = time.Now(); k.informed && time.Since(k.relievedAt) >= lowLasts {
		k.relievedAt = time.Now()
		select {
		case k.low <- lacks:
		default:
		}
	}
}

// relieve frees up to lacks bytes, in the order of MakeRoom. It takes what it can get, because the
// space is for the data of apps. The packages for a rollback without a target stay.
func (k *Keeper) relieve(ctx context.Context, lacks int64) {
	if k.lock(ctx) != nil {
		return
	}
	defer k.unlock()
	store, grace := k.cfg.Store, min(settling, k.cfg.Grace)
	goal := store.Size() - lacks
	if k.collect(max(goal, 0), grace); store.Size() <= max(goal, 0) {
		return
	}

	earlier, err := k.cfg.Earlier(ctx)
	if err != nil {
		k.log.Debug("find the packages of earlier versions; they stay", "error", err)
		return
	}
	earlier = slices.DeleteFunc(earlier, func(e Earlier) bool { return e.Previous })
	for len(earlier) > 0 && store.Size() > goal {
		n := 1 // the packages of the oldest version
		for n < len(earlier) && earlier[n].Applied == earlier[0].Applied {
			n++
		}
		k.warn(k.removeEarlier(earlier[:n], grace))
		earlier = earlier[n:]
	}
}
