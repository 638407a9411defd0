package agent

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// A reflex's action needs a token of the action budget (S7), and is not treated as an operator's command.
func TestActionWithoutABudgetTokenIsRefused(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	m := memberOf(h.agent)
	ask := func(key string, a peerapi.ActRequest) (peerapi.Permit, error) {
		a.Host, a.Rule, a.Why = "h1", "r", "test"
		return m.leader.Permit(t.Context(), peerapi.PermitRequest{Action: a, Boot: "boot", Key: key})
	}
	waittest.For(t, "the only token to be granted", func() error { // once there is a leader
		permit, err := ask("1", peerapi.ActRequest{Op: peerapi.ActNote})
		if err != nil || permit.Denied != "" || permit.ValidMS != state.BudgetTokenLifetime.Milliseconds() {
			return fmt.Errorf("%+v, %v", permit, err)
		}
		return nil
	})

	permit, err := ask("2", peerapi.ActRequest{Op: "drain_self"})
	if host, _ := m.raft.Node().State().Host("h1"); err != nil || !strings.Contains(permit.Denied, "1 of 1") || host.Drain != topology.DrainNone {
		t.Errorf("drain without a token: %+v, %v; the host is %+v", permit, err, host)
	}
	if _, err := ask("3", peerapi.ActRequest{Op: "evict", App: "web", Chain: "hot,Flee"}); api.CodeOf(err) != api.CodeInvalid ||
		!strings.Contains(err.Error(), "is not the name of a rule") {
		t.Errorf("a chain of what are no rules: %v", err)
	}
}

// A permit is charged at once, once for each key, and not if the log refuses its action.
func TestRetriedPermitRequestChargesTheActionBudgetOnlyOnce(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	m := memberOf(h.agent)
	ask := func(key, op, app string) (permit peerapi.Permit, err error) {
		req := peerapi.PermitRequest{Action: peerapi.ActRequest{Host: "h1", Op: op, App: app, Rule: "r", Why: "test"}, Boot: "boot", Key: key, Alive: 1}
		err = m.connections.Client(h.addr()).Post(t.Context(), "/v1/permit", nil, req, &permit)
		return permit, err
	}
	if _, err := ask("1", "evict", "none"); api.CodeOf(err) != api.CodeRejected || len(m.raft.Node().State().ActionBudgetGrants()) != 0 {
		t.Fatalf("evict an app that is not there: %v; charged: %+v", err, m.raft.Node().State().ActionBudgetGrants())
	}
	for range 2 { // as if the first answer were lost
		if permit, err := ask("2", "drain_self", ""); err != nil || permit.Denied != "" || permit.Hosts != 1 {
			t.Fatalf("drain: %+v, %v", permit, err)
		}
	}
	st := m.raft.Node().State()
	if host, _ := st.Host("h1"); host.Drain == topology.DrainNone || len(st.ActionBudgetGrants()) != 1 || st.ActionBudgetGrants()[0].Used != 1 {
		t.Errorf("host %+v, charged %+v", host, st.ActionBudgetGrants())
	}
	if permit, err := ask("3", peerapi.ActNote, ""); err != nil || !strings.Contains(permit.Denied, "1 of 1") {
		t.Errorf("with the budget spent: %+v, %v", permit, err)
	}
	for _, name := range []string{"h2", "h3"} {
		m.raft.Node().Apply(t.Context(), state.Command{EnrolHost: &state.EnrolHost{Name: name, ID: name}})
	}
	if permit, err := ask("4", peerapi.ActNote, ""); err != nil || !strings.Contains(permit.Denied, "unhealthy to host h1") {
		t.Errorf("a host that sees one of three: %+v, %v", permit, err)
	}
}
