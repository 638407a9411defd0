package reflexer

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Run runs the reflexes until ctx ends. It then waits for the cancelled actions, and stores the state.
// After a panic a new engine continues from the disk, as after a restart of the agent (S14).
func (r *loop) Run(ctx context.Context) error {
	defer close(r.done)
	for {
		r.load()
		disk := newFlusher(r.journal)
		err := panics.Catch(func() {
			r.serve(ctx, disk)
			r.drain(ctx)
		})
		disk.close()
		if err == nil {
			if data, changed := r.snapshot(); changed {
				disk.writing(data)()
			}
			return r.journal.close()
		}
		r.cfg.Guard.Report(partEngine, err)
		if r.resting && r.rest > 0 { // it may panic without rules too
			pause.For(ctx, panics.FirstRetry)
		}
		r.engine, r.ruled, r.resting, r.rest = newEngine(&r.cfg), false, r.rules != nil, panics.NextRetry(r.rest)
		notify.Send(r.bell) // for the calls that are left
	}
}

// The parts of the reflexes, by the names in the note about a panic.
const (
	partEngine = "reflexes"
	partRules  = "rules of reflexes"
)

// load gives a new engine the state on disk.
func (r *loop) load() {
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
func (r *loop) serve(ctx context.Context, disk *flusher) {
	var rested <-chan time.Time
	if r.resting {
		rested = time.After(r.rest)
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	store := time.NewTimer(0)
	defer store.Stop()
	review, reviewIsSoon := time.NewTimer(time.Hour), false
	defer review.Stop()

	for ctx.Err() == nil {
		r.setTimer(timer)
		if r.touched && !r.storing {
			r.storing = true
			store.Reset(snapshotEvery)
		}
		if r.eventful && !reviewIsSoon {
			reviewIsSoon = true
			review.Reset(reviewSoon)
		}

		select {
		case <-ctx.Done():
		case <-r.bell:
			r.answer()
			r.step(ctx)
		case <-r.cfg.Senses.Ready():
			r.step(ctx)
		case e := <-r.ended:
			r.finish(ctx, e)
			if e.denied != nil { // a snapshot from during the request has the action charged
				r.storing = true
				store.Reset(0)
			}
		case <-rested:
			r.rule()
			r.step(ctx)
		case <-timer.C:
			r.step(ctx)
		case <-review.C:
			reviewIsSoon = false
			r.review(review)
		case <-store.C:
			r.touched, r.storing = false, false
			r.review(review) // a variable that turns unknown has no outcome at once
			reviewIsSoon = false
			if data, changed := r.snapshot(); changed && disk.store(data) {
				r.stored = withoutTime(data)
			}
		}
	}
}

// review passes the phases, troubles and cordons of the rules on, and sets the timer of the next review.
func (r *loop) review(next *time.Timer) {
	r.eventful = false
	if !r.ruled {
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
		next.Reset(reviewTurns)
	case mayChange:
		next.Reset(pause.Tick(snapshotEvery))
	default:
		next.Stop()
	}
}

// setTimer asks to be woken when the engine has something to do.
func (r *loop) setTimer(t *time.Timer) {
	wake := r.engine.Wake()
	if !r.ruled || wake-r.now() > time.Hour {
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
	r.stored = withoutTime(state)
	return r.engine.Restore(r.now(), state, records)
}

// answer runs the queued calls.
func (r *loop) answer() {
	r.mu.Lock()
	calls := len(r.wait)
	r.mu.Unlock()
	r.touched, r.eventful = true, true
	for range calls {
		r.mu.Lock() // one at a time, so that a panic loses no other
		f := r.wait[0]
		r.wait[0], r.wait = nil, r.wait[1:]
		r.mu.Unlock()
		f(r.engine, r.now())
		r.note()
	}
}

// step passes new facts to the engine and performs its firings. Facts stay queued until the
// rules are set.
func (r *loop) step(ctx context.Context) {
	if !r.ruled {
		return
	}
	r.facts = r.cfg.Senses.Take(r.facts[:0])
	r.touched = true
	firings, _ := r.engine.Step(r.now(), r.facts)
	for _, f := range firings {
		r.fire(ctx, f)
	}
	if r.engine.AnnounceDue() && r.cfg.Announce != nil {
		r.cfg.Announce(r.engine.Wants(r.now()))
	}
	r.note()
}

// fire permits, records and starts one action. Only one plain write lies between permit and
// start, plus a flush for a durable action.
func (r *loop) fire(ctx context.Context, f reflexes.Firing) {
	now := r.now()
	r.eventful = true
	authority := r.denial.restrict(f, r.cfg.Authority(f), now)
	act, ok := r.engine.Permit(now, f, authority)
	if unleased := r.engine.Unleased(); !ok {
		if unleased && r.cfg.Lease != nil {
			r.cfg.Lease(f)
		}
		return
	}
	order := Order{Act: act, Revives: f.Rung.Revives(), Repair: authority.Repair}
	order.Facts = slices.Clone(act.Facts) // the engine reuses its own
	file, err := r.journal.append(r.engine.TakeRecords())
	r.flights[act.ID] = flight{acted: r.now(), tells: act.Tell}
	r.acts.Go(func() {
		if err == nil && act.Durable {
			err = r.journal.sync(file)
		}
		e := ended{act: act.ID, result: reflexes.NotDone, meshWide: f.Class == reflexes.ClassB && !f.Rung.Leased() && !order.Repair}
		if err != nil {
			e.detail = "its record could not be written: " + err.Error()
		} else {
			var said string
			if bug := panics.Catch(func() { said, err = r.cfg.Act(ctx, order) }); bug != nil {
				err = bug
			}
			e.result, e.detail = resultOf(said, err, ctx.Err() != nil)
			e.denied, _ = errors.AsType[*deniedError](err)
		}
		r.ended <- e
	})
}

// resultOf classifies the result of Act. An action that the agent's shutdown cancelled has an
// unknown result, even if the part that performs it stopped first.
func resultOf(said string, err error, ending bool) (reflexes.Result, string) {
	switch unanswered := errors.Is(err, ErrUnanswered); {
	case err == nil:
		return reflexes.Succeeded, said
	case errors.As(err, new(*deniedError)):
		return reflexes.Denied, err.Error()
	case errors.Is(err, ErrNotDone) && !unanswered:
		return reflexes.NotDone, err.Error()
	case ending, errors.Is(err, context.Canceled):
		return reflexes.Lost, ""
	case unanswered:
		return reflexes.NotDone, err.Error()
	}
	return reflexes.Failed, err.Error()
}

// finish ends an action.
func (r *loop) finish(ctx context.Context, e ended) {
	if e.denied != nil {
		r.denial.add(e.denied, r.now())
	} else if e.meshWide {
		r.denial = denial{}
	}
	r.engine.End(r.now(), e.act, e.result, e.detail)
	r.note()
	delete(r.flights, e.act)
	if ctx.Err() == nil {
		r.step(ctx)
	}
}

// drain waits for the actions that are under way.
func (r *loop) drain(ctx context.Context) {
	all := make(chan struct{})
	go func() {
		r.acts.Wait()
		close(all)
	}()
	for {
		select {
		case e := <-r.ended:
			r.finish(ctx, e)
		case <-all:
			return
		}
	}
}

// note journals the engine's records and emits its outcomes.
func (r *loop) note() {
	if _, err := r.journal.append(r.engine.TakeRecords()); err != nil {
		r.log.Warn("write the journal of reflexes", "error", err)
	}
	for _, o := range r.engine.TakeOutcomes() {
		r.eventful = true
		f := r.flights[o.Act]
		r.cfg.Emit(outcome{Outcome: o, Acted: f.acted, Tells: f.tells})
	}
}

// snapshot is the engine's state, and whether it differs from what is stored.
func (r *loop) snapshot() (data []byte, changed bool) {
	if !r.ruled {
		return nil, false // the restored state is incomplete until the rules are set
	}
	data, err := r.engine.Snapshot()
	if err != nil {
		r.log.Warn("store state of reflexes", "error", err)
		return nil, false
	}
	return data, withoutTime(data) != r.stored
}

// withoutTime returns a snapshot without its timestamp.
func withoutTime(state []byte) string {
	var fields map[string]json.RawMessage
	if json.Unmarshal(state, &fields) != nil {
		return ""
	}
	delete(fields, "at")
	out, _ := json.Marshal(fields) // the fields were just decoded
	return string(out)
}
