package rights

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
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

// TokenRights returns the caller's rights as stored in its token, without the grants below the level of the operation.
func (c Caller) TokenRights(state *state.State) topology.Rights {
	t, ok := state.Token(c.Operator.ID)
	if !ok || !t.IsOperatorToken() {
		return c.Rights()
	}
	stored := t.Terms.Rights
	if len(stored.Grants) > 0 {
		stored.Grants = stored.GrantsAt(cmp.Or(c.level, stored.Highest()))
	}
	return stored
}

// operatorIn returns the calling operator, with the list of permitted apps recomputed from the given state.
// That list may have changed since the request was authorized, for example because an app has joined the token's project.
func (c Caller) operatorIn(state *state.State) api.Operator {
	op := c.Operator
	if t, ok := state.Token(op.ID); ok && t.IsOperatorToken() {
		op = admit.OperatorOf(state, t)
		op.Rights = op.At(cmp.Or(c.level, op.Highest()))
	}
	return op
}

// Planning returns the caller of a plan. A token that may apply the request is checked as for that apply, and any other
// as a reader.
func (c Caller) Planning(req api.ApplyRequest) Caller {
	writer := c.At(c.Operator.Highest())
	onlyRead := func(app intent.App) bool { return c.Rights().Covers(app.Name) && !writer.Rights().Holds(app.Name) }
	if c.Rights().CoversProject(req.Set) && !writer.Rights().CoversProject(req.Set) || slices.ContainsFunc(req.Intents.Apps, onlyRead) {
		return c
	}
	return writer
}
