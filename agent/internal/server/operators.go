package server

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// operatorGrace is how long a running request may continue while no leader confirms the operator's token.
	operatorGrace = 30 * time.Second
	// While a request runs, the agent long-polls the leader to learn whether the caller's token is revoked. operatorPause is
	// the delay before each poll. Most requests finish sooner, and so cause no poll at all.
	operatorPause = 250 * time.Millisecond
)

// operatorAuth identifies the operators who logged in with a token. Their certificate names only the token,
// so the leader is asked for its rights on each request.
type operatorAuth struct {
	self        *mesh.Self
	raft        *mesh.LocalRaftServer
	connections *mesh.HostConnections
}

// lookUpOperator asks the leader which operator a token belongs to, and with which rights. If there is no leader, a voter authorizes
// read-only requests from its own state, so that users can still see events and logs during an outage. The query is passed
// on to the leader.
func (o *operatorAuth) lookUpOperator(ctx context.Context, id string, required rights.Permission, query url.Values) (op api.Operator, err error) {
	node := o.raft.Node()
	stale := node != nil && required.TokenAccess() == topology.CanRead && mesh.InQuorum(node.Status()) && node.State().MeshID() != ""
	if stale && node.Status().LeaderAddr == "" {
		return rights.OperatorOfToken(node.State(), id, time.Now())
	}

	if query == nil && isLeader(node) {
		if st, err := o.raft.LinearizableState(ctx); err == nil {
			return rights.OperatorOfToken(st, id, time.Now())
		}
	}
	switch err = o.connections.Client(o.self.Addr()).Get(ctx, "/v1/operators/"+url.PathEscape(id), query, &op); {
	case err == nil || api.CodeOf(err) == api.CodeDenied:
		return op, err
	case stale && api.CodeOf(err) == api.CodeNoLeader:
		return rights.OperatorOfToken(node.State(), id, time.Now())
	}
	return op, api.Errorf(api.CodeNoLeader, "authorize operator: host %s cannot confirm token %s, and only voters answer reads without a leader: %v",
		o.self.Name, clip.Text(id), err)
}

func isLeader(node *consensus.Node) bool { return node != nil && node.Status().Leader }

// serve serves an operator's request, and cancels it if the token becomes invalid meanwhile.
func (o *operatorAuth) serve(w http.ResponseWriter, r *http.Request, rt route) {
	ctx, end := context.WithCancelCause(r.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)
	// Only the host that the client connected to watches for the token's revocation. Cancelling the request there also
	// cancels any forwarded request.
	if c := callerOf(r); c.Via == "" {
		watching.Go(func() { end(o.watchToken(ctx, c.Operator.ID, rt.permission)) })
	}

	rt.serve(w, r.WithContext(ctx))
	if why := context.Cause(ctx); api.CodeOf(why) == api.CodeDenied {
		w.Header().Set(http.TrailerPrefix+wire.HeaderDenied, why.Error())
	}
}

// watchToken returns an error when a token has expired, was revoked, or was not confirmed for operatorGrace. It returns
// nil when ctx ends.
func (o *operatorAuth) watchToken(ctx context.Context, id string, required rights.Permission) error {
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
