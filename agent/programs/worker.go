package programs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/samples"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/live"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/image"
)

const (
	// A worker compares the view with that of the last run every tick, or every tickPerHost for
	// each host if that is longer.
	tick        = time.Second
	tickPerHost = 2 * time.Millisecond
	// A program that fails runs again after firstRetry, and then after twice as long, up to lastRetry.
	firstRetry = 2 * time.Second
	lastRetry  = 30 * time.Second
	// missingFor is how long a value may be missing before that is a trouble.
	missingFor = 15 * time.Second
	commitTime = 5 * time.Second
)

// errFlips is the failure of a program whose output does not follow from its view.
var errFlips = errors.New("its output flips: two runs on the same view differ; take the time from now.Time, and use no random numbers")

// approval is a request to a worker.
type approval struct {
	pending, by string
	done        chan error // cap 1
}

// worker runs one application of one program, for one term of office at most.
type worker struct {
	set       string
	applied   uint64
	cancel    context.CancelFunc
	approvals chan approval
	done      chan struct{}
	progress  atomic.Pointer[Progress]

	// The rest belongs to run.
	runner    *Runner
	node      *consensus.Node
	log       *slog.Logger
	collector *samples.Collector
	governor  live.Governor
	exe       *executable
	images    map[string]image.Image

	runs        int
	last        *live.Record   // the last good run
	seen        string         // the hash of its view
	intents     intent.Intents // its intents, pinned and normalized
	missing     time.Time      // since when it lacks values
	scrapeFails time.Time      // since when a scrape has failed
	// firstRead holds since when each measured read could have had a value; zero once it has had one.
	firstRead map[intent.Read]time.Time
	decided   uint64 // the revision at which the mesh had all of its output; 0: not known

	failure error // of the last run
	retry   time.Time
	backoff time.Duration
}

func newWorker(r *Runner, node *consensus.Node, p topology.Program, cancel context.CancelFunc) *worker {
	w := &worker{
		set: p.Set, applied: p.Applied, cancel: cancel, approvals: make(chan approval), done: make(chan struct{}),
		runner: r, node: node, log: r.cfg.Logger.With("program", p.Set), collector: r.collector(), images: map[string]image.Image{},
		firstRead: map[intent.Read]time.Time{},
	}
	w.progress.Store(new(starting()))
	return w
}

func (w *worker) run(ctx context.Context) {
	defer close(w.done)
	for request := (approval{done: make(chan error, 1)}); ctx.Err() == nil; {
		request.done <- w.survive(ctx, request)
		select {
		case <-ctx.Done():
		case request = <-w.approvals:
			if ctx.Err() != nil {
				request.done <- &consensus.NotLeaderError{}
			}
		case <-time.After(max(tick, w.runner.cfg.Mesh.Pace.PerHost(tickPerHost))):
			request = approval{done: make(chan error, 1)}
		}
	}
	if w.exe != nil {
		w.exe.close()
	}
}

// survive is step with a panic as a failure of the program (S14).
func (w *worker) survive(ctx context.Context, request approval) (err error) {
	bug := panics.Catch(func() { err = w.step(ctx, request) })
	if bug == nil {
		return err
	}
	w.governor.Forget()
	w.decided = 0
	w.publish(ctx, live.Verdict{Holds: []topology.Hold{failed(bug)}})
	return bug
}

