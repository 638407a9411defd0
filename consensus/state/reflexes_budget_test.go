package state_test

import (
	"bytes"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestActionBudgetGrantIsSettledOnlyOnceAndOnlyByItsHost(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	revision := w.State.Revision()
	if r := w.Borrow("h1", 1); r.Err != nil || r.Changed || w.State.Revision() != revision {
		t.Fatalf("a first token: %+v", r)
	}
	id := w.State.ActionBudgetGrants()[0].ID
	for _, c := range []GrantActionBudget{
		{Host: "h2", Boot: "b", Tokens: 1, Time: BudgetTokenLifetime},
		{Host: "h2", Boot: "b", Tokens: 1, Time: BudgetTokenLifetime, Returned: []uint64{id + 1}},
	} {
		if r := w.Apply(Command{Lend: &c}); r.Err == nil || r.Err.Kind != RejectLimit {
			t.Errorf("a second of one token was lent: %+v", r)
		}
	}
	settle := func(id uint64, host string, spent int) {
		t.Helper()
		if r := w.Apply(Command{SettleLoan: &CloseActionBudgetGrant{ID: id, Host: host, Spent: spent}}); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	settle(id, "h2", 0) // the charge belongs to another host
	settle(id, "h1", 1)
	settle(id, "h1", 0) // only the first settlement counts
	if l := w.State.ActionBudgetGrants(); len(l) != 1 || l[0].Tokens != 1 || l[0].Settled <= id {
		t.Fatalf("spent and settled: %+v", l)
	}
	var b bytes.Buffer
	if err := w.State.Write(&b); err != nil {
		t.Fatal(err)
	}
	if s, err := Read(&b); err != nil || !reflect.DeepEqual(s.ActionBudgetGrants(), w.State.ActionBudgetGrants()) {
		t.Fatalf("read back: %+v, %v", s.ActionBudgetGrants(), err)
	}
	if r := w.Borrow("h2", 1, id); r.Err != nil {
		t.Fatalf("the token is free again: %v", r.Err)
	}
	settle(w.State.ActionBudgetGrants()[0].ID, "h2", 0)
	if l := w.State.ActionBudgetGrants(); len(l) != 0 {
		t.Errorf("nothing was spent, and %+v is held", l)
	}
	for _, c := range []GrantActionBudget{
		{Host: "h9", Boot: "b", Tokens: 1, Time: BudgetTokenLifetime},
		{Host: "h1", Tokens: 1, Time: BudgetTokenLifetime}, {Host: "h1", Boot: "b", Time: BudgetTokenLifetime},
		{Host: "h1", Boot: "b", Tokens: 1}, {Host: "h1", Boot: "b", Tokens: 1, Time: MaxLoanTime + 1},
	} {
		if r := w.Apply(Command{Lend: &c}); r.Err == nil {
			t.Errorf("lent: %+v", c)
		}
	}
}

// No sequence of charges, settlements and returns exceeds the action budget.
func TestGrantedTokensNeverExceedTheBudget(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		w := newWorld(t)
		for i := range rapid.SampledFrom([]int{1, 19, 40, 60}).Draw(r, "hosts") {
			w.Enrol("h" + string(rune('a'+i/26)) + string(rune('a'+i%26)))
		}
		total := MaxActionsPerWindow(len(w.State.Hosts()))
		for range rapid.IntRange(1, 40).Draw(r, "steps") {
			var id uint64
			if l := w.State.ActionBudgetGrants(); len(l) > 0 {
				id = l[rapid.IntRange(0, len(l)-1).Draw(r, "loan")].ID
			}
			switch rapid.IntRange(0, 3).Draw(r, "what") {
			case 0:
				w.Apply(Command{SettleLoan: &CloseActionBudgetGrant{ID: id, Host: "haa", Spent: rapid.IntRange(0, 3).Draw(r, "spent")}})
			case 1:
				w.Borrow("haa", rapid.IntRange(0, 3).Draw(r, "tokens"), id)
			default:
				w.Borrow("haa", rapid.IntRange(0, 3).Draw(r, "tokens"))
			}
			if out := w.State.Lent(); out > total {
				r.Fatalf("%d of %d are out: %+v", out, total, w.State.ActionBudgetGrants())
			}
		}
	})
}

// TestBudgetTokenCannotBeSpentTwice: a reflex's request names its charge of the action budget. A token cannot
// be spent twice, by another host, or after its holder has settled the charge.
func TestBudgetTokenCannotBeSpentTwice(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	first := w.Borrow("h1", 1).Loan
	drain := func(host string, loan uint64) *Rejected {
		return w.Apply(Command{SetDrain: &SetDrain{Host: host, Drain: DrainDraining, Loan: loan}}).Err
	}
	if r := drain("h2", first); r == nil {
		t.Error("one host's token paid for another")
	}
	if r := drain("h1", first+1); r == nil {
		t.Error("a loan that is none paid")
	}
	if r := drain("h1", first); r != nil {
		t.Fatal(r)
	}
	if l := w.State.ActionBudgetGrants(); len(l) != 1 || l[0].Used != 1 || l[0].Settled == 0 {
		t.Errorf("spent: %+v", l)
	}
	w.Must(Command{SetDrain: &SetDrain{Host: "h1", Drain: DrainNone}})
	if r := drain("h1", first); r == nil {
		t.Error("one token paid twice")
	}
	w.Must(Command{SettleLoan: &CloseActionBudgetGrant{ID: first, Host: "h1", Spent: 0}}) // not true, and too late
	if l := w.State.ActionBudgetGrants(); len(l) != 1 || l[0].Tokens != 1 {
		t.Errorf("its holder took back what was spent: %+v", l)
	}
	second := w.Borrow("h2", 1, first).Loan
	w.Must(Command{SettleLoan: &CloseActionBudgetGrant{ID: second, Host: "h2", Spent: 1}})
	if r := drain("h2", second); r == nil {
		t.Error("a token paid after its holder had given it back")
	}
	var b bytes.Buffer
	if err := w.State.Write(&b); err != nil {
		t.Fatal(err)
	}
	if s, err := Read(&b); err != nil || !reflect.DeepEqual(s.ActionBudgetGrants(), w.State.ActionBudgetGrants()) {
		t.Errorf("read back: %+v, %v", s.ActionBudgetGrants(), err)
	}
}
