package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// onMesh runs a command line against a mesh in virtual time, and returns how long it
// took there.
func onMesh(t *testing.T, m *virtual.Mesh, stdin string, args ...string) (result, time.Duration) {
	t.Helper()
	var out, errs bytes.Buffer
	c := &cli{
		in: strings.NewReader(stdin), out: &out, errs: &errs, env: func(string) (string, bool) { return "", false },
		agent: m.Up()[0].Client,
	}
	// A command takes almost no virtual time, so it could overtake the leader's decision about the command before it.
	virtual.Sleep(5 * time.Millisecond)
	begun := time.Now()
	code := c.run(t.Context(), args)
	return result{code, out.String(), errs.String()}, time.Since(begun)
}

// declared is an app as apply reads it from its standard input.
func declared(t *testing.T, a intent.App, version string) string {
	t.Helper()
	a.Run.Env = map[string]string{"V": version}
	text, err := json.Marshal(intent.Intents{Apps: []intent.App{a}})
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// missingHost is a test case: an app on three hosts, one of which becomes unavailable.
type missingHost struct {
	name string
	app  intent.App
	want string // the output of apply while h3 is off
	last string // and while it is drained
}

func missingHosts() []missingHost {
	quick := func(a intent.App) intent.App {
		a.Update.HealthyFor, a.Update.Deadline = intent.Second, intent.Minute
		return a
	}
	static := quick(virtual.App("web", 3))
	static.Ports = map[string]intent.Port{"http": {Static: 8090}}
	perHost := quick(virtual.App("web", 1))
	perHost.Count, perHost.PerHost = nil, true
	single := quick(virtual.App("web", 1))
	single.Count, single.Singleton, single.Place.Prefer = nil, true, []string{"disk == 'fast'"} // h3
	stored := single
	stored.Volumes = map[string]intent.Volume{"data": {}}
	job := quick(virtual.App("web", 1))
	job.Count, job.Once, job.Run.Command = nil, true, []string{"exit", "0"}
	const waits = "web: 2 of 3 updated and ready; web/2 waits for h3 (off for "
	return []missingHost{
		{"static port", static, waits, "web: 2 of 3 updated and ready; web/2 waits for h3 (drained)"},
		{"per host", perHost, waits, "runs and is ready"},
		{"singleton", single, "runs and is ready", "runs and is ready"},
		{"volume", stored, "0 of 1 updated and ready; web/0 waits for h3, which has its data", "0 of 1 updated and ready; web/0 waits for h3"},
		{"job", job, "is done", "is done"},
	}
}

// TestCommandsEndPromptlyWhileAHostIsOffOrDrained: with one host off, and then drained, every command ends soon
// after the possible work is done, with accurate output. It exits with 0 if a copy serves, or if the stop is confirmed.
func TestCommandsEndPromptlyWhileAHostIsOffOrDrained(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, tc := range missingHosts() {
		t.Run(tc.name, func(t *testing.T) {
			disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
			virtual.Run(t, virtual.Config{Hosts: 3, Seed: 7, Surge: 3, Labels: disks}, func(t *testing.T, m *virtual.Mesh) {
				m.Form()
				m.Apply(tc.app)
				limit := 10 * time.Second // includes the work
				run := func(code int, want, stdin string, args ...string) {
					t.Helper()
					got, took := onMesh(t, m, stdin, args...)
					t.Logf("%v: exit %d after %s: %s%s", args, got.code, took, got.out, got.errs)
					if got.code != code || took > limit || !strings.Contains(got.out+got.errs, want) {
						t.Errorf("%v: exit %d after %s, want %q:\n%s%s", args, got.code, took, want, got.out, got.errs)
					}
				}
				run(0, "web ", declared(t, tc.app, "1"), "apply", "-")
				down, stop, stopped, drained := 0, exitUnknown, "may still run on h3", "may still run on h3"
				if len(tc.app.Volumes) > 0 { // the only copy waits for h3
					down = exitFailed
				}
				if tc.app.Singleton || tc.app.Once { // the lease on h3 has ended, or the run
					stop, stopped, drained = 0, "web: stopped", "drained"
				}
				off := m.Host("h3")
				off.Crash()
				const failover = 20 * time.Second // to detect the loss, and for the lease of a singleton to end
				limit += failover
				run(down, "", declared(t, tc.app, "2"), "apply", "-") // before the loss is detected
				limit -= failover
				away, restarted, started := time.Minute, "web: restarted", "web: started"
				if len(tc.app.Volumes) > 0 {
					away, restarted, started = 5*time.Minute, tc.want, tc.want // an hour costs 6 s of CPU
				}
				virtual.Sleep(away)
				run(down, tc.want, declared(t, tc.app, "3"), "apply", "-")
				run(down, restarted, "", "restart", "web")
				run(down, tc.want, "", "rollback", "web")
				run(stop, stopped, "", "stop", "web")
				run(down, started, "", "start", "web")
				off.Start()
				m.AwaitMembers(time.Minute, 3)
				run(0, "drained", "", "drain", "h3", "--yes")
				run(down, tc.last, declared(t, tc.app, "4"), "apply", "-")
				run(0, "takes copies again", "", "undrain", "h3")
				m.Await(time.Minute, "all at one version", func(ctx context.Context) error { return atOneVersion(ctx, m) })
				m.AwaitVoters(2*time.Minute, 3)
				off.Crash()
				virtual.Sleep(30 * time.Second)
				run(stop, drained, "", "drain", "h3", "--yes")
				run(0, "h3: removed", "", "remove", "h3", "--yes", "--force")
			})
		})
	}
}

func atOneVersion(ctx context.Context, m *virtual.Mesh) error {
	st, err := m.Status(ctx, "web")
	if err != nil {
		return err
	}
	for _, cp := range st.Copies {
		if cp.Version != st.Version {
			return fmt.Errorf("%s has version %s, not %s", cp.ID, cp.Version, st.Version)
		}
	}
	if st.State != topology.AppSteady {
		return errors.New(string(st.State) + ": " + st.Why)
	}
	return nil
}

// TestDrainWithoutYesFlagFailsIfACopyFitsOnNoOtherHost: in a script without --yes a drain ends at once where a copy has
// no other host, and names it; remove --yes stops it.
func TestDrainWithoutYesFlagFailsIfACopyFitsOnNoOtherHost(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 8, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := missingHosts()[0].app
		m.Apply(app)
		m.AwaitReady(time.Minute, "web", 3)
		got, took := onMesh(t, m, "", "drain", "h3")
		const why = "port 8090 is taken on every other host"
		if got.code != 1 || took > 10*time.Second || !strings.Contains(got.errs, why) || !strings.Contains(got.errs, "--yes") {
			t.Errorf("drain: exit %d after %s: %s", got.code, took, got.errs)
		}
		m.Await(5*time.Second, "it runs on", func(ctx context.Context) error { return m.Ready(ctx, "web", 3) })
		got, took = onMesh(t, m, "", "remove", "h3", "--yes")
		if got.code != 0 || took > 10*time.Second || !strings.Contains(got.errs, why) {
			t.Errorf("remove: exit %d after %s: %s%s", got.code, took, got.out, got.errs)
		}
		m.Host("h3").Stop() // before its agent ends by itself
		got, took = onMesh(t, m, declared(t, app, "2"), "apply", "-")
		const none = "2 of 3 updated and ready; web/2 has no place: port 8090"
		if got.code != 0 || took > 10*time.Second || !strings.Contains(got.out, none) {
			t.Errorf("apply: exit %d after %s: %s%s", got.code, took, got.out, got.errs)
		}
		more := app
		more.Count = new(4)
		got, took = onMesh(t, m, declared(t, more, "2"), "apply", "-")
		if got.code != 1 || took > 10*time.Second || !strings.Contains(got.errs, "2 of 4 updated and ready") {
			t.Errorf("apply of more copies than hosts: exit %d after %s: %s%s", got.code, took, got.out, got.errs)
		}
	})
}

