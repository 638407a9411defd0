package cli

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func declares(words ...string) intent.Intents {
	return intent.Intents{Apps: []intent.App{{Name: "web", Run: intent.Run{Command: words, Env: map[string]string{"KEY": "s3cret"}}}}}.Normalize()
}

// TestShowPrintsDeclarationsThatApplyAccepts: show prints intents in a form that apply accepts.
func TestShowPrintsDeclarationsThatApplyAccepts(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/intents", declares("/bin/web"))
	got := f.run("show", "web")
	want(t, "HCL", got.out+got.errs, "app \"web\" {\n  run {\n    command = [\"/bin/web\"]\n    env = {\n      KEY = \"s3cret\"\n    }\n  }\n}\n")
	if r, _ := f.request("/v1/intents"); r.URL.RawQuery != "name=web&stale=true" {
		t.Errorf("asked for %s", r.URL.RawQuery)
	}
	text := f.run("show", "web", "--version", "abc", "-o", "json").out
	if r, _ := f.request("/v1/intents"); r.URL.RawQuery != "name=web&stale=true&version=abc" {
		t.Errorf("asked for %s", r.URL.RawQuery)
	}
	f.answer("POST /v1/plan", topology.Preview{})
	for _, text := range []string{text, got.out} {
		got := invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: text}.run(t, "plan", "-")
		if _, body := f.request("/v1/plan"); got.code != 0 || !strings.Contains(string(body), "s3cret") {
			t.Errorf("plan of what show printed: %+v\n%s", got, body)
		}
	}
	for args, line := range map[string]string{
		"show --version 1":        "name the app",
		"show web --set x":        "name one or the other",
		"show Web":                "is not a name",
		"show reflex/X":           "is not a name",
		"diff web.hcl abc":        "is compared with the mesh alone",
		"diff Web":                "is not a name",
		"scale web many":          `"many" is not a number of copies`,
		"scale web -- -1":         `"-1" is not a number of copies`,
		"scale web":               "want ganglion scale APP N",
		"diff testdata/nosuch.hc": "no such file",
	} {
		if got := f.run(strings.Fields(args)...); got.code == 0 || !strings.Contains(got.firstLine(), line) {
			t.Errorf("%s: %+v, want %s", args, got, line)
		}
	}
}

// TestCLIAdvisesAnUpgradeIfTheAgentLacksAnAPIEndpoint: if the agent does not know a request, the error names the remedy instead
// of 404.
func TestCLIAdvisesAnUpgradeIfTheAgentLacksAnAPIEndpoint(t *testing.T) {
	f := newFakeAgent(t)
	for _, args := range [][]string{{"show", "web"}, {"scale", "web", "3"}} {
		if got := f.run(args...); got.code != 1 || !strings.Contains(got.firstLine(), "upgrade it (ganglion hosts") {
			t.Errorf("%v: %+v", args, got)
		}
	}
}

func TestDiffCommandComparesVersionsAndFiles(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/apps/web/history", []api.AppVersion{{Version: "c", Outcome: "rolledback"}, {Version: "b", Current: true}, {Version: "b"}, {Version: "a"}})
	f.mux.HandleFunc("GET /v1/intents", func(w http.ResponseWriter, r *http.Request) {
		words := map[string]string{"a": "one", "": "two", "b": "two", "c": "three"}
		wire.WriteJSON(w, http.StatusOK, declares("/bin/web", words[r.URL.Query().Get("version")]))
	})
	const changed = "~ app web\n    run.command  [\"/bin/web\",\"one\"] -> [\"/bin/web\",\"two\"]\n"
	for args, w := range map[string]result{
		"diff web":     {exitChanges, changed, ""},
		"diff web a":   {exitChanges, changed, ""},
		"diff web a b": {exitChanges, changed, ""},
		"diff web b":   {0, "no difference\n", ""},
		"diff web a c": {exitChanges, strings.ReplaceAll(changed, "two", "three"), ""},
	} {
		if got := f.run(strings.Fields(args)...); got != w {
			t.Errorf("%s: %+v, want %+v", args, got, w)
		}
	}
	f.answer("POST /v1/plan", topology.Preview{})
	if diff, plan := f.run("diff", "testdata/web.hcl"), f.run("plan", "testdata/web.hcl"); diff != plan {
		t.Errorf("diff PATH: %+v, plan PATH: %+v", diff, plan)
	}
}

func TestDiffAfterTheFirstUpdateWasRolledBack(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/apps/web/history", []api.AppVersion{{Version: "b", Outcome: "rolledback"}, {Version: "a", Current: true}})
	f.mux.HandleFunc("GET /v1/intents", func(w http.ResponseWriter, r *http.Request) {
		wire.WriteJSON(w, http.StatusOK, declares("/bin/web", map[string]string{"": "good", "b": "bad"}[r.URL.Query().Get("version")]))
	})

	want := result{
		exitChanges, "~ app web\n    run.command  [\"/bin/web\",\"bad\"] -> [\"/bin/web\",\"good\"]\n",
		"Note: the last change was the rollback from version b\n",
	}
	if got := f.run("diff", "web"); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// TestRollbackNamesBothVersions names both versions, or says that there is nothing to do.
func TestRollbackNamesBothVersions(t *testing.T) {
	steady := topology.AppStatus{App: "web", Version: "a", State: topology.AppSteady}
	changes := intent.Diff(declares("two"), declares("one"))
	for name, tc := range map[string]struct {
		answer any
		out    string
	}{
		"back": {
			api.RollbackResponse{ApplyResponse: api.ApplyResponse{Versions: map[string]string{"web": "a"}, Changes: changes}, From: "b"},
			"web goes back from version b to version a\n~ app web\n    run.command  (hidden) -> (hidden)\nweb a runs and is ready\n",
		},
		"gone already": {
			api.RollbackResponse{ApplyResponse: api.ApplyResponse{Versions: map[string]string{"web": "a"}}, From: "a", GivenUp: "b", Why: "it failed", Earlier: "0"},
			"nothing to roll back: version b of web was given up already, for version a: it failed\nan earlier version: ganglion rollback web --to 0\n",
		},
	} {
		f := newFakeAgent(t)
		f.answer("POST /v1/apps/web/rollback", tc.answer)
		f.answer("GET /v1/status", steady)
		got := f.run("rollback", "web")
		if got.code != 0 {
			t.Errorf("%s: exit %d, %s", name, got.code, got.errs)
		}
		want(t, name, got.out, tc.out)
	}
}
