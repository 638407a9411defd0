package live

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
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/live/samples"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

const (
	// pollInterval is how often a program's input is checked for changes. In a large mesh, the interval is pollPerHost
	// multiplied by the number of hosts.
	pollInterval = time.Second
	pollPerHost  = 2 * time.Millisecond
	// A program that fails runs again after firstRetry, and then after twice as long each time, up to maxRetry.
	firstRetry = 2 * time.Second
	maxRetry   = 30 * time.Second
	// missingGrace is how long an input of a user's program may be unavailable before that is reported as a problem.
	missingGrace  = 15 * time.Second
	commitTimeout = 5 * time.Second
)

// errNotDeterministic means that a user's program is not deterministic: two runs on the same input gave different output.
var errNotDeterministic = errors.New("its output flips: two runs on the same view differ; take the time from now.Time, and use no random numbers")

// approvalRequest carries a user's approval of a change that a program has proposed. Ordinary polls use a request with an
// empty changeID, which approves nothing.
type approvalRequest struct {
	changeID, approver string
	done               chan error // capacity 1; receives the result of the approval
}

// programWorker is the control loop of one user program: it reruns the program when its input changes, and applies the
// output. It is discarded when the program is replaced or this host loses leadership.
type programWorker struct {
	set       string
	applied   uint64
	cancel    context.CancelFunc
	approvals chan approvalRequest
	done      chan struct{}
	progress  atomic.Pointer[Progress]

	// Only the goroutine of run uses the remaining fields.
	runner    *Runner
	node      *consensus.Node
	log       *slog.Logger
	collector *samples.Collector
	governor  decide.ChangeLimiter
	exe       *executable
	images    map[string]image.Image

	runs               int
	last               *decide.ProgramRun // the last good run
	viewHash           string             // hash of the last run's input
	intents            intent.Intents     // the declarations output by the last run, validated and with images pinned by digest
	missingSince       time.Time          // when some input of the program became unavailable; zero if none is
	scrapeFailingSince time.Time          // since when a scrape has failed
	// firstRead maps each metric that the program uses to the time when the worker began to wait for its first sample. The
	// time is reset to zero once a sample has arrived.
	firstRead       map[intent.Read]time.Time
	decidedRevision uint64 // Raft revision at which nothing was left to apply, to skip rechecks; 0 if unknown

	failure error // error of the last run; nil if it succeeded
	retryAt time.Time
	backoff time.Duration
}

func newWorker(r *Runner, node *consensus.Node, p state.Program, cancel context.CancelFunc) *programWorker {
	w := &programWorker{
		set: p.Set, applied: p.Applied, cancel: cancel, approvals: make(chan approvalRequest), done: make(chan struct{}),
		runner: r, node: node, log: r.cfg.Logger.With("program", p.Set), collector: r.newCollector(), images: map[string]image.Image{},
		firstRead: map[intent.Read]time.Time{},
	}
	w.progress.Store(new(statusBeforeFirstRun()))
	return w
}

func (w *programWorker) run(ctx context.Context) {
	defer close(w.done)
	for request := (approvalRequest{done: make(chan error, 1)}); ctx.Err() == nil; {
		request.done <- w.stepCatchingPanic(ctx, request)
		select {
		case <-ctx.Done():
		case request = <-w.approvals:
			if ctx.Err() != nil {
				request.done <- &consensus.NotLeaderError{}
			}
		case <-time.After(max(pollInterval, w.runner.cfg.Mesh.Pace.ScaleByHostCount(pollPerHost))):
			request = approvalRequest{done: make(chan error, 1)}
		}
	}
	if w.exe != nil {
		w.exe.close()
	}
}

// stepCatchingPanic runs one iteration of the control loop. A panic does not crash the agent; it is shown as a failure of
// the user's program.
func (w *programWorker) stepCatchingPanic(ctx context.Context, request approvalRequest) (err error) {
	bug := panics.Catch(func() { err = w.step(ctx, request) })
	if bug == nil {
		return err
	}
	w.governor.ResetScaleDownTimers()
	w.decidedRevision = 0
	w.updateStatus(ctx, decide.AllowedChanges{Holds: []topology.Hold{blockReasonFromError(bug)}})
	return bug
}

