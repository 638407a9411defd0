package mesh

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Charge grants a permit for a reflex action through two Raft entries: lend takes a token from the action budget, and
// act commits the action that spends it. If the action is refused, Charge returns the token to the budget.
//
// The leader calls Charge for POST /v1/permit. If the leader runs the first release, the asking host calls Charge
// itself, over POST /v1/loan and POST /v1/act.
func Charge(req api.PermitRequest, lend func(api.LoanRequest) (api.LoanResponse, error), act func(a api.ActRequest, key string) error) (api.Permit, error) {
	a := req.Action
	loan, err := lend(api.LoanRequest{Host: a.Host, Boot: req.Boot, Tokens: 1, Key: req.Key, For: []topology.RuleRef{{Rule: a.Rule, Stage: a.Stage}}})
	if err != nil {
		return api.Permit{}, err
	}
	if loan.Tokens == 0 {
		return api.Permit{Denied: cmp.Or(loan.Why, "the leader has no token"), Hosts: loan.Hosts}, nil
	}

	permit := api.Permit{ValidMS: loan.TimeMS, Hosts: loan.Hosts}
	// An action that the host performs itself needs no Raft entry, unless its rule is being rolled out in stages. Then the
	// entry fixes whether the action came before or after the end of the rollout.
	if a.Op == api.ActNote && a.Stage == 0 {
		return permit, nil
	}

	a.Loan = loan.ID
	if err = act(a, "act/"+a.Host+"/"+req.Key); err == nil {
		return permit, nil
	}
	if Refused(err) { // give the token back; if that call fails, the token is freed when it expires
		_, _ = lend(api.LoanRequest{Host: a.Host, Boot: req.Boot, Settled: []api.SettledLoan{{ID: loan.ID}}})
	}
	return api.Permit{}, err
}

// Refused reports whether err is a final answer, after which nothing was changed.
func Refused(err error) bool {
	switch api.CodeOf(APIError(err)) {
	case api.CodeRejected, api.CodeNotFound, api.CodeInvalid, api.CodeDenied:
		return true
	}
	return false
}
