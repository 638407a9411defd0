//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

const (
	// longPauses is how many rounds in a row must pause the copy for more than half of max_pause before that is
	// reported.
	longPauses = 3
	// failureGrace is how long the rounds of a mirror may fail, for example because the home is unreachable, before
	// that is reported. It is long enough for that host's agent to restart.
	failureGrace = 30 * time.Second
)

// localMirror maintains one mirror on this host. It updates the mirror from the home, verifies its checksums and backs it
// up.
type localMirror struct {
	manager *Manager
	key     mirrorKey

	stop        context.CancelFunc
	stopped     <-chan struct{}
	roundLock   chan struct{} // capacity 1; a lock that is held while the mirror is updated or audited
	wakeRounds  chan struct{} // cap 1: wakes runRounds
	wakeBackups chan struct{} // cap 1: wakes the backups.Loop

	mu             sync.Mutex
	users          sync.WaitGroup // goroutines that use the mirror; none may be added after close has begun
	ended          bool
	mirror         *transfer.Mirror // nil until it is open
	assignment     state.MirrorOrder
	obs            state.MirrorObs
	requestedSince int64     // ID of the leader's latest request for an immediate round
	failingSince   time.Time // when the mirror's rounds began to fail; zero if the last one succeeded
	compareAll     bool      // the next round reads all files on both hosts
	longPauseCount int       // pauses in a row that have needed more than half of max_pause
	// failedGroupRounds counts the joint rounds in a row that have failed.
	failedGroupRounds int

	endBackup context.CancelCauseFunc // cancels the most recent restic run
}

func startLocalMirror(ctx context.Context, k *Manager, assignment state.MirrorOrder) *localMirror {
	ctx, stop := context.WithCancel(ctx)
	h := &localMirror{
		manager: k, key: mirrorKeyOf(assignment), assignment: assignment, stop: stop,
		stopped: ctx.Done(), obs: state.MirrorObs{Copy: assignment.Copy, ID: assignment.Holder.ID},
		roundLock: make(chan struct{}, 1), wakeRounds: make(chan struct{}, 1), wakeBackups: make(chan struct{}, 1), endBackup: func(error) {},
	}
	// Open the mirror now, so that the first report shows its stored state. An error here will surface in the first round.
	if _, done, err := h.acquireMirror(); err == nil {
		done()
	}
	last := h.backupLoop().LastRecord()
	h.users.Go(func() { h.runRounds(ctx) })
	h.users.Go(func() { h.runChecksumAudits(ctx) })
	h.users.Go(func() { h.backupLoop().Run(ctx, last) })
	return h
}

var errMirrorStopped = errors.New("this host no longer holds the mirror")

// acquireMirror returns the mirror, and opens it if necessary. It stays open until done is called.
func (l *localMirror) acquireMirror() (m *transfer.Mirror, done func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return nil, nil, errMirrorStopped
	}
	if l.mirror == nil {
		if l.mirror, err = transfer.OpenMirror(transfer.MirrorConfig{Dir: l.manager.mirrorDir(l.key)}); err != nil {
			return nil, nil, err
		}
	}
	l.users.Add(1)
	return l.mirror, l.users.Done, nil
}

// close stops all work on the mirror, and closes it.
func (l *localMirror) close() {
	l.mu.Lock()
	l.ended = true
	l.mu.Unlock()
	l.stop()
	l.users.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mirror != nil {
		_ = l.mirror.Close() // an error loses nothing, because the mirror's state is already on disk
		l.mirror = nil
	}
}

