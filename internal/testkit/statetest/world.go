package statetest

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// World is a test fixture that applies commands to a State at rising log indexes.
type World struct {
	T     testing.TB
	State *topology.State
	Index uint64
	Heard Listener // rebuilds the state from facts, to check that they describe every change
}

// NewWorld returns a founded mesh without hosts.
func NewWorld(t testing.TB) *World {
	w := &World{T: t, State: topology.New()}
	w.Must(topology.Command{
		Found: &topology.InitializeMesh{MeshID: "mesh-id", Name: "main", CACert: []byte("cert"), CAKey: []byte("key"), GossipKey: []byte("gossip")},
	})
	return w
}

// Apply runs a command the way a voter does: through its encoding.
func (w *World) Apply(c topology.Command) topology.Result {
	w.T.Helper()
	data, err := topology.EncodeCommand(c)
	if err != nil {
		w.T.Fatalf("encode %+v: %v", c, err)
	}
	decoded, err := topology.DecodeCommand(data)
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
func (w *World) Must(c topology.Command) {
	w.T.Helper()
	if r := w.Apply(c); r.Err != nil {
		w.T.Fatalf("apply %+v: %v", c, r.Err)
	}
}

// Refuse applies a command that has to be rejected, and returns the reason.
func (w *World) Refuse(kind topology.RejectKind, c topology.Command) string {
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
		w.Must(topology.Command{EnrolHost: &topology.EnrolHost{Name: name, ID: "id-" + name}})
	}
}

// Put declares apps.
func (w *World) Put(apps ...intent.App) {
	w.T.Helper()
	w.Must(topology.Command{PutIntents: &topology.PutIntents{Intents: intent.Intents{Apps: apps}.Normalize()}})
}

// App returns an app that has to exist.
func (w *World) App(name string) topology.App {
	w.T.Helper()
	a, ok := w.State.App(name)
	if !ok {
		w.T.Fatalf("app %s is missing", name)
	}
	return a
}

// Borrow grants a host tokens of the action budget.
func (w *World) Borrow(host string, tokens int, returned ...uint64) topology.Result {
	return w.Apply(topology.Command{
		Lend: &topology.GrantActionBudget{Host: host, Boot: "b", Tokens: tokens, Time: topology.BudgetTokenLifetime, Returned: returned},
	})
}

// Evict grants a host a budget token, and spends it on evicting an app from that host.
func (w *World) Evict(host, app string, n *int) topology.Result {
	w.T.Helper()
	loan := w.Borrow(host, 1)
	if loan.Err != nil {
		w.T.Fatal(loan.Err)
	}
	return w.Apply(topology.Command{Evict: &topology.Evict{App: app, N: n, Host: host, Why: "evicted by reflex flee", Loan: loan.Loan}})
}

// FreeBudget frees all tokens of the action budget, as if their windows had passed.
func (w *World) FreeBudget() {
	w.T.Helper()
	var all []uint64
	for _, l := range w.State.ActionBudgetGrants() {
		all = append(all, l.ID)
	}
	host := w.State.Hosts()[0].Name
	w.Must(topology.Command{SettleLoan: &topology.CloseActionBudgetGrant{ID: w.Borrow(host, 1, all...).Loan, Host: host}})
}
