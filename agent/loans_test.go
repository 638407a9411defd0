package agent

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// The budget lends one token and no second. An unspent token is free as soon as its holder
// settles it; a spent one is not.
func TestActionBudgetTokenIsNotGrantedTwice(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	m := h.agent.member.Load()
	asked := 0
	borrow := func(tokens int, settled ...peerapi.SettledLoan) (loan peerapi.LoanResponse, why string, err error) {
		asked++
		resp, err := m.leader.Lend(t.Context(), peerapi.LoanRequest{Host: "h1", Boot: "boot", Tokens: tokens, Key: strconv.Itoa(asked), Settled: settled})
		if resp.Hosts != 1 && err == nil {
			t.Errorf("a mesh of %d hosts", resp.Hosts)
		}
		return resp, resp.Why, err
	}
	waittest.For(t, "the leader to decide", func() error {
		if m.leader.Decision() == nil {
			return errors.New("it has not")
		}
		return nil
	})
	loan, _, err := borrow(1) // with key 1
	if err != nil || loan.Tokens != 1 || loan.ID == 0 || loan.TimeMS != state.BudgetTokenLifetime.Milliseconds() {
		t.Fatalf("borrowed %+v, %v", loan, err)
	}
	if again, why, err := borrow(1); err != nil || again.Tokens != 0 || !strings.Contains(why, "1 of 1") {
		t.Errorf("borrowed again: %+v, %q, %v", again, why, err)
	}
	asked = 0 // a host that lost the answer repeats the key and gets the same answer
	if same, why, err := borrow(1); err != nil || same.ID != loan.ID || same.Tokens != 1 {
		t.Errorf("asked again with the same key: %+v, %q, %v", same, why, err)
	}
	asked = 2
	second, why, err := borrow(1, peerapi.SettledLoan{ID: loan.ID, Spent: 0})
	if err != nil || second.Tokens != 1 || second.ID == loan.ID {
		t.Fatalf("with the first unspent: %+v, %q, %v", second, why, err)
	}
	if third, why, err := borrow(1, peerapi.SettledLoan{ID: second.ID, Spent: 1}); err != nil || third.Tokens != 0 || why == "" {
		t.Errorf("with the second spent: %+v, %q, %v", third, why, err)
	}
	if permit, _, err := borrow(0); err != nil || permit.Tokens != 0 {
		t.Errorf("a permit alone: %+v, %v", permit, err)
	}
	if got := m.raft.Node().State().ActionBudgetGrants(); len(got) != 1 || got[0].ID != second.ID || got[0].Settled == 0 {
		t.Errorf("the log says %+v", got)
	}
}
