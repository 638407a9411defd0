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
func (r *loop) Run(ctx context.Context) error {
	defer close(r.done)
	for {
		r.loadState()
		disk := newJournalFlusher(r.journal)
		err := panics.Catch(func() {
			r.serve(ctx, disk)
			r.waitForActions(ctx)
		})
		disk.close()

		if err == nil {
			if data, changed := r.snapshot(); changed {
				disk.snapshotJob(data)()
			}
			return r.journal.close()
		}

		r.cfg.Guard.Report(partEngine, err)
		if r.backingOff && r.panicBackoff > 0 { // the engine panicked even with its rules unloaded; avoid a busy loop
			sleep.For(ctx, panics.FirstRetry)
		}
		r.engine, r.hasRules, r.backingOff, r.panicBackoff = newEngine(&r.cfg), false, r.rules != nil, panics.NextRetry(r.panicBackoff)
		wakeup.Send(r.wake) // run the calls that are still queued
	}
}

// The names under which panics of the engine and of the rule compiler are reported.
const (
	partEngine = "reflexes"
	partRules  = "rules of reflexes"
)

// loadState restores a new engine from the state on disk. If that state is damaged, past actions are unknown. To be safe,
// the engine then starts as if all its rate limits had just been reached.
func (r *loop) loadState() {
	var err error
	if bug := panics.Catch(func() { err = r.restore() }); bug != nil {
		r.engine = newEngine(&r.cfg)
		err = errors.Join(bug, r.engine.Restore(r.now(), []byte{}, nil))
	}
	if err != nil {
		r.log.Error("the state of reflexes is damaged: their limits begin used up", "error", err)
	}
}

