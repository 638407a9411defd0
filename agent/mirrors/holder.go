//go:build linux

package mirrors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	// longPauses is how many mirror updates in a row must pause the copy for more than half of max_pause before that is
	// reported.
	longPauses = 3
	// failureGrace is how long the updates of a mirror may fail, for example because the source host is unreachable, before
	// that is reported. It is long enough for that host's agent to restart.
	failureGrace = 30 * time.Second
)

// holder maintains one mirror on this host. It updates the mirror from the source host, verifies its checksums and backs it
// up.
type holder struct {
	k   *Keeper
	key mirrorKey

	stop        context.CancelFunc
	stopped     <-chan struct{}
	roundLock   chan struct{} // capacity 1; a lock that is held while the mirror is updated or audited
	wakeRounds  chan struct{} // cap 1: wakes runRounds
	wakeBackups chan struct{} // cap 1: wakes the backupSeries

	mu             sync.Mutex
	users          sync.WaitGroup // goroutines that use the mirror; none may be added after close has begun
	ended          bool
	mirror         *transfer.Mirror // nil until it is open
	order          topology.MirrorOrder
	obs            topology.MirrorObs
	requestedSince int64     // ID of the leader's latest request for an immediate update
	failingSince   time.Time // when the mirror's updates began to fail; zero if the last one succeeded
	compareAll     bool      // the next update reads all files on both hosts
	longPauseCount int       // pauses in a row that have needed more than half of max_pause

	endBackup context.CancelCauseFunc // cancels the most recent restic run
}

func startHolder(ctx context.Context, k *Keeper, o topology.MirrorOrder) *holder {
	ctx, stop := context.WithCancel(ctx)
	h := &holder{
		k: k, key: keyOf(o), order: o, stop: stop, stopped: ctx.Done(), obs: topology.MirrorObs{Copy: o.Copy, ID: o.Holder.ID},
		roundLock: make(chan struct{}, 1), wakeRounds: make(chan struct{}, 1), wakeBackups: make(chan struct{}, 1), endBackup: func(error) {},
	}
	// Open the mirror now, so that the first report shows its stored state. An error here will surface in the first update.
	if _, done, err := h.acquireMirror(); err == nil {
		done()
	}
	last := h.backupSeries().loadLastBackupRecord()
	h.users.Go(func() { h.runRounds(ctx) })
	h.users.Go(func() { h.runAudits(ctx) })
	h.users.Go(func() { h.backupSeries().run(ctx, last) })
	return h
}

var errHolderStopped = errors.New("this host no longer holds the mirror")

// acquireMirror returns the mirror, and opens it if necessary. It stays open until done is called.
func (h *holder) acquireMirror() (m *transfer.Mirror, done func(), err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return nil, nil, errHolderStopped
	}
	if h.mirror == nil {
		if h.mirror, err = transfer.OpenMirror(transfer.MirrorConfig{Dir: h.k.mirrorDir(h.key)}); err != nil {
			return nil, nil, err
		}
	}
	h.users.Add(1)
	return h.mirror, h.users.Done, nil
}

// close stops all work on the mirror, and closes it.
func (h *holder) close() {
	h.mu.Lock()
	h.ended = true
	h.mu.Unlock()
	h.stop()
	h.users.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mirror != nil {
		_ = h.mirror.Close() // an error loses nothing, because the mirror's state is already on disk
		h.mirror = nil
	}
}

