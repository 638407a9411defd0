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
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
)

// requestTimeout bounds the request for one permit, with its retries.
const requestTimeout = 10 * time.Second

var errPermitExpired = errors.New("the permit expired before the action began")

// leaderRequests asks the leader for mesh-wide actions.
type leaderRequests struct {
	self        *mesh.Self
	links       *mesh.Links
	router      *mesh.Router
	assignments mesh.Assignments
	freeze      Freeze
	leader      Leader
	history     *copyHistory
	staging     *staging
	gate        *failureGate

	mu         sync.Mutex
	unanswered map[actionOf]attempt
}

// actionOf names an action apart from its attempts.
type actionOf struct {
	rule, op string
	on       reflexes.Target
}

// attempt is the key of a request, and when it was first sent.
type attempt struct {
	key   string
	asked reflexes.Boot
}

// attemptFor returns the key for an order. It repeats a recent one that got no answer, because
// the leader may have charged it.
func (q *leaderRequests) attemptFor(o Order, now reflexes.Boot) attempt {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.unanswered, func(_ actionOf, a attempt) bool { return now-a.asked > topology.LoanTime/2 })
	of := actionOf{o.Rule, o.Do.Op, o.On}
	if _, ok := q.unanswered[of]; !ok {
		q.unanswered[of] = attempt{fmt.Sprintf("%s/%d", q.self.Life, o.ID), now}
	}
	return q.unanswered[of]
}

// answered makes the next request for an order's action a new one.
func (q *leaderRequests) answered(o Order) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.unanswered, actionOf{o.Rule, o.Do.Op, o.On})
}

// request describes an order for the leader.
func (q *leaderRequests) request(o Order) api.ActRequest {
	return api.ActRequest{
		Host: q.self.Name, Op: o.Do.Op, Rule: o.Rule, Stage: o.Stage,
		Why: fmt.Sprintf("reflex %s (act %d)", o.Rule, o.ID), Chain: plainChain(o.Chain), Cause: q.history.eventID(o.ID),
	}
}

// drain has the leader drain this host. The action is done once the drain is committed.
func (q *leaderRequests) drain(ctx context.Context, o Order) (string, error) {
	return "", q.permit(ctx, o, q.request(o))
}

// draining reports whether this host is drained or being drained.
func (q *leaderRequests) draining(reflexes.Target) bool {
	return q.assignments.Current().Drain != topology.DrainNone
}

// evict has the leader move copies off this host. The action is done once that is committed.
func (q *leaderRequests) evict(ctx context.Context, o Order) (string, error) {
	req := q.request(o)
	if req.App = appOf(o.On); req.App == "" {
		return "", fmt.Errorf("evict %s: it is no copy and no app", o.On)
	}
	if id, err := workload.ParseCopyID(o.On.Name); err == nil {
		req.N = &id.N
	}
	return "", q.permit(ctx, o, req)
}

// evicted reports whether every copy that a target means is stopped or leaving.
func (q *leaderRequests) evicted(on reflexes.Target) bool {
	return !slices.ContainsFunc(q.assignments.Current().Assignments, func(a topology.Assignment) bool {
		p := a.Placement
		return !p.Stopped && p.Leaving == "" && means(on, workload.CopyID{App: p.App, N: p.N})
	})
}

// means reports whether t is the copy id, or its app.
func means(t reflexes.Target, id workload.CopyID) bool {
	return t.Scope == reflexes.ScopeCopy && t.Name == id.String() || t.Scope == reflexes.ScopeApp && t.Name == id.App
}

// permitLocal gets the permit for a mesh-wide action that this host performs itself. It checks
// freeze, stage and failure gate again after the answer. A local repair needs no permit.
func (q *leaderRequests) permitLocal(ctx context.Context, o Order) error {
	app := appOf(o.On)
	if err := q.staging.still(o, app); err != nil || o.Repair {
		return err
	}
	why := fmt.Sprintf("%s of %s by reflex %s", o.Do.Op, cmp.Or(o.Do.Target, o.On.Name), o.Rule)
	if err := q.permit(ctx, o, api.ActRequest{Host: q.self.Name, Op: api.ActNote, Rule: o.Rule, Stage: o.Stage, Why: why}); err != nil {
		return err
	}
	if q.gate.shut(time.Now()) {
		return notDoneError{errors.New(reflexes.ReasonGate.String())}
	}
	return q.staging.still(o, app)
}