// contextUntilStopped returns a context that is also cancelled when this host stops maintaining the mirror.
func (l *localMirror) contextUntilStopped(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case <-l.stopped:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

func (l *localMirror) setAssignment(o state.MirrorOrder) {
	l.mu.Lock()
	before := l.assignment
	l.assignment = o
	l.mu.Unlock()
	if o.Home != before.Home { // the failures of the former home say nothing about the new one, which gets the whole failureGrace
		l.updateStatus(func(obs *state.MirrorObs) { l.failingSince, obs.Why = time.Time{}, "" })
	}
	if o.Mirror != before.Mirror || o.Data != before.Data {
		wakeup.Send(l.wakeRounds)
	}
	wakeup.Send(l.wakeBackups)
}

func (l *localMirror) currentAssignment() state.MirrorOrder {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assignment
}

// updateStatus applies change to the reported state, and calls Config.Changed.
func (l *localMirror) updateStatus(change func(*state.MirrorObs)) {
	l.mu.Lock()
	backup := l.obs.Backup.Failing
	change(&l.obs)
	l.obs.Failing, l.obs.Backup.Failing = backups.FailingSince(l.obs.Failing, l.obs.Why), backups.FailingSince(backup, l.obs.Backup.Why)
	l.mu.Unlock()
	l.manager.cfg.Changed()
}

// state describes the mirror as of its last completed round, and reports whether it has had one.
func (l *localMirror) state() (transfer.MirrorState, bool) {
	m, done, err := l.acquireMirror()
	if err != nil {
		return transfer.MirrorState{}, false
	}
	defer done()
	return m.State()
}

func (l *localMirror) report() state.MirrorObs {
	l.mu.Lock()
	defer l.mu.Unlock()
	obs := l.obs
	if l.mirror == nil {
		return obs
	}
	if st, whole := l.mirror.State(); whole {
		obs.Taken, obs.Serial, obs.Bytes, obs.PauseMS = st.Taken.UnixMilli(), st.Serial, st.Bytes, st.Pause.Milliseconds()
		obs.Lineage, obs.Emptied = topology.ParseLineage(st.Label), topology.DirSet(st.Emptied)
	} else {
		obs.Done, obs.Total = l.mirror.Progress()
	}
	return obs
}

// runRounds updates the mirror again and again, with a wait in between, until ctx ends.
func (l *localMirror) runRounds(ctx context.Context) {
	for b, home := (backoff{}), ""; ctx.Err() == nil; {
		if now := l.currentAssignment().Home; now != home {
			b, home = backoff{}, now
		}
		begun, first := time.Now(), l.report().Taken == 0
		err := l.updateOnce(ctx)
		l.awaitNextRound(ctx, b.nextWait(err, first, time.Since(begun), l.currentAssignment().Mirror.Every.Std()))
	}
}

// awaitNextRound sleeps until the mirror's next round is due, or until it is woken. In a group of mirrors that are updated
// together, the first one triggers the round for all. The other members therefore ignore the delay, unless they have a
// failed round to retry.
func (l *localMirror) awaitNextRound(ctx context.Context, delay time.Duration) {
	for {
		since := time.Now()
		if wakeup.Wait(ctx, l.wakeRounds, delay); time.Since(since) < delay || l.mirrorsUpdatedTogether()[0] == l || l.isFailing() {
			return
		}
	}
}

func (l *localMirror) isFailing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.failingSince.IsZero()
}

// isPersistentFailure reports whether a round has failed for a reason that a quick retry will not fix, such as a
// full disk.
func isPersistentFailure(err error) bool {
	return errors.As(err, new(*transfer.PauseError)) || errors.As(err, new(*transfer.FreeSpaceError)) || errors.As(err, new(*transfer.EmptiedError)) ||
		errors.Is(err, transfer.ErrSourceDiskFull)
}

var errRecovering = errors.New("a copy starts from it")

func (l *localMirror) lockRounds(ctx context.Context) error {
	select {
	case l.roundLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *localMirror) unlockRounds() { <-l.roundLock }

// updateOnce updates the mirror once, with data captured after this call began. Mirrors that are updated together with it (see
// mirrorsUpdatedTogether) are captured at the same instant.
func (l *localMirror) updateOnce(ctx context.Context) error {
	ctx, release := l.contextUntilStopped(ctx)
	defer release()
	members, err := l.lockRoundGroup(ctx)
	if err != nil {
		return err
	}
	defer unlockAll(members)

	if len(members) > 1 {
		return updateMirrorsTogether(ctx, members)[slices.Index(members, l)]
	}
	hadJoined := l.canJoinGroupRound()
	if l.report().Apart != "" { // the mirror has no joint rounds any more
		recordGroupRound(members, nil)
	}
	err = l.updateAndRecordResult(ctx, nil)
	// This mirror can now be updated together with those of related apps. Do so at once, so that all of them hold data from
	// the same instant.
	if err == nil && !hadJoined && len(l.mirrorsUpdatedTogether()) > 1 {
		wakeup.Send(l.wakeRounds)
	}
	return err
}

// updateAndRecordResult updates the mirror once, and records the result for the host's report. The group is non-nil if several
// mirrors are being updated together. A failure is then not recorded, because another mirror may have caused it. The caller
// holds roundLock.
func (l *localMirror) updateAndRecordResult(ctx context.Context, group *mirrorGroupRound) error {
	begun, before := time.Now(), l.report()
	l.mu.Lock()
	asked, compare := l.requestedSince, l.compareAll
	l.mu.Unlock()
	err := l.fetchRound(ctx, l.currentAssignment(), compare, group)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		l.manager.cfg.Logger.Debug("mirror a copy", "copy", l.key.copy.String(), "joint", group != nil, "error", err)
	}
	if err != nil && group != nil {
		return err
	}

	why := l.manager.describeRoundFailure(l.currentAssignment(), err)
	pause := l.lastAppPauseDuration(err)
	l.updateStatus(func(o *state.MirrorObs) {
		l.trackLongPauses(pause)
		switch {
		case err == nil:
			l.failingSince, o.Why, o.Full, o.Served = time.Time{}, "", false, asked
			if l.compareAll = l.compareAll && !compare; before.Taken != 0 && !compare { // the duration of a round that reads all files does not predict the next one's
				o.TookMS = time.Since(begun).Milliseconds()
			}
		case errors.Is(err, transfer.ErrNoSource) && before.Taken == 0: // the copy has yet to start
		case l.failingSince.IsZero() && !isPersistentFailure(err):
			l.failingSince = begun
		case isPersistentFailure(err) || time.Since(l.failingSince) >= failureGrace:
			o.Why, o.Full, o.Served = why, errors.As(err, new(*transfer.FreeSpaceError)), asked
		}
	})

	if after := l.report(); after.Why != before.Why && after.Why != "" {
		l.manager.cfg.Logger.Warn("a mirror is not kept up to date", "copy", l.key.copy.String(), "why", after.Why)
	}
	if err == nil && before.Taken == 0 {
		wakeup.Send(l.wakeBackups)
	}
	return err
}

