package agent

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func liveProgram(t *testing.T) string { return tiertest.Program(t, "integration/liveprogram") }

func TestBuildLiveProgram(t *testing.T) { liveProgram(t) }

// applyLive applies the program of the tests as the set infra.
func applyLive(t *testing.T, agent *wire.Client) (client.Live, error) {
	t.Helper()
	live := client.New(hidden.With(client.Config{}, agent)).Live()
	p, err := live.Prepare(t.Context(), client.LiveDeclaration{Path: liveProgram(t), Set: "infra"})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_, err = p.Apply(t.Context())
	return live, err
}

// awaitHold waits for a failure with a text, or for no hold at all if that is empty.
func awaitHold(t *testing.T, live client.Live, text string) (st api.LiveStatus) {
	t.Helper()
	waittest.For(t, "the hold "+text, func() (err error) {
		st, err = live.Status(t.Context(), "infra")
		found := slices.ContainsFunc(st.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldFailed && strings.Contains(h.Why, text) })
		if err == nil && (text == "" && len(st.Holds) > 0 || text != "" && !found) {
			err = fmt.Errorf("the holds are %+v", st.Holds)
		}
		return err
	})
	return st
}

// TestFailingLiveProgramChangesNothing: a program that was good at its apply goes wrong in the sandbox
// of a real agent, and recovers.
func TestFailingLiveProgramChangesNothing(t *testing.T) {
	t.Parallel()
	h := startHost(t, "h1", nil)
	h.init(t)
	live, err := applyLive(t, h.Client)
	if err != nil {
		t.Fatal(err)
	}
	awaitHold(t, live, "")
	plan := api.LivePlanRequest{Set: "infra", Intents: &intent.Intents{Apps: []intent.App{sleeper("new", 1)}}, Limits: intent.LiveLimits{Changes: -1}}
	if err := h.Post(t.Context(), "/v1/live-plan", nil, plan, nil); err == nil || api.CodeOf(err) != api.CodeInvalid {
		t.Errorf("a plan with a negative limit: %v", err)
	}
	before := h.awaitReady(t, "worker", 1)
	for how, want := range map[string]string{
		"hang": "ran for more than 1s", "fork": "tried to start a process", "flood": "printed more than 1 MiB", "garbage": "its output is invalid",
		"many": "printed more than 1 MiB", "thousands": "at most 1000", "panic": "a bug", "unpinned": "m.Pin",
	} {
		h.apply(t, sleeper(how, 0))
		awaitHold(t, live, want)
		if err := h.Delete(t.Context(), "/v1/apps/"+how, nil); err != nil {
			t.Fatal(err)
		}
		if st := awaitHold(t, live, ""); len(st.Decisions) != 1 || len(st.Versions) != 1 {
			t.Errorf("after %s: %+v", how, st)
		}
	}
	if after := h.awaitReady(t, "worker", 1); after.Copies[0].Pid != before.Copies[0].Pid {
		t.Errorf("the worker has restarted: %+v", after)
	}
}

func TestLiveProgramHasTheRightsOfItsOperator(t *testing.T) {
	t.Parallel()
	h := startHost(t, "h1", nil)
	h.init(t)
	denied := func(what string, err error) {
		t.Helper()
		if err == nil || api.CodeOf(err) != api.CodeDenied {
			t.Errorf("%s: got %v, want a denial", what, err)
		}
	}
	ann, bob := h.login(t, unconfinedToken("ann", "with-db", "worker")), h.login(t, unconfinedToken("bob", "worker"))
	_, err := applyLive(t, h.login(t, unconfinedToken("eve", "web")).at(t, h))
	denied("declare another's app", err)

	h.apply(t, sleeper("panic", 0)) // not in ann's view
	live, err := applyLive(t, ann.at(t, h))
	if err != nil {
		t.Fatal(err)
	}
	h.awaitReady(t, "worker", 1)
	other := client.New(hidden.With(client.Config{}, bob.at(t, h))).Live()
	_, err = other.Run(t.Context(), "infra", client.LastRun)
	denied("read a view with more apps", err)
	denied("pause", other.Pause(t.Context(), "infra"))

	h.apply(t, sleeper("with-db", 0))
	if st := awaitHold(t, live, "declare app db: operator ann may only"); len(st.Versions) != 1 || st.By != "operator/ann" {
		t.Errorf("got %+v", st)
	}
	if err := errors.Join(h.Delete(t.Context(), "/v1/apps/with-db", nil), h.Delete(t.Context(), "/v1/tokens/"+ann.token.ID, nil)); err != nil {
		t.Fatal(err)
	}
	awaitHold(t, client.New(hidden.With(client.Config{}, h.Client)).Live(), "was revoked")
}