// step runs the program if its view has changed, and commits what may be applied of its output.
// The error says why an approval was not carried out.
func (w *worker) step(ctx context.Context, request approval) error {
	state := w.node.State()
	p, ok := state.Program(w.set)
	if !ok || p.Applied != w.applied || p.Paused {
		return changedMeanwhile(w.set)
	}
	obs := w.runner.cfg.Observe(state)
	if !obs.Settled {
		return changedMeanwhile(w.set)
	}
	if expire, ok := live.Expired(p, obs); ok {
		_ = w.commit(ctx, topology.Command{SetProgram: &expire}) // the next step tries again
	}
	op, err := operatorOf(state, p)
	var why map[intent.Read]string
	if err == nil {
		why, err = w.evaluate(ctx, state, p, op.Rights)
	}
	if err != nil {
		w.governor.Forget()
		w.decided = 0
		w.publish(ctx, live.Verdict{Holds: []topology.Hold{failed(err)}})
		return changedMeanwhile(w.set)
	}
	if labels, ok := live.ChangedLabels(state, obs, w.last.Output.Reads); ok {
		_ = w.commit(ctx, topology.Command{RecordLabels: &labels}) // the next step tries again
	}
	if r, ok := w.awaited(obs, op.Rights); ok {
		w.governor.Forget()
		w.publish(ctx, live.Verdict{Holds: []topology.Hold{{Kind: topology.HoldStarting, Why: live.MissingText(r, why[r])}}})
		return changedMeanwhile(w.set)
	}
	v, err := w.decide(ctx, op, request)
	v.Holds = w.withFailedScrape(append(v.Holds, w.missingHolds(why)...))
	w.publish(ctx, v)
	return err
}

func changedMeanwhile(set string) error {
	return api.Errorf(api.CodeRejected, "approve live program %s: what waits has changed meanwhile; look at it again with ganglion live show %[1]s", set)
}

func failed(err error) topology.Hold {
	if errors.Is(err, errFlips) {
		return topology.Hold{Kind: topology.HoldFlips, Why: err.Error()}
	}
	return topology.Hold{Kind: topology.HoldFailed, Why: live.OneLine(err.Error())}
}

// operatorOf returns the operator with whose rights a program acts.
func operatorOf(state *topology.State, p topology.Program) (api.Operator, error) {
	if p.Token == "" {
		return api.Operator{Rights: topology.Rights{Can: topology.CanWrite}}, nil
	}
	if t, ok := state.Token(p.Token); ok && t.OfOperator() && !t.Expired(time.Now()) {
		return api.OperatorOf(state, t), nil
	}
	return api.Operator{}, fmt.Errorf("it acts with the rights of %s, whose token was revoked or has expired; apply the program again", p.By)
}

// maxRounds bounds the runs of one step. A run can find values to read that the next one gets.
const maxRounds = 2

// evaluate brings w.last up to date. It returns why values are missing.
func (w *worker) evaluate(ctx context.Context, state *topology.State, p topology.Program, rights topology.Rights) (why map[intent.Read]string, _ error) {
	if w.failure != nil && time.Now().Before(w.retry) {
		return nil, w.failure
	}
	for range maxRounds {
		var reads []intent.Read
		if w.last != nil {
			reads = w.last.Output.Reads
		}
		var values live.Measured
		values, why = w.collector.Collect(ctx, permitted(reads, rights), state, w.runner.cfg.Observe(state))
		for r := range values {
			if why[r] == "" {
				w.firstRead[r] = time.Time{}
			}
		}
		state = w.node.State() // the hosts may have taken a while
		view := w.runner.View(state, w.runner.cfg.Observe(state), rights)
		values.AddTo(&view)
		if w.last != nil && w.failure == nil && live.Hash(live.Restrict(view, reads)) == w.seen {
			break
		}
		if w.failure = w.runOnce(ctx, p, view); w.failure != nil {
			w.backoff = pause.Doubled(w.backoff, firstRetry, lastRetry)
			w.retry = time.Now().Add(w.backoff)
			return nil, w.failure
		}
		if w.backoff = 0; slices.Equal(permitted(reads, rights), permitted(w.last.Output.Reads, rights)) {
			break
		}
	}
	return why, nil
}