// TestApplyReportsARollbackAtOnce: apply reports a rollback and its reason at once, even if a
// missing host keeps the earlier version from running all copies.
func TestApplyReportsARollbackAtOnce(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 9, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := missingHosts()[0].app
		m.Apply(app)
		m.AwaitReady(time.Minute, "web", 3)
		m.Host("h3").Crash()
		virtual.Sleep(time.Minute)
		app.Resources.Memory = 1 << 60
		got, took := onMesh(t, m, declared(t, app, "2"), "apply", "-")
		if got.code != 1 || took > 30*time.Second || !strings.Contains(got.errs, "was rolled back to version") ||
			!strings.Contains(got.errs, "without enough memory") {
			t.Errorf("exit %d after %s: %s", got.code, took, got.errs)
		}
		if ready := len(m.History().Running("web")); ready != 2 {
			t.Errorf("%d copies run", ready)
		}
	})
}

// expect runs a command line on a mesh, and checks its exit code and a part of its output.
func expect(t *testing.T, m *virtual.Mesh, code int, text, stdin, line string) {
	t.Helper()
	if got, _ := onMesh(t, m, stdin, strings.Fields(line)...); got.code != code || !strings.Contains(got.out+got.errs, text) {
		t.Errorf("%s: exit %d, want %d and %q:\n%s%s", line, got.code, code, text, got.out, got.errs)
	}
}

