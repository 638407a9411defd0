package statetest

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// World is a test fixture that applies commands to a State at rising log indexes.
type World struct {
	T     testing.TB
	State *state.State
	Index uint64
	Heard Listener // rebuilds the state from facts, to check that they describe every change
}

// NewWorld returns a founded mesh without hosts.
func NewWorld(t testing.TB) *World {
	w := &World{T: t, State: state.New()}
	w.Must(state.Command{
		Found: &state.InitializeMesh{MeshID: "mesh-id", Name: "main", CACert: []byte("cert"), CAKey: []byte("key"), GossipKey: []byte("gossip")},
	})
	return w
}

// Apply runs a command the way a voter does: through its encoding.
func (w *World) Apply(c state.Command) state.Result {
	w.T.Helper()
	data, err := state.EncodeCommand(c)
	if err != nil {
		w.T.Fatalf("encode %+v: %v", c, err)
	}
	decoded, err := state.DecodeCommand(data)
	if err != nil {
		w.T.Fatalf("decode %+v: %v", c, err)
	}

	w.Index++
	next, result := w.State.Apply(w.Index, decoded)
	if result.Err != nil && next != w.State {
		w.T.Fatalf("rejected %+v, and yet the state changed", c)
	}

	if w.State = next; result.Changed {
		w.Heard.Read(next.UnpublishedEvents(w.Index))
	}
	if w.Index%8 == 0 {
		if why := w.Heard.Differs(next); why != "" {
			w.T.Fatalf("the facts of %+v: %s", c, why)
		}
	}
	return result
}

// Must applies a command that has to be accepted.
func (w *World) Must(c state.Command) {
	w.T.Helper()
	if r := w.Apply(c); r.Err != nil {
		w.T.Fatalf("apply %+v: %v", c, r.Err)
	}
}

// Refuse applies a command that has to be rejected, and returns the reason.
func (w *World) Refuse(kind topology.RejectKind, c state.Command) string {
	w.T.Helper()
	r := w.Apply(c)
	if r.Err == nil || r.Err.Kind != kind {
		w.T.Fatalf("apply %+v: got %v, want a rejection of kind %s", c, r.Err, kind)
	}
	return r.Err.Why
}

// Enrol adds hosts.
func (w *World) Enrol(names ...string) {
	w.T.Helper()
	for _, name := range names {
		w.Must(state.Command{EnrolHost: &state.EnrolHost{Name: name, ID: "id-" + name}})
	}
}

// Put declares apps.
func (w *World) Put(apps ...intent.App) {
	w.T.Helper()
	w.Must(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: apps}.Normalize()}})
}

// App returns an app that has to exist.
func (w *World) App(name string) state.App {
	w.T.Helper()
	a, ok := w.State.App(name)
	if !ok {
		w.T.Fatalf("app %s is missing", name)
	}
	return a
}

// Borrow grants a host tokens of the action budget.
func (w *World) Borrow(host string, tokens int, returned ...uint64) state.Result {
	return w.Apply(state.Command{
		Lend: &state.GrantActionBudget{Host: host, Boot: "b", Tokens: tokens, Time: state.BudgetTokenLifetime, Returned: returned},
	})
}

// Evict grants a host a budget token, and spends it on evicting an app from that host.
func (w *World) Evict(host, app string, n *int) state.Result {
	w.T.Helper()
	loan := w.Borrow(host, 1)
	if loan.Err != nil {
		w.T.Fatal(loan.Err)
	}
	return w.Apply(state.Command{Evict: &state.Evict{App: app, N: n, Host: host, Why: "evicted by reflex flee", Loan: loan.Loan}})
}

// FreeBudget frees all tokens of the action budget, as if their windows had passed.
func (w *World) FreeBudget() {
	w.T.Helper()
	var all []uint64
	for _, l := range w.State.ActionBudgetGrants() {
		all = append(all, l.ID)
	}
	host := w.State.Hosts()[0].Name
	w.Must(state.Command{SettleLoan: &state.CloseActionBudgetGrant{ID: w.Borrow(host, 1, all...).Loan, Host: host}})
}