// hasMinReady reports whether an app of this host has update.min_ready.
func (q *leaderRequests) hasMinReady(app string) bool {
	return slices.ContainsFunc(q.assignments.Current().Assignments, func(a topology.Assignment) bool {
		return a.Placement.App == app && a.Spec.Update.MinReady > 0
	})
}

// permitTake gets the permit to end a ready copy of an app with update.min_ready. Only the leader
// knows all copies of the app, and what else is about to stop one.
func (q *leaderRequests) permitTake(ctx context.Context, o Order, id workload.CopyID) error {
	req := q.request(o)
	req.Op, req.App, req.N = api.ActTake, id.App, &id.N
	err := q.permit(ctx, o, req)
	if denied, ok := errors.AsType[*deniedError](err); ok { // a denial would fire a local rule again at once
		return notDoneError{errors.New("update.min_ready needs the permit of a leader: " + denied.why)}
	}
	return err
}

// permit asks for the permit of an action until a leader answers, a freeze begins or
// requestTimeout is over. Every error is an ErrNotDone.
func (q *leaderRequests) permit(ctx context.Context, o Order, action api.ActRequest) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	boot, now := q.self.Clock()
	try := q.attemptFor(o, now)
	req := api.PermitRequest{Action: action, Boot: boot, Key: try.key}
	req.Alive = q.gate.count().alive
	var permit api.Permit
	unsure := false // a request may have arrived although its answer did not
	settled := func(p api.Permit, err error) (bool, error) {
		permit, unsure = p, unsure || api.CodeOf(mesh.APIError(err)) == api.CodeUnknown
		return err == nil || mesh.Refused(err), err
	}
	err := persist(ctx, func() error { return unfrozen(q.freeze, action.App, false) }, func() (bool, error) {
		if q.leader.Leading() {
			if ok, err := settled(q.leader.Permit(ctx, req)); ok {
				return true, err
			}
		}
		err := q.router.InTurn(ctx, requestTimeout/3, func(ctx context.Context, addr string) (bool, error) {
			return settled(requestPermit(ctx, q.links.Client(addr), req))
		})
		return err == nil || mesh.Refused(err), err
	})
	// The token of a rule on trial counts from its entry in the log, so this host may not use it later.
	if err == nil || mesh.Refused(err) || action.Op == api.ActNote && o.Stage != 0 || action.Op == api.ActTake {
		q.answered(o)
	}
	if err == nil {
		q.gate.heard(permit.Hosts, time.Now())
	}
	return verdict(action, permit, err, unsure, q.self.Uptime()-try.asked)
}

// verdict returns why an action is not done after its request for a permit, or nil.
func verdict(action api.ActRequest, permit api.Permit, err error, unsure bool, took time.Duration) error {
	local := action.Op == api.ActNote || action.Op == api.ActTake // else the leader performs it
	switch {
	case unsure && !local && (err != nil || permit.Denied != ""):
		return notDoneError{fmt.Errorf("%w: %w", ErrUnanswered, cmp.Or(err, errors.New(permit.Denied)))}
	case mesh.Refused(err), errors.Is(err, ErrNotDone):
		return notDoneError{err}
	case err != nil:
		return &deniedError{why: err.Error()}
	case permit.Denied != "":
		return &deniedError{why: permit.Denied, noToken: true}
	case local && took >= time.Duration(permit.ValidMS)*time.Millisecond:
		return notDoneError{errPermitExpired}
	}
	return nil
}

// requestPermit asks one voter. A voter or leader of the first release does not know the
// request, and gets the two that it knows.
func requestPermit(ctx context.Context, voter *api.Client, req api.PermitRequest) (permit api.Permit, err error) {
	if err = voter.PostOnce(ctx, "/v1/permit", req.Key, req, &permit); api.CodeOf(err) != api.CodeNotFound {
		return permit, err
	}
	return mesh.Charge(req, func(r api.LoanRequest) (loan api.LoanResponse, err error) {
		err = voter.Post(ctx, "/v1/loan", nil, r, &loan)
		return loan, err
	}, func(a api.ActRequest, key string) error {
		return voter.PostOnce(ctx, "/v1/act", key, a, nil)
	})
}

// persist calls ask once a second until it is settled, may fails or ctx ends. It returns the
// last error.
func persist(ctx context.Context, may func() error, ask func() (settled bool, err error)) error {
	err, settled := error(nil), false
	for !settled {
		if err := may(); err != nil {
			return err
		}
		if settled, err = ask(); !settled && !pause.For(ctx, time.Second) {
			return cmp.Or(err, ctx.Err())
		}
	}
	return err
}