// step is one iteration of the control loop. It reruns the user's program if the input has changed, and commits as much of
// the output as the safety limits allow. The returned error is the reply to the approval request. Failures of the program
// itself go into its status.
func (w *programWorker) step(ctx context.Context, request approvalRequest) error {
	st := w.node.State()

	p, ok := st.Program(w.set)
	if !ok || p.Applied != w.applied || p.Paused {
		return staleApprovalError(w.set)
	}

	obs := w.runner.cfg.Observe(st)
	if !obs.Settled {
		return staleApprovalError(w.set)
	}
	if expire, ok := decide.RateLimitExpiryCommand(p, obs); ok {
		_ = w.commit(ctx, state.Command{SetProgram: &expire}) // the next step tries again
	}

	rights, err := w.runner.cfg.Rights(st, p)
	var missingInputReasons map[intent.Read]string
	if err == nil {
		missingInputReasons, err = w.rerunIfInputChanged(ctx, st, p, rights)
	}
	if err != nil {
		w.governor.ResetScaleDownTimers()
		w.decidedRevision = 0
		w.updateStatus(ctx, decide.AllowedChanges{Holds: []topology.Hold{blockReasonFromError(err)}})
		return staleApprovalError(w.set)
	}

	if labels, ok := decide.ChangedLabels(st, obs, w.last.Output.Reads); ok {
		_ = w.commit(ctx, state.Command{RecordLabels: &labels}) // the next step tries again
	}
	if r, ok := w.inputAwaitingFirstValue(obs, rights); ok {
		w.governor.ResetScaleDownTimers()
		w.updateStatus(ctx, decide.AllowedChanges{Holds: []topology.Hold{{Kind: topology.HoldStarting, Why: decide.DescribeMissingInput(r, missingInputReasons[r])}}})
		return staleApprovalError(w.set)
	}

	v, err := w.decideAndCommit(ctx, request)
	v.Holds = w.appendScrapeFailure(append(v.Holds, w.missingInputBlockReasons(missingInputReasons)...))
	w.updateStatus(ctx, v)
	return err
}

func staleApprovalError(set string) error {
	return api.Errorf(api.CodeRejected, "approve live program %s: what waits has changed meanwhile; look at it again with ganglion live show %[1]s", set)
}

func blockReasonFromError(err error) topology.Hold {
	if errors.Is(err, errNotDeterministic) {
		return topology.Hold{Kind: topology.HoldFlips, Why: err.Error()}
	}
	return topology.Hold{Kind: topology.HoldFailed, Why: decide.OneLine(err.Error())}
}

// maxRunsPerIteration limits how often a program is run in one iteration. A second run is needed when the first one asks for metrics
// that have not been collected yet.
const maxRunsPerIteration = 2

// rerunIfInputChanged collects the program's input, and reruns the program if that has changed. The output is stored in w.last. The
// returned map says why each unavailable metric is missing.
func (w *programWorker) rerunIfInputChanged(
	ctx context.Context, state *state.State, p state.Program, rights topology.Rights,
) (missingInputReasons map[intent.Read]string, _ error) {
	if w.failure != nil && time.Now().Before(w.retryAt) {
		return nil, w.failure
	}
	for range maxRunsPerIteration {
		var reads []intent.Read
		if w.last != nil {
			reads = w.last.Output.Reads
		}

		var values decide.SamplesByQuery
		values, missingInputReasons = w.collector.Collect(ctx, permittedReads(reads, rights), state, w.runner.cfg.Observe(state))
		for r := range values {
			if missingInputReasons[r] == "" {
				w.firstRead[r] = time.Time{}
			}
		}

		state = w.node.State() // read the state again, because collecting values from the hosts takes time
		view := w.runner.View(state, w.runner.cfg.Observe(state), rights)
		values.AddTo(&view)
		if w.last != nil && w.failure == nil && decide.Hash(decide.Restrict(view, reads)) == w.viewHash {
			break
		}

		if w.failure = w.runOnce(ctx, p, view); w.failure != nil {
			w.backoff = doubling.Next(w.backoff, firstRetry, maxRetry)
			w.retryAt = time.Now().Add(w.backoff)
			return nil, w.failure
		}
		if w.backoff = 0; slices.Equal(permittedReads(reads, rights), permittedReads(w.last.Output.Reads, rights)) {
			break
		}
	}
	return missingInputReasons, nil
}

