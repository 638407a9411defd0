package server

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// operatorWait is how long the leader holds a blocking read of an operator.
	operatorWait = 10 * time.Second
	// operatorGrace is how long a request goes on while the operator's token cannot be confirmed.
	operatorGrace = 30 * time.Second
	// operatorPause precedes each blocking read, so that a short request needs none.
	operatorPause = 250 * time.Millisecond
)

// operators finds the rights of operators who hold a token. The certificate names only the
// token, and the leader is asked about it for each request.
type operators struct {
	self  *mesh.Self
	raft  *mesh.RaftSlot
	links *mesh.Links
}

// operatorKey marks the api.Operator in the context of a request.
type operatorKey struct{}

// operatorOf returns the operator whose token authorizes r, if there is one.
func operatorOf(r *http.Request) (api.Operator, bool) {
	op, ok := r.Context().Value(operatorKey{}).(api.Operator)
	return op, ok
}

// operatorIn returns the operator of a token that is valid at now.
func operatorIn(state *topology.State, id string, now time.Time) (api.Operator, error) {
	t, ok := state.Token(id)
	switch {
	case !ok || !t.OfOperator():
		return api.Operator{}, api.Errorf(api.CodeDenied, "authorize operator: token %s was revoked or has expired; get a new token and run ganglion login", clip.Text(id))
	case t.Expired(now):
		return api.Operator{}, api.Errorf(api.CodeDenied, "authorize operator %s: token %s expired at %s; get a new token and run ganglion login", t.Terms.Operator, id, timeOf(t.Terms.Expires).Format(time.RFC3339))
	}
	op := api.OperatorOf(state, t)
	op.Expires = timeOf(t.Terms.Expires)
	return op, nil
}

// getOperator answers with the operator of a token, at the leader. With ?wait=true it first
// waits for the token to end, for operatorWait at most.
func (o *operators) getOperator(r *http.Request, _ []byte) (any, error) {
	id := r.PathValue("id")
	if own, ok := operatorOf(r); ok && own.ID != id {
		return nil, api.Errorf(api.CodeDenied, "read token %s: operator %s may read only their own", clip.Text(id), own.Name)
	}
	if r.URL.Query().Get("wait") == "true" {
		o.awaitEnd(r.Context(), id)
	}
	return o.settled(r.Context(), id)
}

// settled returns the operator of a token at a linearizable point. It fails anywhere but at the leader.
func (o *operators) settled(ctx context.Context, id string) (api.Operator, error) {
	state, err := o.raft.Settled(ctx)
	if err != nil {
		return api.Operator{}, err
	}
	return operatorIn(state, id, time.Now())
}

// awaitEnd returns when a token has ended, this host has stopped leading, or operatorWait is over.
func (o *operators) awaitEnd(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, operatorWait)
	defer cancel()
	for node := o.raft.Node(); node != nil && ctx.Err() == nil; node = o.raft.Node() {
		moved, state := node.Leadership(), node.State()
		op, err := operatorIn(state, id, time.Now())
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

// find asks the leader for the operator of a token; query is that of getOperator. Without a
// leader, a voter answers a reader from its own state, because events and logs matter most then.
func (o *operators) find(ctx context.Context, id string, need right, query url.Values) (op api.Operator, err error) {
	node := o.raft.Node()
	stale := node != nil && need.can() == topology.CanRead && mesh.InQuorum(node.Status()) && node.State().MeshID() != ""
	if stale && node.Status().LeaderAddr == "" {
		return operatorIn(node.State(), id, time.Now())
	}
	if query == nil && leads(node) {
		if op, err = o.settled(ctx, id); err == nil || api.CodeOf(err) == api.CodeDenied {
			return op, err
		}
	}
	switch err = o.links.Client(o.self.Addr()).Get(ctx, "/v1/operators/"+url.PathEscape(id), query, &op); {
	case err == nil || api.CodeOf(err) == api.CodeDenied:
		return op, err
	case stale && api.CodeOf(err) == api.CodeNoLeader:
		return operatorIn(node.State(), id, time.Now())
	}
	return op, api.Errorf(api.CodeNoLeader, "authorize operator: host %s cannot confirm token %s, and only voters answer reads without a leader: %v", o.self.Name, clip.Text(id), err)
}

func leads(node *consensus.Node) bool { return node != nil && node.Status().Leader }

// serve runs h for the holder of a token that grants the right.
func (o *operators) serve(w http.ResponseWriter, r *http.Request, c caller, need right, h http.HandlerFunc) {
	id, _ := c.token()
	op, err := o.find(r.Context(), id, need, nil)
	if err == nil && !need.grantedBy(op.Rights, appIn(r)) {
		err = api.Errorf(api.CodeDenied, "%s: operator %s may only %s%s; %s", operation(r), op.Name, op.Rights, withheld(op), need.remedy())
	}
	if err != nil {
		api.WriteError(w, err)
		return
	}
	ctx, end := context.WithCancelCause(context.WithValue(r.Context(), operatorKey{}, op))
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)
	if c.via == "" { // a forwarded request ends with the one that the operator has sent
		watching.Go(func() { end(o.watch(ctx, id, need)) })
	}
	h(w, r.WithContext(ctx))
	if why := context.Cause(ctx); api.CodeOf(why) == api.CodeDenied {
		w.Header().Set(http.TrailerPrefix+api.HeaderDenied, why.Error())
	}
}

// watch returns an error when a token has ended or was not confirmed for operatorGrace. It
// returns nil when ctx ends.
func (o *operators) watch(ctx context.Context, id string, need right) error {
	deadline := time.Now().Add(operatorGrace)
	for pause.For(ctx, operatorPause) {
		asking, cancel := context.WithDeadline(ctx, deadline)
		_, err := o.find(asking, id, need, url.Values{"wait": {"true"}})
		cancel()
		switch {
		case err == nil:
			deadline = time.Now().Add(operatorGrace)
		case api.CodeOf(err) == api.CodeDenied:
			return err
		case !time.Now().Before(deadline):
			return api.Errorf(api.CodeDenied, "authorize operator: host %s has reached no leader to confirm token %s for %s; ask a voter, or try again later", o.self.Name, id, operatorGrace)
		}
	}
	return nil
}