// serve drives the engine until ctx ends.
func (r *loop) serve(ctx context.Context, disk *journalFlusher) {
	var rested <-chan time.Time
	if r.backingOff {
		rested = time.After(r.panicBackoff)
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	store := time.NewTimer(0)
	defer store.Stop()
	review, reviewIsSoon := time.NewTimer(time.Hour), false
	defer review.Stop()

	for ctx.Err() == nil {
		r.setTimer(timer)
		if r.dirty && !r.snapshotScheduled {
			r.snapshotScheduled = true
			store.Reset(snapshotEvery)
		}
		if r.needsReview && !reviewIsSoon {
			reviewIsSoon = true
			review.Reset(reviewDelay)
		}

		select {
		case <-ctx.Done():
		case <-r.wake:
			r.runQueuedCalls()
			r.step(ctx)
		case <-r.cfg.Senses.Ready():
			r.step(ctx)
		case e := <-r.results:
			r.finishAction(ctx, e)
			// Save the state at once. A snapshot taken while the request was in flight still counts the denied action
			// against the rate limits.
			if e.denied != nil {
				r.snapshotScheduled = true
				store.Reset(0)
			}
		case <-rested:
			r.installRules()
			r.step(ctx)
		case <-timer.C:
			r.step(ctx)
		case <-review.C:
			reviewIsSoon = false
			r.publishRuleStates(review)
		case <-store.C:
			r.dirty, r.snapshotScheduled = false, false
			r.publishRuleStates(review) // also catches changes that raise no signal, such as a reading going stale
			reviewIsSoon = false
			if data, changed := r.snapshot(); changed && disk.queueSnapshot(data) {
				r.storedState = snapshotWithoutTime(data)
			}
		}
	}
}

// publishRuleStates informs the rest of the agent of each rule's progress, which rules need an operator, and which ones
// cordon the host. It then sets the timer for its next run.
func (r *loop) publishRuleStates(next *time.Timer) {
	r.needsReview = false
	if !r.hasRules {
		return
	}

	due, takingTurns := r.engine.Announcements(r.now())
	for _, a := range due {
		r.cfg.Phase(a)
	}
	troubles, mayChange := r.engine.Troubles(r.now())
	r.cfg.Troubles(troubles)
	r.undecided.Store(r.engine.Undecided())
	r.cfg.Cordons(r.engine.Cordons(r.now()))

	switch {
	case takingTurns:
		next.Reset(turnReviewInterval)
	case mayChange:
		next.Reset(sleep.Tick(snapshotEvery))
	default:
		next.Stop()
	}
}

// setTimer sets t to the engine's next deadline, or to one hour if that is sooner.
func (r *loop) setTimer(t *time.Timer) {
	wake := r.engine.Wake()
	if !r.hasRules || wake-r.now() > time.Hour {
		t.Reset(time.Hour)
		return
	}
	t.Reset(max(wake-r.now(), 0))
}

// restore loads the state of the agent's previous run.
func (r *loop) restore() error {
	state, records, err := r.journal.read()
	if err != nil {
		return errors.Join(err, r.engine.Restore(r.now(), []byte{}, nil))
	}
	if state == nil && records == nil {
		return nil
	}
	r.storedState = snapshotWithoutTime(state)
	return r.engine.Restore(r.now(), state, records)
}

// runQueuedCalls runs the queued calls.
func (r *loop) runQueuedCalls() {
	r.mu.Lock()
	calls := len(r.queuedCalls)
	r.mu.Unlock()
	r.dirty, r.needsReview = true, true
	for range calls {
		r.mu.Lock() // dequeue one call at a time, so that a panic does not lose the others
		f := r.queuedCalls[0]
		r.queuedCalls[0], r.queuedCalls = nil, r.queuedCalls[1:]
		r.mu.Unlock()
		f(r.engine, r.now())
		r.flushOutcomes()
	}
}

// step passes new sensor readings to the engine, and starts the actions of the rules that trigger. Readings stay queued
// until the rules have been set.
func (r *loop) step(ctx context.Context) {
	if !r.hasRules {
		return
	}
	r.facts = r.cfg.Senses.Take(r.facts[:0])
	r.dirty = true
	firings, _ := r.engine.Step(r.now(), r.facts)
	for _, f := range firings {
		r.startFiring(ctx, f)
	}
	if r.engine.AnnounceDue() && r.cfg.Announce != nil {
		r.cfg.Announce(r.engine.Wants(r.now()))
	}
	r.flushOutcomes()
}

// startFiring permits, records and starts one action. To keep the reaction fast, it writes the journal record without
// syncing it. Only an action marked Durable waits for the sync before it runs.
func (r *loop) startFiring(ctx context.Context, f reflexes.Firing) {
	now := r.now()
	r.needsReview = true
	authority := r.denial.restrict(f, r.cfg.Authority(f), now)
	act, ok := r.engine.Permit(now, f, authority)
	if unleased := r.engine.Unleased(); !ok {
		if unleased && r.cfg.Lease != nil {
			r.cfg.Lease(f)
		}
		return
	}

	order := Order{Act: act, Revives: f.Rung.Revives(), Repair: authority.Repair}
	order.Facts = slices.Clone(act.Facts) // clone the readings, because the engine reuses its slice
	file, err := r.journal.append(r.engine.TakeRecords())
	r.running[act.ID] = runningAction{acted: r.now(), tells: act.Tell}

	r.acts.Go(func() {
		if err == nil && act.Durable {
			err = r.journal.sync(file)
		}
		e := actionResult{act: act.ID, result: reflexes.NotDone, meshWide: f.Class == reflexes.ClassB && !f.Rung.Leased() && !order.Repair}
		if err != nil {
			e.detail = "its record could not be written: " + err.Error()
		} else {
			var output string
			if bug := panics.Catch(func() { output, err = r.cfg.Act(ctx, order) }); bug != nil {
				err = bug
			}
			e.result, e.detail = classifyActionResult(output, err, ctx.Err() != nil)
			e.denied, _ = errors.AsType[*permitDeniedError](err)
		}
		r.results <- e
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
func (r *loop) finishAction(ctx context.Context, e actionResult) {
	if e.denied != nil {
		r.denial.add(e.denied, r.now())
	} else if e.meshWide {
		r.denial = permitDenialBackoff{}
	}
	r.engine.End(r.now(), e.act, e.result, e.detail)
	r.flushOutcomes()
	delete(r.running, e.act)
	if ctx.Err() == nil {
		r.step(ctx)
	}
}

// waitForActions waits for the actions that are under way.
func (r *loop) waitForActions(ctx context.Context) {
	all := make(chan struct{})
	go func() {
		r.acts.Wait()
		close(all)
	}()
	for {
		select {
		case e := <-r.results:
			r.finishAction(ctx, e)
		case <-all:
			return
		}
	}
}

// flushOutcomes writes the engine's new records to the journal and emits its new outcomes.
func (r *loop) flushOutcomes() {
	if _, err := r.journal.append(r.engine.TakeRecords()); err != nil {
		r.log.Warn("write the journal of reflexes", "error", err)
	}
	for _, o := range r.engine.TakeOutcomes() {
		r.needsReview = true
		f := r.running[o.Act]
		r.cfg.Emit(ruleOutcome{Outcome: o, Acted: f.acted, Tells: f.tells})
	}
}

// snapshot returns the engine's state, and reports whether it differs from the stored state.
func (r *loop) snapshot() (data []byte, changed bool) {
	if !r.hasRules {
		return nil, false // the restored state is incomplete until the rules are set
	}
	data, err := r.engine.Snapshot()
	if err != nil {
		r.log.Warn("store state of reflexes", "error", err)
		return nil, false
	}
	return data, snapshotWithoutTime(data) != r.storedState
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
