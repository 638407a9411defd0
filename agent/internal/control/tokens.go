package control

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// The bounds of a token's lifetime, unless it never expires.
const (
	minTokenTTL = time.Second
	maxTokenTTL = 3650 * 24 * time.Hour
)

// createToken makes a token. The mesh keeps only the hash of its secret.
func (ctl *Control) createToken(ctx context.Context, tx *transaction, req api.TokenRequest) (api.Token, error) {
	if req.Role == trust.RoleOperator && !tx.caller.IsAdmin() {
		return api.Token{}, api.Errorf(api.CodeDenied, "create token for an operator: only local root may, no host by itself")
	}

	st, err := tx.read(ctx)
	if err != nil {
		return api.Token{}, err
	}
	made, put, err := NewToken(st, req, time.Now())
	if err != nil {
		return api.Token{}, err
	}

	// Drop the idempotency key. A retried request generates a new secret, but Raft would skip its command as a duplicate.
	// The client would then get a token that was never stored.
	if _, err := tx.commitWithoutKey(ctx, state.Command{PutToken: &put}); err != nil {
		return api.Token{}, err
	}
	return made, nil
}

// NewToken returns a new token and the Raft command that stores it.
func NewToken(st *state.State, req api.TokenRequest, now time.Time) (api.Token, state.PutToken, error) {
	req.Role = cmp.Or(req.Role, trust.RoleAgent)
	if req.Role != trust.RoleAgent && req.Role != trust.RoleWorker && req.Role != trust.RoleOperator {
		return api.Token{}, state.PutToken{}, api.Errorf(api.CodeInvalid, "create token for role %q: want %s, %s or %s",
			clip.Text(req.Role), trust.RoleAgent, trust.RoleWorker, trust.RoleOperator)
	}
	if len(st.Trust().CACert) == 0 { // the first leader has not committed the mesh's CA yet
		return api.Token{}, state.PutToken{}, api.Errorf(api.CodeNoLeader, "create token: the mesh is being founded; try again in a moment")
	}

	t, err := trust.NewToken(st.Trust().CACert, req.Role)
	if err != nil {
		return api.Token{}, state.PutToken{}, err
	}
	terms, err := tokenTermsOf(req, t.ID, now)
	if err != nil {
		return api.Token{}, state.PutToken{}, api.Errorf(api.CodeInvalid, "create token: %v", err)
	}

	made := api.Token{Token: t.String(), Role: t.Role, ID: t.ID, Expires: timeFromUnixMilli(terms.Expires)}
	if req.Role == trust.RoleOperator {
		made.Rights = new(terms.Rights)
	}
	return made, state.PutToken{ID: t.ID, Role: t.Role, Hash: t.Hash(), Terms: &terms, Ended: state.EndedTokens(st, now)}, nil
}

// tokenTermsOf returns the expiry, use limit and rights of a requested token, with defaults filled in.
func tokenTermsOf(req api.TokenRequest, id string, now time.Time) (state.TokenTerms, error) {
	terms := state.TokenTerms{
		Uses: req.Uses, Host: req.Host, Worker: req.Role == trust.RoleWorker, Operator: req.Name,
		Rights: req.Rights(), Unconfined: req.Unconfined,
	}
	ttl := peerapi.JoinTokenTTL
	switch {
	case req.Role == trust.RoleOperator:
		ttl, terms.Operator, terms.Uses = peerapi.OperatorTokenTTL, cmp.Or(req.Name, id), cmp.Or(req.Uses, 1)
	case req.Name != "" || req.Can != "" || terms.Rights.Scoped() || req.Confined || req.Unconfined:
		return terms, errors.New("name, grants, can, apps, set, confined and unconfined are for the role operator")
	}

	if req.TTL != "" && req.TTL != api.TTLNever {
		var err error
		if ttl, err = intent.ParseDuration(req.TTL); err != nil || ttl < minTokenTTL || ttl > maxTokenTTL {
			return terms, api.Errorf(api.CodeInvalid, "ttl %q: want a duration from 1s to 3650d, such as 1h or 7d, or never", clip.Text(req.TTL))
		}
	}
	if req.TTL != api.TTLNever {
		terms.Expires = now.Add(ttl).UnixMilli()
	}
	return terms, terms.Check()
}

// timeFromUnixMilli converts Unix milliseconds, as in state.TokenTerms, to a time. It returns nil for 0.
func timeFromUnixMilli(unixMilli int64) *time.Time {
	if unixMilli == 0 {
		return nil
	}
	return new(time.UnixMilli(unixMilli).UTC())
}

// listTokens lists the tokens, the oldest first.
func (ctl *Control) listTokens(ctx context.Context, tx *transaction, _ None) ([]api.TokenInfo, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	out, now := []api.TokenInfo{}, time.Now()
	for _, t := range state.Tokens() {
		out = append(out, tokenInfo(t, now))
	}
	slices.SortStableFunc(out, func(a, b api.TokenInfo) int { return a.Created.Compare(b.Created) })
	return out, nil
}

func tokenInfo(t state.PutToken, now time.Time) api.TokenInfo {
	info := api.TokenInfo{ID: t.ID, Role: t.Role, State: api.TokenValid}
	terms := t.Terms
	if terms == nil {
		return info
	}
	info.Expires, info.Uses, info.Used, info.Host = timeFromUnixMilli(terms.Expires), terms.Uses, len(terms.Keys), terms.Host
	info.Name, info.Can, info.Apps, info.By = terms.Operator, terms.Rights.Can, terms.Rights.Apps, terms.By
	info.Set, info.Confined, info.Grants = terms.Rights.Set, terms.Rights.Confined, terms.Rights.Grants
	if at := timeFromUnixMilli(terms.Created); at != nil {
		info.Created = *at
	}
	switch {
	case t.Expired(now):
		info.State = api.TokenExpired
	case t.UsedUp() && !t.IsOperatorToken():
		info.State = api.TokenUsedUp
	}
	return info
}