// runOnce runs the program, and keeps its output if that is good.
func (w *worker) runOnce(ctx context.Context, p topology.Program, view intent.ViewData) (err error) {
	if w.exe == nil {
		if w.exe, err = w.runner.load(ctx, p); err != nil {
			return err
		}
	}
	w.runs++
	out, err := w.exe.run(ctx, view)
	if err != nil {
		return err
	}
	if sum := live.Sum(out.Intents); w.last == nil || sum != live.Sum(w.last.Output.Intents) {
		again, err := w.exe.run(ctx, view)
		if err == nil && live.Sum(again.Intents) != sum {
			err = errFlips
		}
		if err != nil {
			return err
		}
		in, err := live.Pinned(out.Intents, p.Pins, func(digest string) (image.Image, error) { return w.image(ctx, digest) })
		if err == nil {
			in, err = api.CheckIntents(in)
		}
		if err != nil {
			return fmt.Errorf("its output is invalid: %w", err)
		}
		w.intents = in
	}
	out.Pins, out.Sources, w.decided = nil, nil, 0
	w.last = &live.Record{View: live.Restrict(view, out.Reads), Output: out}
	w.seen = live.Hash(w.last.View)
	return nil
}

func (w *worker) image(ctx context.Context, digest string) (im image.Image, err error) {
	im, ok := w.images[digest]
	if !ok {
		if im, err = w.runner.image(ctx, digest); err == nil {
			w.images[digest] = im
		}
	}
	return im, err
}

// awaited returns a value that the last run has done without, although it only awaits its first
// readings. Otherwise each new leader would apply the program's fallback for a moment.
func (w *worker) awaited(obs topology.Observations, rights topology.Rights) (read intent.Read, found bool) {
	state, before := w.node.State(), w.firstRead
	ready := sync.OnceValue(func() map[string]bool {
		apps := map[string]bool{}
		for _, h := range obs.Hosts {
			for key, c := range h.Copies {
				apps[key.App] = apps[key.App] || c.Ready && h.Reports()
			}
		}
		return apps
	})
	w.firstRead = map[intent.Read]time.Time{}
	for _, r := range permitted(w.last.Output.Reads, rights) {
		since, known := before[r]
		if _, declared := state.Sense(r.Name); !known {
			app, _ := state.App(r.App)
			routed := r.OfIngress() && len(app.Spec.Routes) > 0
			if r.Topic == intent.TopicSense && !declared || r.Topic != intent.TopicSense && !routed && !ready()[r.App] {
				continue
			}
			since = time.Now()
		}
		if w.firstRead[r] = since; time.Since(since) < missingFor && !slices.Contains(w.last.Output.Missing, r) {
			read, found = r, true
		}
	}
	return read, found
}

// missingHolds returns a hold for each value that the last run lacked.
func (w *worker) missingHolds(why map[intent.Read]string) (holds []topology.Hold) {
	missing := w.last.Output.Missing
	if len(missing) == 0 {
		w.missing = time.Time{}
		return nil
	}
	kind := topology.HoldStarting
	if w.missing = cmp.Or(w.missing, time.Now()); time.Since(w.missing) >= missingFor {
		kind = topology.HoldMissing
	}
	for _, r := range missing[:min(len(missing), intent.MaxReasons)] {
		holds = append(holds, topology.Hold{Kind: kind, Why: live.MissingText(r, cmp.Or(w.last.AbsentApp(r), why[r]))})
	}
	return holds
}

// withFailedScrape adds a hold for a scrape that keeps failing, which a program hides if it asks Known.
func (w *worker) withFailedScrape(holds []topology.Hold) []topology.Hold {
	hold, fails := w.collector.FailedScrape()
	if !fails {
		w.scrapeFails = time.Time{}
		return holds
	}

	w.scrapeFails = cmp.Or(w.scrapeFails, time.Now())
	if time.Since(w.scrapeFails) < missingFor || slices.ContainsFunc(holds, func(h topology.Hold) bool { return h.Kind == topology.HoldMissing }) {
		return holds
	}
	return append(holds, hold)
}