// runOnce runs the program, and keeps its output if that is good.
func (w *programWorker) runOnce(ctx context.Context, p state.Program, view intent.ViewData) (err error) {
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

	// New output is computed twice, to detect a program that is not deterministic.
	if sum := decide.HashDeclarations(out.Intents); w.last == nil || sum != decide.HashDeclarations(w.last.Output.Intents) {
		second, err := w.exe.run(ctx, view)
		if err == nil && decide.HashDeclarations(second.Intents) != sum {
			err = errNotDeterministic
		}
		if err != nil {
			return err
		}
		in, err := decide.ResolvePinnedDigests(out.Intents, p.Pins, func(digest string) (image.Image, error) { return w.cachedImage(ctx, digest) })
		if err == nil {
			in, err = admit.CheckIntents(in)
		}
		if err != nil {
			return fmt.Errorf("its output is invalid: %w", err)
		}
		w.intents = in
	}

	out.Pins, out.Sources, w.decidedRevision = nil, nil, 0
	w.last = &decide.ProgramRun{View: decide.Restrict(view, out.Reads), Output: out}
	w.viewHash = decide.Hash(w.last.View)
	return nil
}

func (w *programWorker) cachedImage(ctx context.Context, digest string) (im image.Image, err error) {
	im, ok := w.images[digest]
	if !ok {
		if im, err = w.runner.readImage(ctx, digest); err == nil {
			w.images[digest] = im
		}
	}
	return im, err
}

// inputAwaitingFirstValue returns a metric that the program uses and whose first sample has not arrived yet. The program's
// output then rests on a default value, and must not be applied. Otherwise every change of leader could, for example,
// briefly scale an app down.
func (w *programWorker) inputAwaitingFirstValue(obs state.Observations, rights topology.Rights) (read intent.Read, found bool) {
	state, before := w.node.State(), w.firstRead
	ready := sync.OnceValue(func() map[string]bool {
		apps := map[string]bool{}
		for _, h := range obs.Hosts {
			for key, c := range h.Copies {
				apps[key.App] = apps[key.App] || c.Ready && h.HasRecentReport()
			}
		}
		return apps
	})

	w.firstRead = map[intent.Read]time.Time{}
	for _, r := range permittedReads(w.last.Output.Reads, rights) {
		since, known := before[r]
		if _, declared := state.Sense(r.Name); !known {
			app, _ := state.App(r.App)
			routed := r.OfIngress() && len(app.Spec.Routes) > 0
			if r.Topic == intent.TopicSense && !declared || r.Topic != intent.TopicSense && !routed && !ready()[r.App] {
				continue
			}
			since = time.Now()
		}
		if w.firstRead[r] = since; time.Since(since) < missingGrace && !slices.Contains(w.last.Output.Missing, r) {
			read, found = r, true
		}
	}
	return read, found
}

// missingInputBlockReasons returns a status entry for each metric that the program needed but did not get. The entries show the
// user why the program's output is not applied.
func (w *programWorker) missingInputBlockReasons(causes map[intent.Read]string) (reasons []topology.Hold) {
	missing := w.last.Output.Missing
	if len(missing) == 0 {
		w.missingSince = time.Time{}
		return nil
	}
	kind := topology.HoldStarting
	if w.missingSince = cmp.Or(w.missingSince, time.Now()); time.Since(w.missingSince) >= missingGrace {
		kind = topology.HoldMissing
	}
	for _, r := range missing[:min(len(missing), intent.MaxReasons)] {
		reasons = append(reasons, topology.Hold{Kind: kind, Why: decide.DescribeMissingInput(r, cmp.Or(w.last.UnknownAppMessage(r), causes[r]))})
	}
	return reasons
}