// unconfinedTokens returns the valid tokens for some apps that are not confined, unless their makers have asked for that.
func unconfinedTokens(tokens []state.PutToken, now time.Time) (list []api.UnconfinedToken) {
	for _, t := range tokens {
		if t.IsOperatorToken() && t.Terms.Rights.Unconfined() && !t.Terms.Unconfined && !t.Expired(now) {
			list = append(list, api.UnconfinedToken{ID: t.ID, Operator: t.Terms.Operator})
		}
	}
	return list
}

// tokensCreatedOnHost returns the valid tokens that were created by a local user of host, or by its agent.
func tokensCreatedOnHost(state *state.State, host string, now time.Time) (list []api.TokenInfo) {
	for _, t := range state.Tokens() {
		info := tokenInfo(t, now)
		if info.State == api.TokenValid && (strings.HasSuffix(info.By, "@"+host) || info.By == trust.RoleAgent+"/"+host) {
			list = append(list, info)
		}
	}
	return list
}

// revokeToken revokes a token, and returns its last state.
func (ctl *Control) revokeToken(ctx context.Context, tx *transaction, id string) (api.TokenInfo, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return api.TokenInfo{}, err
	}
	if syntax.CheckName(id) != nil { // do not echo the ID: the user may have passed a whole token, with its secret
		return api.TokenInfo{}, api.Errorf(api.CodeInvalid, "revoke token: the id is not valid; ganglion token list shows the ids")
	}
	t, ok := st.Token(id)
	if !ok {
		return api.TokenInfo{}, api.Errorf(api.CodeNotFound, "revoke token %s: mesh %s has no such token (ganglion token list)", id, st.MeshName())
	}
	if _, err := tx.commit(ctx, state.Command{DropToken: &state.DropToken{ID: id}}); err != nil {
		return api.TokenInfo{}, err
	}
	return tokenInfo(t, time.Now()), nil
}

// verifyPresentedToken returns the stored token of a join or login, if the request has its secret and
// it has not expired.
func verifyPresentedToken(state *state.State, req trust.JoinRequest, now time.Time) (state.PutToken, error) {
	t, ok := state.Token(req.TokenID)
	switch {
	case !ok || !req.Token().Verify(t.Hash):
		return t, api.Errorf(api.CodeDenied,
			"the token is not known in mesh %s, or was revoked or has expired; make one with ganglion token create", state.MeshName())
	case t.Expired(now):
		return t, api.Errorf(api.CodeDenied, "token %s expired at %s; make another with ganglion token create",
			t.ID, timeFromUnixMilli(t.Terms.Expires).Format(time.RFC3339))
	}
	return t, nil
}

// login exchanges an operator's token for a client certificate that names the token. The answer contains neither the
// gossip key nor the addresses of members.
func login(ctx context.Context, tx *transaction, st *state.State, t state.PutToken, csr []byte) (trust.JoinResponse, error) {
	key, err := mesh.CSRID(csr)
	if err != nil {
		return trust.JoinResponse{}, api.Errorf(api.CodeInvalid, "%v", err)
	}
	if why := t.WhyNotValidFor("", key); why != "" {
		return trust.JoinResponse{}, api.Errorf(api.CodeDenied, "%s", why)
	}

	authority := mesh.AuthorityIn(st)
	cert, err := authority.Sign(csr, t.ID, trust.RoleToken)
	if err != nil {
		return trust.JoinResponse{}, api.Errorf(api.CodeInvalid, "%v", err)
	}
	use := state.Command{UseToken: &state.UseToken{ID: t.ID, Key: key}, By: trust.RoleOperator + "/" + t.Terms.Operator}
	if _, err := tx.commit(ctx, use); err != nil {
		return trust.JoinResponse{}, err
	}
	return trust.JoinResponse{MeshID: st.MeshID(), MeshName: st.MeshName(), Role: trust.RoleToken, Cert: cert, CA: authority.CertPEM}, nil
}

// operatorWait is how long the leader holds a blocking read that waits for an operator's token to become invalid.
const operatorWait = 10 * time.Second

// OperatorQuery asks for the operator of a token.
type OperatorQuery struct {
	ID   string
	Wait bool // first wait up to operatorWait for the token to expire or be revoked
	// Package, if set, is a digest. The query is denied if the operator may not read that package.
	Package string
}

// getOperator answers with the operator of a token, at the leader.
func (ctl *Control) getOperator(ctx context.Context, tx *transaction, q OperatorQuery) (api.Operator, error) {
	if own, ok := tx.caller.Token(); ok && own != q.ID {
		return api.Operator{}, api.Errorf(api.CodeDenied, "read token %s: operator %s may read only their own", clip.Text(q.ID), tx.caller.Operator.Name)
	}
	if q.Wait {
		ctl.awaitTokenInvalid(ctx, q.ID)
	}
	st, err := tx.read(ctx)
	if err != nil {
		return api.Operator{}, err
	}
	op, err := rights.OperatorOfToken(st, q.ID, time.Now())
	if err == nil && q.Package != "" {
		err = ctl.checkPackageAccess(ctx, st, op, []state.Package{{Artifact: q.Package}})
	}
	return op, err
}

// awaitTokenInvalid returns when a token has expired or was revoked, this host has stopped leading, or operatorWait has passed.
func (ctl *Control) awaitTokenInvalid(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, operatorWait)
	defer cancel()
	for node := ctl.raft.Node(); node != nil && ctx.Err() == nil; node = ctl.raft.Node() {
		moved, state := node.Leadership(), node.State()
		op, err := rights.OperatorOfToken(state, id, time.Now())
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
