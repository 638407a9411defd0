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
	// longPauses is how many rounds in a row must pause the copy for long before that is reported.
	longPauses = 3
	// failureGrace is how long rounds may fail, as with an unreachable home, before that is reported. A restart of the
	// home's agent takes less time.
	failureGrace = 30 * time.Second
)

// holder maintains one mirror on this host: it runs the mirror's rounds, audits and backups.
type holder struct {
	k   *Keeper
	key mirrorKey

	stop        context.CancelFunc
	stopped     <-chan struct{}
	roundLock   chan struct{} // cap 1: held during a round
	wakeRounds  chan struct{} // cap 1: wakes runRounds
	wakeBackups chan struct{} // cap 1: wakes the backupSeries

	mu             sync.Mutex
	users          sync.WaitGroup // of mirror; none is added once ended is set
	ended          bool
	mirror         *transfer.Mirror // nil until it is open
	order          topology.MirrorOrder
	obs            topology.MirrorObs
	requestedSince int64     // topology.CopyRest.Since of the last round that the leader has asked for
	failingSince   time.Time // since when rounds fail; zero: the last one did not
	compareAll     bool      // the next round reads all files on both hosts
	longPauseCount int       // pauses in a row that have needed more than half of max_pause

	endBackup context.CancelCauseFunc // of the last run of restic
}

func startHolder(ctx context.Context, k *Keeper, o topology.MirrorOrder) *holder {
	ctx, stop := context.WithCancel(ctx)
	h := &holder{
		k: k, key: keyOf(o), order: o, stop: stop, stopped: ctx.Done(), obs: topology.MirrorObs{Copy: o.Copy, ID: o.Holder.ID},
		roundLock: make(chan struct{}, 1), wakeRounds: make(chan struct{}, 1), wakeBackups: make(chan struct{}, 1), endBackup: func(error) {},
	}
	if _, done, err := h.acquireMirror(); err == nil { // opened now so that the first report has the stored state; a round reports any error
		done()
	}
	last := h.backupSeries().loadLast()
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
		_ = h.mirror.Close() // its state is on disk
		h.mirror = nil
	}
}

// untilStopped returns a context that is also cancelled when the holder stops.
func (h *holder) untilStopped(ctx context.Context) (context.Context, func()) {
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

// state returns the last whole state of the mirror, and reports whether there is one.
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

// runRounds runs rounds until ctx ends.
func (h *holder) runRounds(ctx context.Context) {
	for b := (backoff{}); ctx.Err() == nil; {
		begun, first := time.Now(), h.report().Taken == 0
		err := h.runRound(ctx)
		h.awaitRound(ctx, b.nextWait(err, first, time.Since(begun), h.currentOrder().Mirror.Every.Std()))
	}
}

// awaitRound waits for a signal, or until the next round is due. Of the mirrors with joint rounds, only the first has a
// schedule, and any that must repeat a failed round.
func (h *holder) awaitRound(ctx context.Context, delay time.Duration) {
	for {
		since := time.Now()
		if waitForSignal(ctx, h.wakeRounds, delay); time.Since(since) < delay || h.jointMembers()[0] == h || h.isFailing() {
			return
		}
	}
}

func (h *holder) isFailing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.failingSince.IsZero()
}

// isPersistent reports whether a round has failed for a reason that a quick retry does not fix.
func isPersistent(err error) bool {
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

// runRound updates the mirror to a state that the copy has after this call. The other mirrors of its set get the same instant.
func (h *holder) runRound(ctx context.Context) error {
	ctx, release := h.untilStopped(ctx)
	defer release()
	members, err := h.lockJointMembers(ctx)
	if err != nil {
		return err
	}
	defer unlockAll(members)

	if len(members) > 1 {
		return runJointRound(ctx, members)[slices.Index(members, h)]
	}
	hadJoined := h.mayJoin()
	err = h.fetchAndRecord(ctx, nil)
	if err == nil && !hadJoined && len(h.jointMembers()) > 1 { // its set has different instants until the next round
		wakeup.Send(h.wakeRounds)
	}
	return err
}

// fetchAndRecord runs a round, alone if joint is nil, and records the result for the report. A failed joint round is not
// recorded, because another mirror may be the cause. The caller holds roundLock.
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
	pause := h.pauseOf(err)
	h.updateStatus(func(o *topology.MirrorObs) {
		h.notePause(pause)
		switch {
		case err == nil:
			h.failingSince, o.Why, o.Full, o.Served = time.Time{}, "", false, asked
			if h.compareAll = h.compareAll && !compare; before.Taken != 0 && !compare { // a round over all files says nothing about the next
				o.TookMS = time.Since(begun).Milliseconds()
			}
		case errors.Is(err, transfer.ErrNoSource) && before.Taken == 0: // the copy has yet to start
		case h.failingSince.IsZero() && !isPersistent(err):
			h.failingSince = begun
		case isPersistent(err) || time.Since(h.failingSince) >= failureGrace:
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

// pauseOf returns how long the last round had to pause the copy, or 0 if there was no pause or it is not known.
func (h *holder) pauseOf(err error) time.Duration {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return e.Needed
	}
	if st, whole := h.state(); whole && err == nil {
		return st.Pause
	}
	return 0
}

// notePause counts consecutive pauses above half of max_pause, and reports them once there are longPauses. It is called with
// mu held.
func (h *holder) notePause(pause time.Duration) {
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

// recoversFrom reports whether a transfer is using this mirror to recover its copy.
func (k *Keeper) recoversFrom(o topology.MirrorOrder) bool {
	s, _ := k.currentAssignments()
	return slices.ContainsFunc(s.Transfers, func(x topology.TransferOrder) bool {
		return x.App == o.Copy.App && x.N == o.Copy.N && x.Source.Holder == o.Holder
	})
}

var errNoAncestor = errors.New("the mirror has writes that the home lacks")

// fetchRound runs one round. If the Owner forbids overwriting the mirror, a round that runs alone sets the mirror aside and
// starts a new one.
func (h *holder) fetchRound(ctx context.Context, o topology.MirrorOrder, compare bool, joint *jointRound) error {
	if h.k.recoversFrom(o) {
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
	if _, err = m.Round(ctx, round); !errors.Is(err, errNoAncestor) || owner.Promised(h.key.copy, h.key.id) || h.k.recoversFrom(o) {
		return err
	}

	// The mirror has writes that the home lacks: keep it in removed/, and start again from nothing.
	if err := m.Surrender(ctx, func(tree string, st transfer.MirrorState) error { return owner.SetMirrorAside(h.key.copy, tree, st) }); err != nil {
		return fmt.Errorf("%w; set it aside: %w", errNoAncestor, err)
	}
	h.k.cfg.Changed()
	_, err = m.Round(ctx, round)
	return err
}

// describeFailure formats the error of a round for users, with a remedy where one is known.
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