// lastAppPauseDuration returns how long the last round needed to suspend the app to get a consistent snapshot. It
// returns 0 if there was no pause or its length is unknown.
func (l *localMirror) lastAppPauseDuration(roundErr error) time.Duration {
	if e, ok := errors.AsType[*transfer.PauseError](roundErr); ok {
		return e.Needed
	}
	if st, whole := l.state(); whole && roundErr == nil {
		return st.Pause
	}
	return 0
}

// trackLongPauses flags a mirror whose rounds come close to suspending the app for too long. It does so when several in a
// row have needed more than half of max_pause. The caller holds mu.
func (l *localMirror) trackLongPauses(pause time.Duration) {
	switch {
	case pause == 0:
	case pause <= l.assignment.Mirror.MaxPause.Std()/2:
		l.longPauseCount, l.obs.LongPauseMS = 0, 0
	default:
		if l.longPauseCount++; l.longPauseCount >= longPauses {
			l.obs.LongPauseMS = pause.Milliseconds()
		}
	}
}

// isMirrorUsedForRecovery reports whether a transfer is using this mirror to recover its copy.
func (mgr *Manager) isMirrorUsedForRecovery(assignment state.MirrorOrder) bool {
	s, _ := mgr.currentAssignments()
	return slices.ContainsFunc(s.Transfers, func(x state.TransferOrder) bool {
		return x.App == assignment.Copy.App && x.N == assignment.Copy.N && x.Source.Holder == assignment.Holder
	})
}

var errNoAncestor = errors.New("the mirror has writes that the home lacks")

// fetchRound updates the mirror from the home. It does not overwrite a mirror that has writes which the source lacks.
// Instead it moves that data aside and starts a new mirror. When several mirrors are updated together, it just fails in that
// case.
func (l *localMirror) fetchRound(ctx context.Context, o state.MirrorOrder, compareAllFiles bool, group *mirrorGroupRound) error {
	if l.manager.isMirrorUsedForRecovery(o) {
		return errRecovering
	}
	m, done, err := l.acquireMirror()
	if err != nil {
		return err
	}
	defer done()

	client, url, err := l.manager.cfg.Home(o)
	if err != nil {
		return err
	}

	// The files belong to the agent's user. The driver gives them to the copy's user when the copy starts.
	owner, round := l.manager.cfg.Owner, transfer.UpdateConfig{Client: client, URL: url, Volumes: o.Volumes, Compare: compareAllFiles}
	round.Accept = func(held transfer.MirrorState, label string) error {
		if !owner.Overwrites(l.currentAssignment(), held, topology.ParseLineage(label)) {
			return errNoAncestor
		}
		return nil
	}
	if group != nil {
		return group.updateMirror(ctx, m, round)
	}
	if _, err = m.UpdateFromSource(ctx, round); !errors.Is(err, errNoAncestor) || owner.Promised(l.key.copy, l.key.id) || l.manager.isMirrorUsedForRecovery(o) {
		return err
	}

	// The mirror has writes that the home lacks. Keep its data in removed/, and start a new, empty mirror.
	if err := m.MoveDataOut(ctx, func(tree string, st transfer.MirrorState) error { return owner.SetMirrorAside(l.key.copy, tree, st) }); err != nil {
		return fmt.Errorf("%w; set it aside: %w", errNoAncestor, err)
	}
	l.manager.cfg.Changed()
	_, err = m.UpdateFromSource(ctx, round)
	return err
}

// describeRoundFailure formats the error of a round for users, with a remedy where one is known.
func (mgr *Manager) describeRoundFailure(assignment state.MirrorOrder, err error) string {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return fmt.Sprintf("a round would pause the copy for longer than max_pause = %s; back up a dump instead, keep the data on XFS or Btrfs, or raise max_pause",
			e.Limit)
	}
	if e, ok := errors.AsType[*transfer.FreeSpaceError](err); ok {
		return mgr.cfg.Owner.NoRoom(e)
	}
	if e, ok := errors.AsType[*transfer.EmptiedError](err); ok {
		return fmt.Sprintf("its directory %s is empty or missing on %s, so the mirror keeps its files; if that is intended, put a file there",
			e.Volume, assignment.Home)
	}
	return fmt.Sprintf("fetch it from host %s: %v", assignment.Home, err)
}
