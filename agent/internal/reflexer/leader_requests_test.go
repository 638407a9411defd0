package reflexer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// assigned is a fixed source of assignments.
type assigned struct{ sl state.HostAssignments }

func (a *assigned) Current() state.HostAssignments { return a.sl }

func newFreeze(t *testing.T) *freeze.Manager {
	t.Helper()
	ca, err := trust.NewAuthority("mesh-a", "main")
	if err != nil {
		t.Fatal(err)
	}
	csr, key, err := trust.NewCSR("h1")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Sign(csr, "h1", trust.RoleAgent)
	if err != nil {
		t.Fatal(err)
	}
	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: "mesh-a", MeshName: "main", Host: "h1", HostID: "id-h1",
		Role: trust.RoleAgent, CertPEM: cert, KeyPEM: key, CAPEM: ca.CertPEM,
	})
	if err != nil {
		t.Fatal(err)
	}
	k, err := freeze.New(freeze.Config{
		Identity: id, Load: func() ([][]byte, error) { return nil, nil }, Save: func([][]byte) error { return nil },
		Revoked: func([]byte) bool { return false }, Spread: func([][]byte) {}, OnChange: func(_, _ *freeze.State) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestReflexStopsAskingTheLeaderOnceTheMeshIsFrozen: a reflex stops repeating its request once the host has shown a
// freeze.
func TestReflexStopsAskingTheLeaderOnceTheMeshIsFrozen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, unheard, frozen := 0, errors.New("nobody answers"), errors.New("frozen")
		may := func() error {
			if asked == 3 {
				return frozen
			}
			return nil
		}
		ask := func() (bool, error) { asked++; return false, unheard }
		if err := retryUntilFinalResult(t.Context(), may, ask); err != frozen || asked != 3 {
			t.Errorf("asked %d times: %v", asked, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		if err := retryUntilFinalResult(ctx, func() error { return nil }, ask); err != unheard || asked != 6 {
			t.Errorf("asked %d times: %v", asked, err)
		}
	})
}

// leaderFunc is a leader on this host.
type leaderFunc func() (peerapi.Permit, error)

func (leaderFunc) Leading() bool { return true }

func (f leaderFunc) Permit(context.Context, peerapi.PermitRequest) (peerapi.Permit, error) {
	return f()
}

// An action on a unit does not begin if a freeze (S8), a shut failure gate or a suspension of the host came
// between the request and its answer.
func TestFreezeDuringAPermitRequestBlocksTheAction(t *testing.T) {
	k, up, asked, meanwhile := newFreeze(t), time.Duration(0), 0, func() {}
	roster := 1
	q := &leaderRequests{
		self:   &mesh.Self{Name: "h1", Clock: func() (string, time.Duration) { return "boot", up }},
		freeze: k, stages: &stageTracker{assignments: &assigned{}, freeze: k},
		gate: &massFailureGate{pool: alone{}}, unanswered: map[requestedAction]idempotencyKey{},
		leader: leaderFunc(func() (peerapi.Permit, error) {
			asked++
			meanwhile()
			return peerapi.Permit{ValidMS: time.Minute.Milliseconds(), Hosts: roster}, nil
		}),
	}
	o := ApprovedAction{PermittedAction: reflexes.PermittedAction{Rule: "heal", On: unitTarget("nginx.service")}}
	if err := q.permitActionOnThisHost(t.Context(), o); err != nil || asked != 1 {
		t.Errorf("permitted: %v, asked %d times", err, asked)
	}
	meanwhile = func() { up += time.Minute }
	if err := q.permitActionOnThisHost(t.Context(), o); !errors.Is(err, ErrNotDone) || !strings.Contains(err.Error(), "expired") {
		t.Errorf("suspended: %v", err)
	}
	meanwhile = func() { roster = 5 }
	if err := q.permitActionOnThisHost(t.Context(), o); !errors.Is(err, ErrNotDone) || err.Error() != reflexes.ReasonGate.String() {
		t.Errorf("it sees one host of five: %v", err)
	}
	roster, q.gate = 1, &massFailureGate{pool: alone{}}
	meanwhile = func() { k.Freeze(nil, false) }
	for i := range 2 {
		if err := q.permitActionOnThisHost(t.Context(), o); !errors.Is(err, ErrNotDone) || !strings.Contains(err.Error(), "frozen meanwhile") || asked != 4 {
			t.Errorf("try %d: %v, asked %d times", i, err, asked)
		}
	}
}

func TestLeadersReplyToAnActionRequestMapsToAnActionResult(t *testing.T) {
	lost, refused := api.Errorf(api.CodeUnknown, "no answer"), api.Errorf(api.CodeRejected, "no other host")
	for _, c := range []struct {
		op, denied  string
		err         error
		unsure      bool
		want, atEnd reflexes.Result // atEnd: if the agent is ending
	}{
		{"evict", "", nil, true, reflexes.Succeeded, reflexes.Succeeded},
		{"evict", "spent", nil, false, reflexes.Denied, reflexes.Denied},
		{"evict", "", errors.New("no voter"), false, reflexes.Denied, reflexes.Denied},
		{"evict", "", refused, false, reflexes.NotDone, reflexes.NotDone},
		{"evict", "", lost, true, reflexes.NotDone, reflexes.Lost},
		{"evict", "frozen", nil, true, reflexes.NotDone, reflexes.Lost},
		{peerapi.ActNote, "", lost, true, reflexes.Denied, reflexes.Denied},
	} {
		err := errorFromPermitReply(peerapi.ActRequest{Op: c.op}, peerapi.Permit{Denied: c.denied}, c.err, c.unsure, time.Second)
		got, _ := classifyActionResult("", err, false)
		if atEnd, _ := classifyActionResult("", err, true); got != c.want || atEnd != c.atEnd {
			t.Errorf("%+v: %v and %v (%v)", c, got, atEnd, err)
		}
	}
}

// alone is the gossip of a host that sees only itself.
type alone struct{}

func (alone) Members() []gossip.Member { return []gossip.Member{{Status: gossip.StatusAlive}} }

func (alone) Changed() <-chan struct{} { return nil }

// A lost answer does not cost a second token, and one permit never serves two actions.
func TestPermitRetryReusesItsIdempotencyKey(t *testing.T) {
	q := &leaderRequests{self: &mesh.Self{}, unanswered: map[requestedAction]idempotencyKey{}}
	order := func(id reflexes.ActionID) ApprovedAction {
		return ApprovedAction{PermittedAction: reflexes.PermittedAction{ID: id, Rule: "flee"}}
	}
	first := q.idempotencyKeyFor(order(1), 0)
	if again := q.idempotencyKeyFor(order(2), 20*time.Second); again != first {
		t.Errorf("%v after %v", again, first)
	}
	q.forgetIdempotencyKey(order(2))
	if next := q.idempotencyKeyFor(order(3), 30*time.Second); next.key == first.key || next == q.idempotencyKeyFor(order(4), 2*time.Minute) {
		t.Errorf("%v is repeated", next)
	}
}
