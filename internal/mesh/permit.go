package mesh

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// PermitWithinBudget authorizes one automatic action under the mesh's rate limit. It obtains a token through the first callback, and
// commits the action through the second. If the action is refused, it gives the token back.
//
// Normally the leader runs this function, to serve POST /v1/permit. A leader of the oldest release lacks that route. The
// requesting host then runs the function itself, with callbacks that call that leader's older routes.
func PermitWithinBudget(
	req peerapi.PermitRequest, requestTokens func(peerapi.LoanRequest) (peerapi.LoanResponse, error), commitAction func(a peerapi.ActRequest, key string) error,
) (peerapi.Permit, error) {
	a := req.Action
	grant, err := requestTokens(peerapi.LoanRequest{Host: a.Host, Boot: req.Boot, Tokens: 1, Key: req.Key, For: []state.RuleRef{{Rule: a.Rule, Stage: a.Stage}}})
	if err != nil {
		return peerapi.Permit{}, err
	}
	if grant.Tokens == 0 {
		return peerapi.Permit{Denied: cmp.Or(grant.Why, "the leader has no token"), Hosts: grant.Hosts}, nil
	}

	permit := peerapi.Permit{ValidMS: grant.TimeMS, Hosts: grant.Hosts}
	// An action that the host performs itself normally needs no Raft entry. The exception is a rule in a staged rollout,
	// where the log must show whether the action came before the rollout ended.
	if a.Op == peerapi.ActNote && a.Stage == 0 {
		return permit, nil
	}

	a.Loan = grant.ID
	if err = commitAction(a, "act/"+a.Host+"/"+req.Key); err == nil {
		return permit, nil
	}
	if Refused(err) { // give the token back; if that call fails, the token is freed when it expires
		_, _ = requestTokens(peerapi.LoanRequest{Host: a.Host, Boot: req.Boot, Settled: []peerapi.SettledLoan{{ID: grant.ID}}})
	}
	return peerapi.Permit{}, err
}

// Refused reports whether err is a final answer, after which nothing was changed.
func Refused(err error) bool {
	switch api.CodeOf(APIError(err)) {
	case api.CodeRejected, api.CodeNotFound, api.CodeInvalid, api.CodeDenied:
		return true
	}
	return false
}
