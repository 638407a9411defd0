package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

func TestCheckGraceLongerThanTheUpdateDeadlineCausesAWarning(t *testing.T) {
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
	if got := statustext.NotSteady(st); !strings.HasSuffix(got, "changed; web/1 on h1 is running: http /: no answer") {
		t.Error(got)
	}
}

func TestCommandsWaitForSlowStopsAndLongJobs(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 7, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		run := func(code int, want, stdin string, args ...string) {
			t.Helper()
			if got, _ := onMesh(t, m, stdin, args...); got.code != code || !strings.Contains(got.out+got.errs, want) {
				t.Errorf("%v: %+v, want exit %d and %q", args, got, code, want)
			}
		}
		queue := virtual.App("queue", 1)
		queue.Run.Command, queue.Stop.Grace = []string{"stubborn"}, 20*intent.Second
		queue.Update.HealthyFor, queue.Update.Deadline = intent.Second, 4*intent.Second
		m.Apply(queue) // the mesh counts copies against what Apply has declared
		run(0, "runs and is ready", declared(t, queue, "1"), "apply", "-")
		run(0, "runs and is ready", declared(t, queue, "2"), "apply", "-")

		job := intent.App{Name: "job", Once: true, Run: intent.Run{Command: []string{"exit", "0"}}}
		m.Apply(job)
		run(0, "is done", declared(t, job, "1"), "apply", "-")
		run(0, "its run is done: exit 0", "", "restart", "job")

		job.Once, job.Schedule = false, "@yearly"
		job.Run = intent.Run{Command: []string{"sleep"}, Timeout: 130 * intent.Second}
		run(0, "is scheduled", declared(t, job, "1"), "apply", "-")
		run(1, "not done after 2s: the run of job is under way", "", "restart", "job", "--timeout", "2s")
		run(1, "its run has failed: ended by run.timeout of 2m10s", "", "restart", "job")
		run(0, "stopped", "", "stop", "job")
		run(1, "its run begins after ganglion start job", "", "restart", "job")
	})
}
