package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var liveApps = map[string]int{"worker": 3, "db": 1}

func liveProgram(t *testing.T) string { return tiertest.Program(t, "integration/liveprogram") }

// TestBuildAndApplyLiveProgram applies the source of a program, twice.
func TestBuildAndApplyLiveProgram(t *testing.T) {
	liveProgram(t)
	source := filepath.Join(tiertest.Root(t), "integration", "liveprogram")
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Live: liveApps}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		first, _ := onMesh(t, m, "", "apply", "--live", source)
		pushed, _, _ := strings.Cut(first.out, "\n")
		if first.code != 0 || !strings.Contains(first.out, "app worker: liveprogram added it") || !strings.Contains(pushed, "sha256:") {
			t.Fatalf("got %+v", first)
		}
		expect(t, m, 0, pushed, "", "apply --live "+source)
		expect(t, m, 2, "use ganglion apply --live", "", "apply "+source)
	})
}

func decoded[T any](t *testing.T, m *virtual.Mesh, line string) (v T) {
	t.Helper()
	got, _ := onMesh(t, m, "", strings.Fields(line)...)
	if err := json.Unmarshal([]byte(got.out), &v); err != nil {
		t.Fatalf("%s: %v: %+v", line, err, got)
	}
	return v
}

// TestLivePlanShowsTheEffectOfAHostLoss also covers the commands that explain the decision.
func TestLivePlanShowsTheEffectOfAHostLoss(t *testing.T) {
	live := " --live " + liveProgram(t) + " --set infra"
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 2, Live: liveApps}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 2, "+ app worker", "", "plan"+live)
		expect(t, m, 0, "infra added it with 3 copies", "", "apply"+live)
		expect(t, m, 0, "the program rests after 2 runs", "", "plan"+live)
		expect(t, m, 2, "leaves out what the live program infra would do", "", "plan --lose h2")
		expect(t, m, 2, "it runs only on a leader", "", "plan --lose h2 --lose h3"+live)
		expect(t, m, 2, "lower the count of worker from 3 to 2 once the reason has held for 20s", "", "plan --lose h2"+live)
		plan := decoded[client.LivePreview](t, m, "plan -o json --lose h2"+live)
		before, _ := m.Status(t.Context(), "worker")
		foretold := map[string]string{} // the host of each copy
		for _, c := range before.Copies {
			foretold[c.ID] = c.Host
		}
		for _, move := range plan.Moves {
			foretold[move.Copy.String()] = move.To
		}
		for _, end := range plan.Ended {
			delete(foretold, end.Copy.String())
		}

		m.Host("h2").Crash()
		virtual.Sleep(time.Minute)
		m.AwaitReady(time.Minute, "worker", 2)
		after, _ := m.Status(t.Context(), "worker")
		hosts := map[string]string{}
		for _, c := range after.Copies {
			hosts[c.ID] = c.Host
		}
		if got := fmt.Sprint(plan.Changes); got != "[{change app worker [{count 3 2}]}]" || after.Want != 2 || !maps.Equal(hosts, foretold) {
			t.Errorf("the plan was %s; the copies are on %v, not %v", got, hosts, foretold)
		}

		const reason = "infra lowered the count to 2: host h2 is lost"
		expect(t, m, 0, reason, "", "why worker")
		expect(t, m, 0, reason, "", "status")
		expect(t, m, 0, reason, "", "status worker")
		expect(t, m, 0, "infra    steady  1", "", "live list")
		expect(t, m, 0, "lowered the count to 2: host h2 is lost", "", "live show infra")
		first := fmt.Sprint(decoded[api.LiveStatus](t, m, "live show infra -o json").Decisions[0].Index)
		if run := decoded[api.LiveRun](t, m, "live show infra "+first); len(run.View.Hosts) != 3 || run.Output.Apps[0].Copies() != 3 {
			t.Errorf("the first decision: %+v", run)
		}
		expect(t, m, 0, "the output is the same", "", "live replay infra "+first)
		expect(t, m, 0, "the output is the same", "", "live replay infra last "+liveProgram(t))
		expect(t, m, 1, "it is not kept", "", "live replay infra 1")
		if view := decoded[intent.ViewData](t, m, "live view"); view.Hosts["h2"].State != intent.HostLost || view.Apps["worker"].Ready != 2 {
			t.Errorf("the view: %+v", view)
		}
	})
}

