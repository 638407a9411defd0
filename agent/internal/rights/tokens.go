package rights

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// OperatorOfToken returns the operator of a token that is valid at now.
func OperatorOfToken(state *state.State, id string, now time.Time) (api.Operator, error) {
	t, ok := state.Token(id)
	switch {
	case !ok || !t.IsOperatorToken():
		return api.Operator{}, api.Errorf(api.CodeDenied,
			"authorize operator: token %s was revoked or has expired; get a new token and run ganglion login", clip.Text(id))
	case t.Expired(now):
		return api.Operator{}, api.Errorf(api.CodeDenied, "authorize operator %s: token %s expired at %s; get a new token and run ganglion login",
			t.Terms.Operator, id, time.UnixMilli(t.Terms.Expires).UTC().Format(time.RFC3339))
	}
	op := admit.OperatorOf(state, t)
	if t.Terms.Expires != 0 {
		op.Expires = new(time.UnixMilli(t.Terms.Expires).UTC())
	}
	return op, nil
}

// TokenRights returns the caller's rights as stored in its token, before Rights.In resolves them to the current apps.
func (c Caller) TokenRights(state *state.State) topology.Rights {
	if t, ok := state.Token(c.Operator.ID); ok && t.IsOperatorToken() {
		return t.Terms.Rights
	}
	return c.Rights()
}

// operatorIn returns the calling operator, with the list of permitted apps recomputed from the given state.
// That list may have changed since the request was authorized, for example because an app has joined the token's project.
func (c Caller) operatorIn(state *state.State) api.Operator {
	if t, ok := state.Token(c.Operator.ID); ok && t.IsOperatorToken() {
		return admit.OperatorOf(state, t)
	}
	return c.Operator
}