// appendScrapeFailure adds an entry to the program's status if scraping its metrics keeps failing. Without it, the failure
// would go unnoticed in a program that quietly tolerates missing values.
func (w *programWorker) appendScrapeFailure(blockReasons []topology.Hold) []topology.Hold {
	hold, fails := w.collector.FindScrapeFailure()
	if !fails {
		w.scrapeFailingSince = time.Time{}
		return blockReasons
	}

	w.scrapeFailingSince = cmp.Or(w.scrapeFailingSince, time.Now())
	if time.Since(w.scrapeFailingSince) < missingGrace || slices.ContainsFunc(blockReasons, func(h topology.Hold) bool { return h.Kind == topology.HoldMissing }) {
		return blockReasons
	}
	return append(blockReasons, hold)
}

// decideAndCommit checks the program's latest output against the safety limits, and commits the part that they allow.
func (w *programWorker) decideAndCommit(ctx context.Context, request approvalRequest) (decide.AllowedChanges, error) {
	state := w.node.State()
	p, ok := state.Program(w.set)
	if !ok || p.Applied != w.applied || state.Revision() == w.decidedRevision {
		return decide.AllowedChanges{}, staleApprovalError(w.set)
	}
	v := w.governor.FilterChanges(decide.ChangeRequest{
		State: state, Obs: w.runner.cfg.Observe(state), Program: p, Intents: w.intents, Partial: len(w.last.Output.Missing) > 0,
		Run: *w.last, HasData: w.runner.HasData(state), Understated: w.collector.MayUnderstateLoad,
		Approved: request.changeID, By: request.approver,
	}, time.Now())

	if v.Put == nil {
		if len(v.Holds) == 0 {
			w.decidedRevision = state.Revision()
		}
		return v, staleApprovalError(w.set)
	}

	err := w.checkAndCommit(ctx, state, p, *v.Put)
	if err == nil || errors.Is(err, consensus.ErrUnknownOutcome) {
		w.governor.RecordCommit(v, time.Now())
	}
	switch {
	case err == nil && v.Put.Live.Decision.ApprovedBy == "":
		err = staleApprovalError(w.set)
	case err == nil:
	case errors.As(err, new(*refusedError)):
		v.Holds = append(v.Holds, blockReasonFromError(err))
		err = api.Errorf(api.CodeRejected, "approve live program %s: %v", w.set, err)
	default: // the state or the leader has changed
		v.Holds = append(v.Holds, topology.Hold{Kind: topology.HoldPace, Why: "its change has yet to be committed"})
	}
	return v, err
}

// refusedError is the error for a change that the mesh refuses in its present state.
type refusedError struct{ error }

func (r *refusedError) Error() string { return "its output is refused: " + r.error.Error() }

// checkAndCommit commits the declarations that a program has generated. They must pass the same permission and validity
// checks as those that a user applies by hand.
func (w *programWorker) checkAndCommit(ctx context.Context, st *state.State, p state.Program, put state.PutIntents) error {
	cmd, err := w.runner.cfg.Admit(ctx, st, p, put)
	if err != nil {
		return &refusedError{err}
	}
	cmd.PutIntents.Live.Decision.Record = w.last.Encode()
	return w.commit(ctx, cmd)
}

func (w *programWorker) commit(ctx context.Context, cmd state.Command) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	res, err := w.node.Apply(ctx, cmd)
	switch {
	case errors.Is(err, consensus.ErrNoEncoding), errors.As(err, new(*state.FeatureTooNewError)):
		return &refusedError{err}
	case err == nil && res.Err != nil:
		return staleApprovalError(w.set)
	}
	return err
}

// updateStatus updates the program's status, including any reasons why its output was not applied. It logs each problem when it
// first appears.
func (w *programWorker) updateStatus(ctx context.Context, v decide.AllowedChanges) {
	next := Progress{Holds: v.Holds, Pending: v.Pending, Runs: w.runs, Last: w.last}
	if w.exe != nil {
		next.Unenforced = w.exe.unenforcedSandboxLimits()
	}
	before := w.progress.Swap(&next)
	for _, h := range next.Holds {
		known := slices.ContainsFunc(before.Holds, func(old topology.Hold) bool { return old.Kind == h.Kind && old.App == h.App })
		if h.NeedsAttention() && !known && ctx.Err() == nil {
			w.log.Warn("the output of a live program is held", "why", h.Why)
		}
	}
}
