package reflexer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// requestTimeout bounds the request for one permit from the leader, including retries.
const requestTimeout = 10 * time.Second

var errPermitExpired = errors.New("the permit expired before the action began")

// leaderRequests asks the leader to permit or perform the actions that affect the whole mesh.
type leaderRequests struct {
	self        *mesh.Self
	connections *mesh.HostConnections
	router      *mesh.Router
	assignments mesh.Assignments
	freeze      FreezeStateSource
	leader      Leader
	history     *copyHistory
	stages      *stageTracker
	gate        *massFailureGate

	mu         sync.Mutex
	unanswered map[requestedAction]idempotencyKey
}

// requestedAction identifies an action by its rule, operation and target, which all its attempts share.
type requestedAction struct {
	rule, op string
	on       reflexes.Target
}

// idempotencyKey is the idempotency key of a permit request, with the time at which it was first sent.
type idempotencyKey struct {
	key         string
	firstSentAt reflexes.Uptime
}

// idempotencyKeyFor returns the idempotency key with which to ask the leader's permission for an action. If a recent request
// for the same action got no answer, its key is reused, so that the action is not counted twice against the rate limit.
func (r *leaderRequests) idempotencyKeyFor(o ApprovedAction, now reflexes.Uptime) idempotencyKey {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.unanswered, func(_ requestedAction, a idempotencyKey) bool {
		return now-a.firstSentAt > state.BudgetTokenLifetime/2
	})
	actionID := requestedAction{o.Rule, o.Do.Op, o.On}
	if _, ok := r.unanswered[actionID]; !ok {
		r.unanswered[actionID] = idempotencyKey{fmt.Sprintf("%s/%d", r.self.Life, o.ID), now}
	}
	return r.unanswered[actionID]
}

// forgetIdempotencyKey discards an action's idempotency key, so that the leader treats the next request for that action as a new
// one.
func (r *leaderRequests) forgetIdempotencyKey(o ApprovedAction) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unanswered, requestedAction{o.Rule, o.Do.Op, o.On})
}

// newActionRequest builds the message that asks the leader to allow or perform an action.
func (r *leaderRequests) newActionRequest(o ApprovedAction) peerapi.ActRequest {
	return peerapi.ActRequest{
		Host: r.self.Name, Op: o.Do.Op, Rule: o.Rule, Stage: o.Stage,
		Why: fmt.Sprintf("reflex %s (act %d)", o.Rule, o.ID), Chain: stripVersionSuffixes(o.Chain), Cause: r.history.eventID(o.ID),
	}
}

// requestHostDrain has the leader drain this host. The action is done once the drain is committed.
func (r *leaderRequests) requestHostDrain(ctx context.Context, o ApprovedAction) (string, error) {
	return "", r.obtainLeaderPermission(ctx, o, r.newActionRequest(o))
}

// isDraining reports whether this host is drained or being drained.
func (r *leaderRequests) isDraining(reflexes.Target) bool {
	return r.assignments.Current().Drain != topology.DrainNone
}

// requestEviction has the leader move copies off this host. The action is done once that is committed.
func (r *leaderRequests) requestEviction(ctx context.Context, o ApprovedAction) (string, error) {
	req := r.newActionRequest(o)
	if req.App = appOf(o.On); req.App == "" {
		return "", fmt.Errorf("evict %s: it is no copy and no app", o.On)
	}
	if id, err := workload.ParseCopyID(o.On.Name); err == nil {
		req.N = &id.N
	}
	return "", r.obtainLeaderPermission(ctx, o, req)
}

// isEvicted reports whether every local copy that a target selects is stopped or leaving this host.
func (r *leaderRequests) isEvicted(on reflexes.Target) bool {
	return !slices.ContainsFunc(r.assignments.Current().Assignments, func(a state.Assignment) bool {
		p := a.Placement
		return !p.Stopped && p.Leaving == "" && targetIncludes(on, workload.CopyID{App: p.App, N: p.N})
	})
}

// targetIncludes reports whether a target covers the given copy, by naming either that copy or its app.
func targetIncludes(t reflexes.Target, id workload.CopyID) bool {
	return t.Scope == reflexes.ScopeCopy && t.Name == id.String() || t.Scope == reflexes.ScopeApp && t.Name == id.App
}

// permitActionOnThisHost gets the leader's permission for an action that this host performs itself but that can affect the
// mesh. The answer may take seconds, so the local safety checks are repeated afterwards. A local repair needs no
// permission.
func (r *leaderRequests) permitActionOnThisHost(ctx context.Context, o ApprovedAction) error {
	app := appOf(o.On)
	if err := r.stages.checkActionStillAllowed(o, app); err != nil || o.Repair || o.hasPermit {
		return err
	}
	why := fmt.Sprintf("%s of %s by reflex %s", o.Do.Op, cmp.Or(o.Do.Target, o.On.Name), o.Rule)
	if err := r.obtainLeaderPermission(ctx, o, peerapi.ActRequest{Host: r.self.Name, Op: peerapi.ActNote, Rule: o.Rule, Stage: o.Stage, Why: why}); err != nil {
		return err
	}
	if r.gate.blocksMeshWideActions(time.Now()) {
		return actionSkippedError{errors.New(reflexes.ReasonGate.String())}
	}
	return r.stages.checkActionStillAllowed(o, app)
}

