package reflexer

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Run evaluates the rules until ctx ends. It then waits for the cancelled actions, and saves the state. A panic does not
// crash the agent: the engine is replaced by a new one, restored from the state on disk.
func (l *engineLoop) Run(ctx context.Context) error {
	defer close(l.done)
	for {
		l.loadState()
		disk := newJournalFlusher(l.journal)
		err := panics.Catch(func() {
			l.runEngine(ctx, disk)
			l.waitForActions(ctx)
		})
		disk.close()

		if err == nil {
			if data, changed := l.snapshot(); changed || data != nil && l.storedStateAges {
				disk.snapshotJob(data)()
			}
			return l.journal.close()
		}

		l.cfg.Guard.ReportResult(partEngine, err)
		if l.backingOff && l.panicBackoff > 0 { // the engine panicked even with its rules unloaded; avoid a busy loop
			sleep.For(ctx, panics.FirstRetry)
		}
		l.engine, l.hasRules, l.backingOff, l.panicBackoff = newEngine(&l.cfg), false, l.rules != nil, panics.NextRetry(l.panicBackoff)
		wakeup.Send(l.wake) // run the calls that are still queued
	}
}

// The names under which panics of the engine and of the rule compiler are reported.
const (
	partEngine = "reflexes"
	partRules  = "rules of reflexes"
)

// loadState restores a new engine from the state on disk. If that state is damaged, past actions are unknown. To be safe,
// the engine then starts as if all its rate limits had just been reached.
func (l *engineLoop) loadState() {
	l.storedState = "" // the stored snapshot may have expired, so it is replaced once
	var err error
	if bug := panics.Catch(func() { err = l.restore() }); bug != nil {
		l.engine = newEngine(&l.cfg)
		err = errors.Join(bug, l.engine.Restore(l.uptime(), []byte{}, nil))
	}
	if err != nil {
		l.log.Error("the state of reflexes is damaged: their limits begin used up", "error", err)
	}
}