// TestPruningAnAppWithAVolumeNeedsConfirmation: a script needs --yes to prune an app with a volume, even before
// the host has measured the data. It prunes other apps without.
func TestPruningAnAppWithAVolumeNeedsConfirmation(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 10}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db, web := virtual.App("db", 1), declared(t, virtual.App("web", 1), "1")
		db.Volumes = map[string]intent.Volume{"data": {}}
		m.Apply(db, virtual.App("web", 1))
		const prune = "apply - --set site --prune"
		expect(t, m, 0, "is ready", web, prune)
		expect(t, m, 0, "- app web", declared(t, db, "1"), prune)
		expect(t, m, exitFailed, "say --yes or --accept prune-data", web, prune)
		expect(t, m, exitUsage, "app db: ", "", "delete db")
		expect(t, m, 0, "- app db", web, prune+" --yes")
	})
}

// TestWhyExplainsOnlyCurrentProblems: why drops a host loss that is over, and keeps a rollback
// when the app is scaled.
func TestWhyExplainsOnlyCurrentProblems(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 11, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := missingHosts()[0].app
		m.Apply(app)
		expect(t, m, 0, "is ready", declared(t, app, "1"), "apply -")
		awaitWhy := func(text string, shown bool) {
			t.Helper()
			m.Await(time.Minute, fmt.Sprintf("why shows %s: %t", text, shown), func(context.Context) error {
				if got, _ := onMesh(t, m, "", "why", "web"); got.code != 0 || strings.Contains(got.out, text) != shown {
					return errors.New(got.out + got.errs)
				}
				return nil
			})
		}
		m.Host("h3").Crash()
		awaitWhy(".unplaced", true)
		m.Host("h3").Start()
		m.AwaitReady(time.Minute, "web", 3)
		awaitWhy(".unplaced", false)
		app.Resources.Memory = 1 << 60
		expect(t, m, 1, "was rolled back", declared(t, app, "2"), "apply -")
		expect(t, m, 0, "2 of 2 ready", "", "scale web 2")
		awaitWhy(`fields=["count"]`, true)
		awaitWhy("rollout.web.rolledback", true)
	})
}

// A user who has asked for a rollback needs no notice of it, and the history keeps why the version had failed.
func TestRollbackByAUserLeavesNoTrouble(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 12, Surge: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 2)
		app.Update.OnFailure = "hold"
		expect(t, m, 0, "is ready", declared(t, app, "1"), "apply -")
		app.Run.Command = []string{"exit", "1"}
		expect(t, m, exitFailed, "held", declared(t, app, "2"), "apply -")
		expect(t, m, 0, "", "", "rollback web --detach")
		for range 100 {
			got, _ := onMesh(t, m, "", "status", "--check", "-o", "json")
			if strings.Contains(got.out, "failed and") {
				t.Fatalf("the troubles are %s", got.out)
			}
			virtual.Sleep(300 * time.Millisecond)
		}

		expect(t, m, 0, "[]", "", "status --check -o json")
		expect(t, m, 0, "exit 1, 5 restarts", "", "history web")
	})
}

// A dismissed notice goes, and the next failed version gives a new one.
func TestDismissEndsTheNoticeOfARollback(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 12, Surge: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 1)
		expect(t, m, 0, "is ready", declared(t, app, "1"), "apply -")
		app.Run.Command = []string{"exit", "1"}
		for _, version := range []string{"2", "3"} {
			expect(t, m, 1, "was rolled back", declared(t, app, version), "apply -")
			m.AwaitReady(time.Minute, "web", 1)
			expect(t, m, 0, "was rolled back", "", "status web")
			expect(t, m, 0, "dismissed", "", "dismiss web")
			if got, _ := onMesh(t, m, "", "status", "web"); strings.Contains(got.out+got.errs, "rolled back") {
				t.Errorf("the notice stays: %+v", got)
			}
		}
	})
}