// hasMinReady reports whether an app of this host has update.min_ready.
func (r *leaderRequests) hasMinReady(app string) bool {
	return slices.ContainsFunc(r.assignments.Current().Assignments, func(a state.Assignment) bool {
		return a.Placement.App == app && a.Spec.Update.MinReady > 0
	})
}

// permitCopyStop gets the leader's permit to stop a ready copy of an app with update.min_ready. Only the leader knows all copies
// of the app, and which of them are about to be stopped for other reasons.
func (r *leaderRequests) permitCopyStop(ctx context.Context, o ApprovedAction, id workload.CopyID) error {
	req := r.newActionRequest(o)
	req.Op, req.App, req.N = peerapi.ActTake, id.App, &id.N
	err := r.obtainLeaderPermission(ctx, o, req)
	// Convert the error. The back-off after a permitDeniedError applies only to mesh-wide actions, so this host-local action
	// would be retried in a tight loop.
	if denied, ok := errors.AsType[*permitDeniedError](err); ok {
		return actionSkippedError{errors.New("update.min_ready needs the permit of a leader: " + denied.why)}
	}
	return err
}

// obtainLeaderPermission asks the leader's permission for an action. It retries until a leader answers, requestTimeout expires, or a
// user runs "ganglion freeze". Every error matches ErrNotDone.
func (r *leaderRequests) obtainLeaderPermission(ctx context.Context, o ApprovedAction, action peerapi.ActRequest) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	boot, now := r.self.Clock()
	try := r.idempotencyKeyFor(o, now)
	req := peerapi.PermitRequest{Action: action, Boot: boot, Key: try.key}
	req.Alive = r.gate.countGossipMembers().alive

	var permit peerapi.Permit
	outcomeUnknown := false // a request may have arrived although its answer did not
	settled := func(p peerapi.Permit, err error) (bool, error) {
		permit, outcomeUnknown = p, outcomeUnknown || api.CodeOf(mesh.APIError(err)) == api.CodeUnknown
		return err == nil || mesh.Refused(err), err
	}
	err := retryUntilFinalResult(ctx, func() error { return checkNotFrozen(r.freeze, action.App, false) }, func() (bool, error) {
		if r.leader.Leading() {
			if ok, err := settled(r.leader.Permit(ctx, req)); ok {
				return true, err
			}
		}
		err := r.router.TryEachVoter(ctx, requestTimeout/3, func(ctx context.Context, addr string) (bool, error) {
			var answer peerapi.Permit
			err := r.connections.Client(addr).PostOnce(ctx, "/v1/permit", req.Key, req, &answer)
			return settled(answer, err)
		})
		return err == nil || mesh.Refused(err), err
	})

	// Keep the idempotency key only if a later retry may reuse this request's rate-limit token. That is pointless after a
	// final answer, and for stopping a copy, which takes no token. It is unsafe for a rule in a staged rollout: the action
	// may already be logged in Raft, and a retry would run later than that entry says.
	if err == nil || mesh.Refused(err) || action.Op == peerapi.ActNote && o.Stage != 0 || action.Op == peerapi.ActTake {
		r.forgetIdempotencyKey(o)
	}
	if err == nil {
		r.gate.setMeshSize(permit.Hosts, time.Now())
	}
	return errorFromPermitReply(action, permit, err, outcomeUnknown, r.self.Uptime()-try.firstSentAt)
}

// errorFromPermitReply turns the result of a permit request into the reason why the action is not done, or nil if it is permitted.
func errorFromPermitReply(action peerapi.ActRequest, permit peerapi.Permit, err error, outcomeUnknown bool, elapsed time.Duration) error {
	local := action.Op == peerapi.ActNote || action.Op == peerapi.ActTake // this host performs these actions; the leader performs all others
	switch {
	case outcomeUnknown && !local && (err != nil || permit.Denied != ""):
		return actionSkippedError{fmt.Errorf("%w: %w", ErrUnanswered, cmp.Or(err, errors.New(permit.Denied)))}
	case mesh.Refused(err), errors.Is(err, ErrNotDone):
		return actionSkippedError{err}
	case err != nil:
		return &permitDeniedError{why: err.Error()}
	case permit.Denied != "":
		return &permitDeniedError{why: permit.Denied, noToken: true}
	case local && elapsed >= time.Duration(permit.ValidMS)*time.Millisecond:
		return actionSkippedError{errPermitExpired}
	}
	return nil
}

// retryUntilFinalResult calls ask once a second until ask reports a final result, precheck fails or ctx ends. It returns the
// last error.
func retryUntilFinalResult(ctx context.Context, precheck func() error, ask func() (settled bool, err error)) error {
	err, settled := error(nil), false
	for !settled {
		if err := precheck(); err != nil {
			return err
		}
		if settled, err = ask(); !settled && !sleep.For(ctx, time.Second) {
			return cmp.Or(err, ctx.Err())
		}
	}
	return err
}