func TestLiveProgramAppsRejectManualChanges(t *testing.T) {
	live := " --live " + liveProgram(t) + " --set infra"
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 3, Surge: 1, Live: liveApps}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		worker := declared(t, virtual.App("worker", 1), "1")
		expect(t, m, 0, "worker", worker, "apply -")
		expect(t, m, 0, "infra changed run.command", "", "apply"+live)
		for _, line := range []string{"scale worker 5", "apply -", "plan -", "delete --yes worker"} {
			expect(t, m, 1, "the live program infra owns it", worker, line)
		}
		expect(t, m, 1, "a live program owns it", declared(t, virtual.App("web", 1), "1"), "apply --set infra --prune --yes -")
		expect(t, m, 0, "restarted", "", "restart worker")

		expect(t, m, 0, "is paused", "", "live pause infra")
		expect(t, m, 0, "2 of 2 ready", "", "scale worker 2")
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "ganglion live resume infra", "", "why worker")
		m.AwaitReady(time.Second, "worker", 2)
		expect(t, m, 0, "runs again", "", "live resume infra")
		m.AwaitReady(time.Minute, "worker", 1)

		expect(t, m, 0, "", "", "freeze")
		m.Apply(virtual.App("with-db", 0))
		expect(t, m, 1, "the mesh is frozen", "", "apply"+live)
		expect(t, m, 0, "", "", "thaw")
		m.AwaitReady(time.Minute, "db", 1)

		expect(t, m, 0, "", "", "delete --yes with-db")
		expect(t, m, 2, "held: it would remove app db, which has data", "", "plan"+live)
		expect(t, m, 1, "ganglion live approve infra", "", "apply"+live)
		expect(t, m, 0, "ganglion live approve infra", "", "why db")
		expect(t, m, 2, "say --yes", "", "live approve infra")
		expect(t, m, 0, "app db: infra removed it", "", "live approve --yes infra")
		expect(t, m, 0, "nothing of infra waits", "", "live approve infra")

		m.Apply(virtual.App("with-gpu", 1))
		expect(t, m, 1, "app with-gpu has no port with scrape", "", "apply"+live)
		expect(t, m, 0, "", "", "delete --yes with-gpu")
		expect(t, m, 0, "is deleted", "", "live delete infra")
		m.Apply(virtual.App("never-rest", 0))
		expect(t, m, 1, "the program never rests: after 3 runs it still changes count of app worker", "", "plan"+live)
		expect(t, m, 2, "never rests", "", "apply"+live)
		expect(t, m, 0, "3 of 3 ready", "", "scale worker 3")
	})
}

func TestLiveCommandExplainsAPathThatIsNoProgram(t *testing.T) {
	dir := t.TempDir()
	script, hcl := filepath.Join(dir, "infra"), filepath.Join(dir, "hcl")
	err := errors.Join(os.WriteFile(script, []byte("#!/bin/sh\n"), 0o700), os.Mkdir(hcl, 0o700), os.WriteFile(filepath.Join(hcl, "a.hcl"), nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 2, "script", "", "apply --live "+script)
		expect(t, m, 2, "applied without --live", "", "apply --live "+hcl)
		expect(t, m, 2, "no such file", "", "apply --live "+dir+"/none")
		expect(t, m, 2, "give one with --set", "", "apply --live "+dir+"/My_Infra")
		expect(t, m, 2, "needs no --prune", "", "apply --prune --live "+script)
		expect(t, m, 1, "needs the PATH", "", "plan --live --lose h1")
		expect(t, m, 1, "ganglion live list", "", "live pause none")
	})
}

func TestLiveProgramThatReadsTheClockGetsAWarning(t *testing.T) {
	dir := t.TempDir()
	code := "package main\n// time.Now()\nvar a, b = `time.Now()`, now.Time(time.Minute)\nvar c = time.Now().Hour()\n"
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir) // the warning comes before the build
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for _, verb := range []string{"plan", "apply"} {
			got, _ := onMesh(t, m, "", verb, "--live", dir, "--set", "infra")
			if text := got.out + got.errs; strings.Count(text, "time.Now") != 1 || !strings.Contains(text, "main.go:4: time.Now does not make") {
				t.Errorf("%s: %+v", verb, got)
			}
		}
	})
}
