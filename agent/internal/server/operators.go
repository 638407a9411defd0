package server

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// operatorWait is how long the leader holds a blocking read that waits for an operator's token to become invalid.
	operatorWait = 10 * time.Second
	// operatorGrace is how long a running request may continue while no leader confirms the operator's token.
	operatorGrace = 30 * time.Second
	// While a request runs, the agent long-polls the leader to learn whether the caller's token is revoked. operatorPause is
	// the delay before each poll. Most requests finish sooner, and so cause no poll at all.
	operatorPause = 250 * time.Millisecond
)

// operatorAuth authorizes the requests of operators who logged in with a token. Their certificate names only the token,
// so the leader is asked for its rights on each request.
type operatorAuth struct {
	self        *mesh.Self
	raft        *mesh.LocalRaftServer
	connections *mesh.HostConnections
}

// operatorKey is the context key of a request's api.Operator.
type operatorKey struct{}

// operatorOf returns the operator whose token authorizes r, if there is one.
func operatorOf(r *http.Request) (api.Operator, bool) {
	op, ok := r.Context().Value(operatorKey{}).(api.Operator)
	return op, ok
}

// operatorOfToken returns the operator of a token that is valid at now.
func operatorOfToken(state *state.State, id string, now time.Time) (api.Operator, error) {
	t, ok := state.Token(id)
	switch {
	case !ok || !t.IsOperatorToken():
		return api.Operator{}, api.Errorf(api.CodeDenied,
			"authorize operator: token %s was revoked or has expired; get a new token and run ganglion login", clip.Text(id))
	case t.Expired(now):
		return api.Operator{}, api.Errorf(api.CodeDenied, "authorize operator %s: token %s expired at %s; get a new token and run ganglion login",
			t.Terms.Operator, id, timeFromUnixMilli(t.Terms.Expires).Format(time.RFC3339))
	}
	op := admit.OperatorOf(state, t)
	op.Expires = timeFromUnixMilli(t.Terms.Expires)
	return op, nil
}

// getOperator answers with the operator of a token, at the leader. With ?wait=true it first waits up to operatorWait for
// the token to expire or be revoked.
func (o *operatorAuth) getOperator(r *http.Request, _ []byte) (any, error) {
	id := r.PathValue("id")
	if own, ok := operatorOf(r); ok && own.ID != id {
		return nil, api.Errorf(api.CodeDenied, "read token %s: operator %s may read only their own", clip.Text(id), own.Name)
	}
	if r.URL.Query().Get("wait") == "true" {
		o.awaitTokenInvalid(r.Context(), id)
	}
	return o.readAtLeader(r.Context(), id)
}

// readAtLeader returns the operator of a token from a linearizable read. It fails unless this host leads.
func (o *operatorAuth) readAtLeader(ctx context.Context, id string) (api.Operator, error) {
	state, err := o.raft.LinearizableState(ctx)
	if err != nil {
		return api.Operator{}, err
	}
	return operatorOfToken(state, id, time.Now())
}

// awaitTokenInvalid returns when a token has expired or was revoked, this host has stopped leading, or operatorWait has passed.
func (o *operatorAuth) awaitTokenInvalid(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, operatorWait)
	defer cancel()
	for node := o.raft.Node(); node != nil && ctx.Err() == nil; node = o.raft.Node() {
		moved, state := node.Leadership(), node.State()
		op, err := operatorOfToken(state, id, time.Now())
		if err != nil || !node.Status().Leader {
			return
		}
		var expired <-chan time.Time
		if op.Expires != nil {
			expired = time.After(time.Until(*op.Expires))
		}
		select {
		case <-ctx.Done():
		case <-expired:
		case <-moved:
		case <-node.Changed(state.Revision()):
		}
	}
}

// lookUpOperator asks the leader which operator a token belongs to, and with which rights. If there is no leader, a voter authorizes
// read-only requests from its own state, so that users can still see events and logs during an outage. The query is passed
// on to the leader's getOperator route.
func (o *operatorAuth) lookUpOperator(ctx context.Context, id string, required routePermission, query url.Values) (op api.Operator, err error) {
	node := o.raft.Node()
	stale := node != nil && required.requiredTokenAccess() == topology.CanRead && mesh.InQuorum(node.Status()) && node.State().MeshID() != ""
	if stale && node.Status().LeaderAddr == "" {
		return operatorOfToken(node.State(), id, time.Now())
	}

	if query == nil && isLeader(node) {
		if op, err = o.readAtLeader(ctx, id); err == nil || api.CodeOf(err) == api.CodeDenied {
			return op, err
		}
	}
	switch err = o.connections.Client(o.self.Addr()).Get(ctx, "/v1/operators/"+url.PathEscape(id), query, &op); {
	case err == nil || api.CodeOf(err) == api.CodeDenied:
		return op, err
	case stale && api.CodeOf(err) == api.CodeNoLeader:
		return operatorOfToken(node.State(), id, time.Now())
	}
	return op, api.Errorf(api.CodeNoLeader, "authorize operator: host %s cannot confirm token %s, and only voters answer reads without a leader: %v",
		o.self.Name, clip.Text(id), err)
}

func isLeader(node *consensus.Node) bool { return node != nil && node.Status().Leader }

// serve runs h if the caller's token grants the right that the route requires. It cancels the request if the token becomes
// invalid meanwhile.
func (o *operatorAuth) serve(w http.ResponseWriter, r *http.Request, c caller, required routePermission, h http.HandlerFunc) {
	id, _ := c.token()
	op, err := o.lookUpOperator(r.Context(), id, required, nil)
	if err == nil && !required.grantedBy(op.Rights, appInPath(r)) {
		err = required.deniedf("%s: operator %s may only %s%s", describeRequest(r), op.Name, op.Rights, explainExcludedApp(op))
		if required.requiredTokenAccess() == "" { // no token is allowed on this route, whatever its rights
			err = required.deniedf("%s: operator %s is logged in with a token", describeRequest(r), op.Name)
		}
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	ctx, end := context.WithCancelCause(context.WithValue(r.Context(), operatorKey{}, op))
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)
	// Only the host that the client connected to watches for the token's revocation. Cancelling the request there also
	// cancels any forwarded request.
	if c.via == "" {
		watching.Go(func() { end(o.watchToken(ctx, id, required)) })
	}

	h(w, r.WithContext(ctx))
	if why := context.Cause(ctx); api.CodeOf(why) == api.CodeDenied {
		w.Header().Set(http.TrailerPrefix+wire.HeaderDenied, why.Error())
	}
}

// watchToken returns an error when a token has expired, was revoked, or was not confirmed for operatorGrace. It returns
// nil when ctx ends.
func (o *operatorAuth) watchToken(ctx context.Context, id string, required routePermission) error {
	deadline := time.Now().Add(operatorGrace)
	for sleep.For(ctx, operatorPause) {
		asking, cancel := context.WithDeadline(ctx, deadline)
		_, err := o.lookUpOperator(asking, id, required, url.Values{"wait": {"true"}})
		cancel()
		switch {
		case err == nil:
			deadline = time.Now().Add(operatorGrace)
		case api.CodeOf(err) == api.CodeDenied:
			return err
		case !time.Now().Before(deadline):
			return api.Errorf(api.CodeDenied, "authorize operator: host %s has reached no leader to confirm token %s for %s; ask a voter, or try again later",
				o.self.Name, id, operatorGrace)
		}
	}
	return nil
}