// contextUntilStopped returns a context that is also cancelled when this host stops maintaining the mirror.
func (h *holder) contextUntilStopped(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case <-h.stopped:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

func (h *holder) update(o topology.MirrorOrder) {
	h.mu.Lock()
	before := h.order
	h.order = o
	h.mu.Unlock()
	if o.Mirror != before.Mirror || o.Data != before.Data {
		wakeup.Send(h.wakeRounds)
	}
	wakeup.Send(h.wakeBackups)
}

func (h *holder) currentOrder() topology.MirrorOrder {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.order
}

// updateStatus applies change to the reported state, and calls Config.Changed.
func (h *holder) updateStatus(change func(*topology.MirrorObs)) {
	h.mu.Lock()
	backup := h.obs.Backup.Failing
	change(&h.obs)
	h.obs.Failing, h.obs.Backup.Failing = failingSince(h.obs.Failing, h.obs.Why), failingSince(backup, h.obs.Backup.Why)
	h.mu.Unlock()
	h.k.cfg.Changed()
}

// failingSince returns the next value of MirrorObs.Failing: 0 if why is empty, and otherwise the start of the failure in
// Unix milliseconds.
func failingSince(since int64, why string) int64 {
	if why == "" {
		return 0
	}
	return cmp.Or(since, time.Now().UnixMilli())
}

// state describes the mirror as of its last completed update, and reports whether it has had one.
func (h *holder) state() (transfer.MirrorState, bool) {
	m, done, err := h.acquireMirror()
	if err != nil {
		return transfer.MirrorState{}, false
	}
	defer done()
	return m.State()
}

func (h *holder) report() topology.MirrorObs {
	h.mu.Lock()
	defer h.mu.Unlock()
	obs := h.obs
	if h.mirror == nil {
		return obs
	}
	if st, whole := h.mirror.State(); whole {
		obs.Taken, obs.Serial, obs.Bytes, obs.PauseMS = st.Taken.UnixMilli(), st.Serial, st.Bytes, st.Pause.Milliseconds()
		obs.Lineage, obs.Emptied = topology.ParseLineage(st.Label), topology.DirSet(st.Emptied)
	} else {
		obs.Done, obs.Total = h.mirror.Progress()
	}
	return obs
}

// runRounds updates the mirror again and again, with a wait in between, until ctx ends.
func (h *holder) runRounds(ctx context.Context) {
	for b := (backoff{}); ctx.Err() == nil; {
		begun, first := time.Now(), h.report().Taken == 0
		err := h.runRound(ctx)
		h.awaitRound(ctx, b.nextWait(err, first, time.Since(begun), h.currentOrder().Mirror.Every.Std()))
	}
}

// awaitRound sleeps until the mirror's next update is due, or until it is woken. In a group of mirrors that are updated
// together, the first one triggers the update for all. The other members therefore ignore the delay, unless they have a
// failed update to retry.
func (h *holder) awaitRound(ctx context.Context, delay time.Duration) {
	for {
		since := time.Now()
		if waitForSignal(ctx, h.wakeRounds, delay); time.Since(since) < delay || h.mirrorsUpdatedTogether()[0] == h || h.isFailing() {
			return
		}
	}
}

func (h *holder) isFailing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.failingSince.IsZero()
}

// isPersistentFailure reports whether a mirror update has failed for a reason that a quick retry will not fix, such as a
// full disk.
func isPersistentFailure(err error) bool {
	return errors.As(err, new(*transfer.PauseError)) || errors.As(err, new(*transfer.RoomError)) || errors.As(err, new(*transfer.EmptiedError)) ||
		errors.Is(err, transfer.ErrHomeFull)
}

var errRecovering = errors.New("a copy starts from it")

func (h *holder) lockRounds(ctx context.Context) error {
	select {
	case h.roundLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *holder) unlockRounds() { <-h.roundLock }

// runRound updates the mirror once, with data captured after this call began. Mirrors that are updated together with it (see
// mirrorsUpdatedTogether) are captured at the same instant.
func (h *holder) runRound(ctx context.Context) error {
	ctx, release := h.contextUntilStopped(ctx)
	defer release()
	members, err := h.lockJointMembers(ctx)
	if err != nil {
		return err
	}
	defer unlockAll(members)

	if len(members) > 1 {
		return runJointRound(ctx, members)[slices.Index(members, h)]
	}
	hadJoined := h.mayUpdateJointly()
	err = h.fetchAndRecord(ctx, nil)
	// This mirror can now be updated together with those of related apps. Do so at once, so that all of them hold data from
	// the same instant.
	if err == nil && !hadJoined && len(h.mirrorsUpdatedTogether()) > 1 {
		wakeup.Send(h.wakeRounds)
	}
	return err
}

// fetchAndRecord updates the mirror once, and records the result for the host's report. The group is non-nil if several
// mirrors are being updated together. A failure is then not recorded, because another mirror may have caused it. The caller
// holds updateLock.
func (h *holder) fetchAndRecord(ctx context.Context, joint *jointRound) error {
	begun, before := time.Now(), h.report()
	h.mu.Lock()
	asked, compare := h.requestedSince, h.compareAll
	h.mu.Unlock()
	err := h.fetchRound(ctx, h.currentOrder(), compare, joint)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		h.k.cfg.Logger.Debug("mirror a copy", "copy", h.key.copy.String(), "joint", joint != nil, "error", err)
	}
	if err != nil && joint != nil {
		return err
	}

	why := h.k.describeFailure(h.currentOrder(), err)
	pause := h.lastPauseDuration(err)
	h.updateStatus(func(o *topology.MirrorObs) {
		h.trackLongPauses(pause)
		switch {
		case err == nil:
			h.failingSince, o.Why, o.Full, o.Served = time.Time{}, "", false, asked
			if h.compareAll = h.compareAll && !compare; before.Taken != 0 && !compare { // the duration of an update that reads all files does not predict the next one's
				o.TookMS = time.Since(begun).Milliseconds()
			}
		case errors.Is(err, transfer.ErrNoSource) && before.Taken == 0: // the copy has yet to start
		case h.failingSince.IsZero() && !isPersistentFailure(err):
			h.failingSince = begun
		case isPersistentFailure(err) || time.Since(h.failingSince) >= failureGrace:
			o.Why, o.Full, o.Served = why, errors.As(err, new(*transfer.RoomError)), asked
		}
	})

	if after := h.report(); after.Why != before.Why && after.Why != "" {
		h.k.cfg.Logger.Warn("a mirror is not kept up to date", "copy", h.key.copy.String(), "why", after.Why)
	}
	if err == nil && before.Taken == 0 {
		wakeup.Send(h.wakeBackups)
	}
	return err
}

