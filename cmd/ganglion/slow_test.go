package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestGraceAboveTheDeadlineIsAWarning(t *testing.T) {
	const warning = "warning: app.web.checks[0].grace: 5m is longer than update.deadline (2m)"
	for settings, warns := range map[string]bool{
		`check "tcp" { grace = "5m" }`:                                       true,
		`check "tcp" { grace = "5m" }` + "\n" + `update { deadline = "6m" }`: false,
		`check "tcp" {}` + "\n" + `update { deadline = "6s" }`:               false,
	} {
		path := filepath.Join(t.TempDir(), "web.hcl")
		text := "app \"web\" {\nrun { command = [\"web\"] }\nport \"http\" {}\n" + settings + "\n}\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		f := newFakeAgent(t)
		f.answer("POST /v1/apply", api.ApplyResponse{})
		for _, verb := range []string{"validate", "apply"} {
			if got := f.run(verb, path); got.code != 0 || strings.HasPrefix(got.errs, warning) != warns {
				t.Errorf("%s with %s: %+v", verb, settings, got)
			}
		}
	}
}

func TestProgressOfAnUpdateNamesTheFailingCheck(t *testing.T) {
	st := web(topology.AppRolling, "v2", topology.CopyStatus{ID: "web/1", Host: "h1", Version: "v2", State: topology.CopyRunning, Why: "http /: no answer"})
	st.Why = "1 of 1 copies are still to be changed"
	if got := notSteadyLine(st); !strings.HasSuffix(got, "changed; web/1 on h1 is running: http /: no answer") {
		t.Error(got)
	}
}
