package client

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func oneApp() Declaration {
	return Declaration{Intents: intent.Intents{Apps: []intent.App{{Name: "web", Run: intent.Run{Command: []string{"/bin/web"}}}}}}
}

// Each way in which an apply of version v2 can end has its outcome, whatever the agent's words are.
func TestWaitReportsEachOutcomeOfAnApply(t *testing.T) {
	one := func(cp CopyStatus) []CopyStatus { return []CopyStatus{cp} }
	back := func(o topology.Outcome) topology.Rollout { return topology.Rollout{Failed: "v2", Outcome: o} }
	for name, tc := range map[string]struct {
		status any
		want   Outcome
	}{
		"steady":           {AppStatus{Version: "v2", State: topology.AppSteady}, ""},
		"its host is off":  {AppStatus{Version: "v2", Copies: one(CopyStatus{NoPlace: "x", WaitsFor: "h2"})}, OutcomeNoPlace},
		"rolled back":      {AppStatus{Version: "v1", Rollout: back(topology.OutcomeRolledBack)}, OutcomeRolledBack},
		"held on way back": {AppStatus{Version: "v1", Rollout: back(topology.OutcomeHeld)}, OutcomeHeld},
		"held":             {AppStatus{Version: "v2", State: topology.AppHeld}, OutcomeHeld},
		"failed job":       {AppStatus{Version: "v2", Kind: intent.KindOnce, State: topology.AppDegraded}, OutcomeFailed},
		"no place":         {AppStatus{Version: "v2", Copies: one(CopyStatus{NoPlace: "x"})}, OutcomeNoPlace},
		"stopped":          {AppStatus{Version: "v2", State: topology.AppStopped}, OutcomeStopped},
		"another apply":    {AppStatus{Version: "v3", State: topology.AppSteady}, OutcomeSuperseded},
		"deleted":          {api.Errorf(api.CodeNotFound, "x"), OutcomeSuperseded},
		"no progress":      {AppStatus{Version: "v2", State: topology.AppRolling}, OutcomeTimedOut},
		"no leader":        {api.Errorf(api.CodeNoLeader, "x"), OutcomeUnknown},
	} {
		synctest.Test(t, func(t *testing.T) {
			st, known := tc.status.(AppStatus)
			if st.App = "web"; known {
				tc.status = st
			}
			agent := newFakeAgent()
			agent.answer("POST /v1/apply", api.ApplyResponse{Versions: map[string]string{"web": "v2"}})
			agent.answer("GET /v1/status", tc.status)
			change, err := agent.client().Apply(t.Context(), oneApp())
			if err != nil {
				t.Fatal(err)
			}
			result, err := change.Wait(t.Context(), 0)
			failed, _ := errors.AsType[*ChangeError](err)
			switch {
			case tc.want == "" && (err != nil || len(result.Apps) != 1):
				t.Errorf("%s: %+v, %v", name, result, err)
			case tc.want != "" && (failed == nil || failed.Outcome != tc.want):
				t.Errorf("%s: %#v, want %s", name, err, tc.want)
			case tc.want != "" && tc.want != OutcomeTimedOut && tc.want != OutcomeUnknown && failed.App.App != "web":
				t.Errorf("%s: the error names the app %q", name, failed.App.App)
			}

			// The first read finds the rollback ended.
			noted := len(agent.notes) == 1 && strings.HasPrefix(agent.notes[0], "web is rolled back to version v1")
			if noted != (st.Rollout.Failed != "") {
				t.Errorf("%s: the notes are %q", name, agent.notes)
			}
		})
	}
}

func TestChangeErrorWrapsTheCauseOfAnUnknownOutcome(t *testing.T) {
	agent := newFakeAgent()
	agent.answer("POST /v1/apply", api.Errorf(api.CodeUnknown, "x"))
	agent.answer("POST /v1/apps/web/scale", api.ApplyResponse{})
	_, err := agent.client().Apply(t.Context(), oneApp())
	if failed, ok := errors.AsType[*ChangeError](err); !ok || failed.Outcome != OutcomeUnknown || api.CodeOf(err) != api.CodeUnknown {
		t.Errorf("a write without an answer: %#v", err)
	}
	change, err := agent.client().Scale(t.Context(), "web", 2)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := change.Wait(ctx, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted wait: %#v", err)
	}
}

// The agent of this test has no route, so each request would fail with another code.
func TestInvalidDeclarationsReachNoAgent(t *testing.T) {
	missing := oneApp()
	missing.Intents.Apps[0].Run.Artifact = "./nosuch"
	for name, d := range map[string]Declaration{
		"nothing":          {},
		"nothing to prune": {Set: "prod", Prune: true},
		"no command":       {Intents: intent.Intents{Apps: []intent.App{{Name: "web"}}}},
		"missing package":  missing,
	} {
		if _, err := newFakeAgent().client().Apply(t.Context(), d); !isCode(err, api.CodeInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A program can apply one Declaration again, or to another mesh, after its files have changed.
func TestPreparingADeploymentDoesNotModifyTheCallersDeclaration(t *testing.T) {
	d := oneApp()
	d.Path, d.Intents.Apps[0].Run.Artifact = t.TempDir(), "./web"
	if err := os.WriteFile(filepath.Join(d.Path, "web"), []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	dep, err := newFakeAgent().client().Prepare(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	defer dep.Close()
	if pinned, own := dep.Intents().Apps[0].Run.Artifact, d.Intents.Apps[0].Run.Artifact; !strings.HasPrefix(pinned, "sha256:") || own != "./web" {
		t.Errorf("the deployment has %s, the declaration %s", pinned, own)
	}
}