// runEngine drives the engine until ctx ends.
func (l *engineLoop) runEngine(ctx context.Context, disk *journalFlusher) {
	var rested <-chan time.Time
	if l.backingOff {
		rested = time.After(l.panicBackoff)
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	store := time.NewTimer(0)
	defer store.Stop()
	expiry := time.NewTimer(time.Hour) // fires when the stored snapshot is too old
	expiry.Stop()
	defer expiry.Stop()
	review, reviewIsSoon := time.NewTimer(time.Hour), false
	defer review.Stop()

	for ctx.Err() == nil {
		l.setTimer(timer)
		if l.dirty && !l.snapshotScheduled {
			l.snapshotScheduled = true
			store.Reset(snapshotEvery)
		}
		if l.needsReview && !reviewIsSoon {
			reviewIsSoon = true
			review.Reset(reviewDelay)
		}

		select {
		case <-ctx.Done():
		case <-l.wake:
			l.runQueuedCalls()
			l.step(ctx)
		case <-l.cfg.Senses.Ready():
			l.step(ctx)
		case e := <-l.results:
			l.finishAction(ctx, e)
			// Save the state at once. A snapshot taken while the request was in flight still counts the denied action
			// against the rate limits.
			if e.denied != nil {
				l.snapshotScheduled = true
				store.Reset(0)
			}
		case <-rested:
			l.installRules()
			l.step(ctx)
		case <-timer.C:
			l.step(ctx)
		case <-review.C:
			reviewIsSoon = false
			l.publishRuleStates(review)
		case <-store.C:
			l.dirty, l.snapshotScheduled = false, false
			l.publishRuleStates(review) // also catches changes that raise no signal, such as a reading going stale
			reviewIsSoon = false
			l.storeSnapshot(disk, expiry)
		case <-expiry.C:
			l.storedState, l.dirty = "", true
		}
	}
}

// storeSnapshot queues a snapshot if the stored one is out of date, and sets the timer to the new one's expiry.
func (l *engineLoop) storeSnapshot(disk *journalFlusher, expiry *time.Timer) {
	data, changed := l.snapshot()
	if !changed {
		return
	}
	if !disk.queueSnapshot(data) {
		l.dirty = true
		return
	}

	l.storedState = snapshotWithoutTime(data)
	var at reflexes.Uptime
	if at, l.storedStateAges = l.engine.SnapshotExpiry(l.uptime()); l.storedStateAges {
		expiry.Reset(at - l.uptime())
	} else {
		expiry.Stop()
	}
}

// publishRuleStates informs the rest of the agent of each rule's progress, which rules need an operator, and which ones
// cordon the host. It then sets the timer for its next run.
func (l *engineLoop) publishRuleStates(next *time.Timer) {
	l.needsReview = false
	if !l.hasRules {
		return
	}

	due, takingTurns := l.engine.ActionProgressToGossip(l.uptime())
	for _, a := range due {
		l.cfg.Phase(a)
	}
	troubles, mayChange := l.engine.RulesNeedingAttention(l.uptime())
	l.cfg.Troubles(troubles)
	l.undecided.Store(l.engine.HasRulePendingSinceStart())
	l.cfg.Cordons(l.engine.CordoningRules(l.uptime()))
	l.cfg.Repairs(l.engine.RepairsWithTargets())

	switch {
	case takingTurns:
		next.Reset(turnReviewInterval)
	case mayChange:
		next.Reset(sleep.UntilNextTick(snapshotEvery))
	default:
		next.Stop()
	}
}

// setTimer sets t to the engine's next deadline, or to one hour if that is sooner.
func (l *engineLoop) setTimer(t *time.Timer) {
	wake := l.engine.NextWakeTime()
	if !l.hasRules || wake-l.uptime() > time.Hour {
		t.Reset(time.Hour)
		return
	}
	t.Reset(max(wake-l.uptime(), 0))
}

// restore loads the state of the agent's previous run.
func (l *engineLoop) restore() error {
	state, records, err := l.journal.read()
	if err != nil {
		return errors.Join(err, l.engine.Restore(l.uptime(), []byte{}, nil))
	}
	if state == nil && records == nil {
		return nil
	}
	return l.engine.Restore(l.uptime(), state, records)
}

// runQueuedCalls runs the queued calls.
func (l *engineLoop) runQueuedCalls() {
	l.mu.Lock()
	calls := len(l.queuedCalls)
	l.mu.Unlock()
	l.dirty, l.needsReview = true, true
	for range calls {
		l.mu.Lock() // dequeue one call at a time, so that a panic does not lose the others
		f := l.queuedCalls[0]
		l.queuedCalls[0], l.queuedCalls = nil, l.queuedCalls[1:]
		l.mu.Unlock()
		f(l.engine, l.uptime())
		l.journalAndEmitRuleOutcomes()
	}
}

// step passes new readings to the engine, and starts the actions of the rules that trigger. Readings stay queued
// until the rules have been set.
func (l *engineLoop) step(ctx context.Context) {
	if !l.hasRules {
		return
	}
	l.facts = l.cfg.Senses.Take(l.facts[:0])
	l.dirty = true
	firings, _ := l.engine.Step(l.uptime(), l.facts)
	for _, f := range firings {
		l.startFiring(ctx, f)
	}
	if l.engine.ShouldAnnounceFiringRules() && l.cfg.Announce != nil {
		l.cfg.Announce(l.engine.RecentlyFiringRules(l.uptime()))
	}
	l.journalAndEmitRuleOutcomes()
}

// startFiring permits, records and starts one action. To keep the reaction fast, it writes the journal record without
// syncing it. Only an action marked Durable waits for the sync before it runs.
func (l *engineLoop) startFiring(ctx context.Context, f reflexes.Firing) {
	now := l.uptime()
	l.needsReview = true
	authority := l.denial.denyDuringBackoff(f, l.cfg.Authority(f), now)
	act, ok := l.engine.Permit(now, f, authority)
	if unleased := l.engine.TakeLeaseRequest(); !ok {
		if unleased && l.cfg.Lease != nil {
			l.cfg.Lease(f)
		}
		return
	}

	order := ApprovedAction{PermittedAction: act, Revives: f.Rung.RestartsExitedCopy(), Repair: authority.Repair}
	order.Facts = slices.Clone(act.Facts) // clone the readings, because the engine reuses its slice
	file, err := l.journal.append(l.engine.TakeRecords())
	l.running[act.ID] = runningAction{startedAt: l.uptime(), notifications: act.Tell}

	l.acts.Go(func() {
		if err == nil && act.Durable {
			err = l.journal.sync(file)
		}
		e := actionResult{act: act.ID, result: reflexes.NotDone, meshWide: f.Class == reflexes.ClassB && !f.Rung.Leased() && !order.Repair}
		if err != nil {
			e.detail = "its record could not be written: " + err.Error()
		} else {
			var output string
			if bug := panics.Catch(func() { output, err = l.cfg.Act(ctx, order) }); bug != nil {
				err = bug
			}
			e.result, e.detail = classifyActionResult(output, err, ctx.Err() != nil)
			e.denied, _ = errors.AsType[*permitDeniedError](err)
		}
		l.results <- e
	})
}

// classifyActionResult converts an action's output and error into a result for the engine. An action interrupted by the
// agent's shutdown counts as having an unknown result, not as failed. That includes errors other than context.Canceled,
// because subsystems stop in any order.
func classifyActionResult(output string, err error, shuttingDown bool) (reflexes.Result, string) {
	switch unanswered := errors.Is(err, ErrUnanswered); {
	case err == nil:
		return reflexes.Succeeded, output
	case errors.As(err, new(*permitDeniedError)):
		return reflexes.Denied, err.Error()
	case errors.Is(err, ErrNotDone) && !unanswered:
		return reflexes.NotDone, err.Error()
	case shuttingDown, errors.Is(err, context.Canceled):
		return reflexes.Lost, ""
	case unanswered:
		return reflexes.NotDone, err.Error()
	}
	return reflexes.Failed, err.Error()
}

// finishAction passes the result of an action to the engine. If the action did not get the leader's permission, it also
// extends the back-off before the next request.
func (l *engineLoop) finishAction(ctx context.Context, e actionResult) {
	if e.denied != nil {
		l.denial.add(e.denied, l.uptime())
	} else if e.meshWide {
		l.denial = deniedActionBackoff{}
	}
	l.engine.RecordActionResult(l.uptime(), e.act, e.result, e.detail)
	l.journalAndEmitRuleOutcomes()
	delete(l.running, e.act)
	if ctx.Err() == nil {
		l.step(ctx)
	}
}

// waitForActions waits for the actions that are under way.
func (l *engineLoop) waitForActions(ctx context.Context) {
	all := make(chan struct{})
	go func() {
		l.acts.Wait()
		close(all)
	}()
	for {
		select {
		case e := <-l.results:
			l.finishAction(ctx, e)
		case <-all:
			return
		}
	}
}

// journalAndEmitRuleOutcomes writes the engine's new records to the journal and emits its new outcomes.
func (l *engineLoop) journalAndEmitRuleOutcomes() {
	if _, err := l.journal.append(l.engine.TakeRecords()); err != nil {
		l.log.Warn("write the journal of reflexes", "error", err)
	}
	for _, o := range l.engine.TakeOutcomes() {
		l.needsReview = true
		f := l.running[o.Act]
		l.cfg.Emit(ruleOutcome{Outcome: o, Acted: f.startedAt, Tells: f.notifications})
	}
}

// snapshot returns the engine's state, and reports whether it differs from the stored state.
func (l *engineLoop) snapshot() (data []byte, changed bool) {
	if !l.hasRules {
		return nil, false // the restored state is incomplete until the rules are set
	}
	data, err := l.engine.SnapshotAt(l.uptime())
	if err != nil {
		l.log.Warn("store state of reflexes", "error", err)
		return nil, false
	}
	return data, snapshotWithoutTime(data) != l.storedState
}

// snapshotWithoutTime returns a snapshot without its timestamp.
func snapshotWithoutTime(state []byte) string {
	var fields map[string]json.RawMessage
	if json.Unmarshal(state, &fields) != nil {
		return ""
	}
	delete(fields, "at")
	out, _ := json.Marshal(fields) // cannot fail, because the fields were just decoded
	return string(out)
}