// decide commits what may be applied of the last output.
func (w *worker) decide(ctx context.Context, op api.Operator, request approval) (live.Verdict, error) {
	state := w.node.State()
	p, ok := state.Program(w.set)
	if !ok || p.Applied != w.applied || state.Revision() == w.decided {
		return live.Verdict{}, changedMeanwhile(w.set)
	}
	v := w.governor.Decide(live.Input{
		State: state, Obs: w.runner.cfg.Observe(state), Program: p, Intents: w.intents, Partial: len(w.last.Output.Missing) > 0,
		Run: *w.last, HasData: w.runner.HasData(state), Understated: w.collector.Understated,
		Approved: request.pending, By: request.by,
	}, time.Now())
	if v.Put == nil {
		if len(v.Holds) == 0 {
			w.decided = state.Revision()
		}
		return v, changedMeanwhile(w.set)
	}
	err := w.apply(ctx, state, op, *v.Put)
	if err == nil || errors.Is(err, consensus.ErrUnknownOutcome) {
		w.governor.Committed(v, time.Now())
	}
	switch {
	case err == nil && v.Put.Live.Decision.ApprovedBy == "":
		err = changedMeanwhile(w.set)
	case err == nil:
	case errors.As(err, new(*refusal)):
		v.Holds = append(v.Holds, failed(err))
		err = api.Errorf(api.CodeRejected, "approve live program %s: %v", w.set, err)
	default: // the state or the leader has changed
		v.Holds = append(v.Holds, topology.Hold{Kind: topology.HoldPace, Why: "its change has yet to be committed"})
	}
	return v, err
}

// refusal is the error of a change that the mesh refuses in its present state.
type refusal struct{ error }

func (r *refusal) Error() string { return "its output is refused: " + r.error.Error() }

// apply checks a change as that of a user, and commits it.
func (w *worker) apply(ctx context.Context, state *topology.State, op api.Operator, put topology.PutIntents) (err error) {
	if err := w.runner.cfg.Permit(op, state, put.Intents); err != nil {
		return &refusal{err}
	}
	if i := slices.IndexFunc(put.Live.Remove, func(key string) bool { return !op.Covers(key) }); i >= 0 {
		return &refusal{fmt.Errorf("remove %s: operator %s may only %s", put.Live.Remove[i], op.Name, op.Rights)}
	}
	for _, key := range put.Live.Remove {
		app, _ := state.App(key)
		if _, saved := app.Spec.Backup(); saved && op.Scoped() {
			return &refusal{fmt.Errorf("remove %s, which would end its backup: operator %s may only %s", key, op.Name, op.Rights)}
		}
	}
	if put.Far, err = api.Far(put.Intents); err != nil {
		return &refusal{err}
	}
	if why := topology.CheckDependencies(state, put); why != nil {
		return &refusal{why}
	}
	put.At = time.Now().Unix()
	cmd := topology.Command{PutIntents: &put, By: "live/" + w.set}
	if _, res := state.Apply(state.Revision()+1, cmd); res.Err != nil { // a refusal would otherwise enter the log at each tick
		return &refusal{res.Err}
	}
	put.Live.Decision.Record = w.last.Encode()
	return w.commit(ctx, cmd)
}

func (w *worker) commit(ctx context.Context, cmd topology.Command) error {
	ctx, cancel := context.WithTimeout(ctx, commitTime)
	defer cancel()
	res, err := w.node.Apply(ctx, cmd)
	switch {
	case errors.Is(err, consensus.ErrNoEncoding), errors.As(err, new(*topology.AboveLevelError)):
		return &refusal{err}
	case err == nil && res.Err != nil:
		return changedMeanwhile(w.set)
	}
	return err
}

// publish makes a verdict the progress, and logs each kind of trouble when it begins.
func (w *worker) publish(ctx context.Context, v live.Verdict) {
	next := Progress{Holds: v.Holds, Pending: v.Pending, Runs: w.runs, Last: w.last}
	if w.exe != nil {
		next.Unenforced = w.exe.unenforced()
	}
	before := w.progress.Swap(&next)
	for _, h := range next.Holds {
		known := slices.ContainsFunc(before.Holds, func(old topology.Hold) bool { return old.Kind == h.Kind && old.App == h.App })
		if h.Trouble() && !known && ctx.Err() == nil {
			w.log.Warn("the output of a live program is held", "why", h.Why)
		}
	}
}