// lastPauseDuration returns how long the last mirror update needed to suspend the app to get a consistent snapshot. It
// returns 0 if there was no pause or its length is unknown.
func (h *holder) lastPauseDuration(err error) time.Duration {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return e.Needed
	}
	if st, whole := h.state(); whole && err == nil {
		return st.Pause
	}
	return 0
}

// trackLongPauses flags a mirror whose updates come close to suspending the app for too long. It does so when several in a
// row have needed more than half of max_pause. The caller holds mu.
func (h *holder) trackLongPauses(pause time.Duration) {
	switch {
	case pause == 0:
	case pause <= h.order.Mirror.MaxPause.Std()/2:
		h.longPauseCount, h.obs.LongPauseMS = 0, 0
	default:
		if h.longPauseCount++; h.longPauseCount >= longPauses {
			h.obs.LongPauseMS = pause.Milliseconds()
		}
	}
}

// isMirrorUsedForRecovery reports whether a transfer is using this mirror to recover its copy.
func (k *Keeper) isMirrorUsedForRecovery(o topology.MirrorOrder) bool {
	s, _ := k.currentAssignments()
	return slices.ContainsFunc(s.Transfers, func(x topology.TransferOrder) bool {
		return x.App == o.Copy.App && x.N == o.Copy.N && x.Source.Holder == o.Holder
	})
}

var errNoAncestor = errors.New("the mirror has writes that the home lacks")

// fetchRound updates the mirror from the source host. It does not overwrite a mirror that has writes which the source lacks.
// Instead it moves that data aside and starts a new mirror. When several mirrors are updated together, it just fails in that
// case.
func (h *holder) fetchRound(ctx context.Context, o topology.MirrorOrder, compare bool, joint *jointRound) error {
	if h.k.isMirrorUsedForRecovery(o) {
		return errRecovering
	}
	m, done, err := h.acquireMirror()
	if err != nil {
		return err
	}
	defer done()

	client, url, err := h.k.cfg.Home(o)
	if err != nil {
		return err
	}

	// The files belong to the agent's user. The driver gives them to the copy's user when the copy starts.
	owner, round := h.k.cfg.Owner, transfer.RoundConfig{Client: client, URL: url, Volumes: o.Volumes, Compare: compare}
	round.Accept = func(held transfer.MirrorState, label string) error {
		if !owner.Overwrites(h.currentOrder(), held, topology.ParseLineage(label)) {
			return errNoAncestor
		}
		return nil
	}
	if joint != nil {
		return joint.fetch(ctx, m, round)
	}
	if _, err = m.Round(ctx, round); !errors.Is(err, errNoAncestor) || owner.Promised(h.key.copy, h.key.id) || h.k.isMirrorUsedForRecovery(o) {
		return err
	}

	// The mirror has writes that the source host lacks. Keep its data in removed/, and start a new, empty mirror.
	if err := m.Surrender(ctx, func(tree string, st transfer.MirrorState) error { return owner.SetMirrorAside(h.key.copy, tree, st) }); err != nil {
		return fmt.Errorf("%w; set it aside: %w", errNoAncestor, err)
	}
	h.k.cfg.Changed()
	_, err = m.Round(ctx, round)
	return err
}

// describeFailure formats the error of a mirror update for users, with a remedy where one is known.
func (k *Keeper) describeFailure(o topology.MirrorOrder, err error) string {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return fmt.Sprintf("a round would pause the copy for longer than max_pause = %s; back up a dump instead, keep the data on XFS or Btrfs, or raise max_pause", e.Limit)
	}
	if e, ok := errors.AsType[*transfer.RoomError](err); ok {
		return k.cfg.Owner.NoRoom(e)
	}
	if e, ok := errors.AsType[*transfer.EmptiedError](err); ok {
		return fmt.Sprintf("its directory %s is empty or missing on %s, so the mirror keeps its files; if that is intended, put a file there", e.Volume, o.Home)
	}
	return fmt.Sprintf("fetch it from host %s: %v", o.Home, err)
}

// waitForSignal waits until a signal arrives, d has passed or ctx ends.
func waitForSignal(ctx context.Context, signal <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-signal:
	case <-t.C:
	}
}
