package cli

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The tests of this file compare each exit code with the processes that the hosts run.

func wantProcesses(t *testing.T, m *virtual.Mesh, app string, want int) {
	t.Helper()
	if running := m.History().Running(app); len(running) != want {
		t.Errorf("%s has the processes %v, want %d", app, running, want)
	}
}

// preferringH3 returns an app whose only copy runs on h3 while that host answers.
func preferringH3(name string) intent.App {
	app := virtual.App(name, 1)
	app.Place.Prefer = []string{"disk == 'fast'"}
	return app
}

func TestNoCommandSucceedsForACopyOnAHostThatIsCutOff(t *testing.T) {
	disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Labels: disks, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db, idle := preferringH3("db"), preferringH3("idle")
		db.Volumes = map[string]intent.Volume{"data": {}}
		single := preferringH3("single")
		single.Count, single.Singleton = nil, true
		for _, app := range []intent.App{db, idle, single, preferringH3("web"), preferringH3("old")} {
			expect(t, m, 0, "is ready", declared(t, app, "1"), "apply - --set shop")
		}
		expect(t, m, 0, "idle: stopped", "", "stop idle")
		m.Isolate(m.Host("h3"))
		virtual.Sleep(time.Minute)

		const waits = "db/0 waits for h3"
		expect(t, m, exitFailed, waits, declared(t, db, "2"), "apply -")
		for _, line := range []string{"rollback db", "restart db", "start db", "scale db 1", "restart db/0"} {
			expect(t, m, exitFailed, waits, "", line)
		}

		// The copies of web and old were replaced, and their first processes run on.
		expect(t, m, exitUnknown, "db/0 may still run on h3", "", "stop db")
		expect(t, m, exitUnknown, "web/0 may still run on h3", "", "scale web 0")
		expect(t, m, exitUnknown, "web/0 may still run on h3", "", "stop web")
		expect(t, m, exitUnknown, "old/0 may still run on h3", "", "delete old --yes")
		expect(t, m, exitUnknown, "db/0 may still run on h3", "", "stop shop/")
		for _, app := range []string{"db", "web", "old"} {
			wantProcesses(t, m, app, 1)
		}

		// The host has confirmed the first stop, and the lease of the singleton has ended there.
		for _, app := range []string{"idle", "single"} {
			expect(t, m, 0, app+": stopped", "", "stop "+app)
			wantProcesses(t, m, app, 0)
		}

		m.Heal()
		m.AwaitMembers(2*time.Minute, 3)
		expect(t, m, 0, "db: stopped", "", "stop shop/")
		wantProcesses(t, m, "db", 0)
		wantProcesses(t, m, "web", 0)
	})
}

func TestDeleteWaitsForALiveHostThatHasNotReportedToTheLeader(t *testing.T) {
	disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Labels: disks, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := preferringH3("db")
		db.Volumes = map[string]intent.Volume{"data": {}}
		expect(t, m, 0, "is ready", declared(t, db, "1"), "apply -")

		m.Host("h3").SetSmallMTU(true)
		m.Host("h1").Kill() // the leader forgets the reports
		m.Host("h1").Start()
		virtual.Sleep(30 * time.Second)
		expect(t, m, exitUnknown, "db/0 may still run on h3", "", "delete db --yes --timeout 20s")
		wantProcesses(t, m, "db", 1)

		m.Host("h3").SetSmallMTU(false)
		m.AwaitMembers(2*time.Minute, 3)
	})
}

func TestRemovalOfASingletonWaitsForTheLeaseOfAHostThatIsCutOff(t *testing.T) {
	disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
	for _, line := range []string{"delete single --yes", "delete shop/ --yes", "apply - --set shop --prune --yes", "stop single"} {
		t.Run(line, func(t *testing.T) {
			virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Labels: disks, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
				m.Form()
				single := preferringH3("single")
				single.Count, single.Singleton = nil, true
				expect(t, m, 0, "is ready", declared(t, single, "1"), "apply - --set shop")

				// The next leader has no report of the copy.
				m.Isolate(m.Host("h3"))
				m.Host("h1").Kill()
				m.Host("h1").Start()
				m.Leader(m.Host("h1"), m.Host("h2"))
				wantProcesses(t, m, "single", 1)
				expect(t, m, 0, "", declared(t, virtual.App("site", 1), "1"), line)
				wantProcesses(t, m, "single", 0)

				m.Heal()
				m.AwaitMembers(2*time.Minute, 3)
			})
		})
	}
}

func TestDrainAndPruneAreUnconfirmedWhileAHostIsCutOff(t *testing.T) {
	disks := map[string]map[string]string{"h1": {"disk": "slow"}, "h2": {"disk": "slow"}, "h3": {"disk": "fast"}}
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Labels: disks, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "is ready", declared(t, preferringH3("web"), "1"), "apply - --set shop")
		m.Isolate(m.Host("h3"))
		virtual.Sleep(time.Minute)

		expect(t, m, exitUnknown, "web/0 may still run on h3", "", "drain h3")
		expect(t, m, exitUnknown, "web/0 may still run on h3", declared(t, virtual.App("site", 1), "1"), "apply - --set shop --prune")
		wantProcesses(t, m, "web", 1)

		m.Heal()
		m.AwaitMembers(2*time.Minute, 3)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "h3: drained", "", "drain h3")
		wantProcesses(t, m, "web", 0)
	})
}

func TestCommandsThatEndCopiesWaitForTheirProcesses(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		slow := virtual.App("slow", 1)
		slow.Run.Command, slow.Stop.Grace = []string{"stubborn"}, 20*intent.Second
		for _, line := range []string{"scale slow 0", "delete slow --yes", "stop slow --local"} {
			expect(t, m, 0, "is ready", declared(t, slow, "1"), "apply - --set shop")
			expect(t, m, 0, "", "", line)
			wantProcesses(t, m, "slow", 0)
		}

		expect(t, m, 0, "", "", "start slow --local")
		expect(t, m, 0, "is ready", declared(t, slow, "2"), "apply - --set shop")
		expect(t, m, 0, "is ready", declared(t, virtual.App("web", 1), "1"), "apply - --set shop --prune")
		wantProcesses(t, m, "slow", 0)
	})
}

func TestAnAppWithoutARunningCopyIsNotCalledReady(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "is ready", declared(t, virtual.App("web", 2), "1"), "apply -")
		expect(t, m, 0, "web/0: stopped", "", "stop web/0")
		expect(t, m, exitFailed, "web/0 is stopped; to run it: ganglion start web/0", "", "restart web/0")
		expect(t, m, 0, "web: restarted; web/0 stays stopped", "", "restart web")
		expect(t, m, 0, "web/1: stopped", "", "stop web/1")
		expect(t, m, 0, `"state": "stopped",`+"\n  \"want\"", "", "status web -o json")
		expect(t, m, exitFailed, "web is stopped; to run it: ganglion start web", "", "restart web")
		expect(t, m, exitFailed, "web is stopped", declared(t, virtual.App("web", 2), "1"), "apply -")
		expect(t, m, 0, "web/1: started", "", "start web/1")
		wantProcesses(t, m, "web", 1)

		expect(t, m, 0, "is declared without copies", declared(t, virtual.App("tool", 0), "1"), "apply -")
		expect(t, m, 0, "tool: has no copies", "", "restart tool")

		each := virtual.App("each", 1)
		each.Count, each.PerHost, each.Place.Require = nil, true, []string{"host == 'h9'"}
		expect(t, m, exitFailed, "each has no copy", declared(t, each, "1"), "apply -")
	})
}

func TestRestartOfAProjectLeavesItsStoppedApps(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for _, app := range []string{"web", "mailer"} {
			expect(t, m, 0, "is ready", declared(t, virtual.App(app, 1), "1"), "apply - --set shop")
		}
		expect(t, m, 0, "mailer: stopped", "", "stop mailer")
		expect(t, m, 0, "mailer stays stopped", "", "restart shop")
		wantProcesses(t, m, "web", 1)
		wantProcesses(t, m, "mailer", 0)

		expect(t, m, 0, "web: stopped", "", "stop web")
		expect(t, m, exitFailed, "to run it: ganglion start shop/", "", "restart shop")
		expect(t, m, 0, "web: started", "", "start shop/")
	})
}

func TestAStartFailsIfItsCopyFailsJustAfter(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("db", 1)
		app.Restart.Never, app.Update.HealthyFor = true, 5*intent.Second
		expect(t, m, 0, "is ready", declared(t, app, "1"), "apply -")
		for _, line := range []string{"restart db/0", "start db", "start db/0"} {
			crash := time.AfterFunc(2*time.Second, func() { m.Hosts[0].Kernel().Exit(workload.CopyID{App: "db"}, 1) })
			expect(t, m, exitFailed, "db/0 on h1", "", line)
			crash.Stop()
			expect(t, m, 0, "", "", "stop db/0")
		}
	})
}

// A pipeline that is run again must retry its release, and end as that retry does.
func TestApplyingAFailedVersionAgainRetriesIt(t *testing.T) {
	var broken atomic.Bool
	program := func(command []string) []string {
		if broken.Load() && len(command) > 1 {
			return []string{"missing"}
		} else if command[0] == "exit" {
			return command
		}
		return command[:1]
	}
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true, Program: program}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		first, back, held, job := virtual.App("first", 1), virtual.App("back", 1), virtual.App("held", 1), virtual.App("job", 1)
		held.Update.OnFailure = intent.OnFailureHold
		job.Count, job.Once = nil, true
		m.Apply(back, held)
		m.AwaitReady(time.Minute, "back", 1)
		virtual.Sleep(time.Minute)

		for _, app := range []intent.App{first, back, held, job} {
			if app.Run.Command = []string{"sleep", "new"}; app.Once {
				app.Run.Command = []string{"exit", "0"}
			}
			broken.Store(true)
			for range 2 {
				expect(t, m, exitFailed, "missing", declared(t, app, "2"), "apply -")
				virtual.Sleep(time.Minute)
			}
			broken.Store(false)
			expect(t, m, 0, "", declared(t, app, "2"), "apply -")
		}
	})
}

func TestAPipeGetsAFewLinesAboutALongWait(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 5)
		app.Update.HealthyFor = 15 * intent.Second
		expect(t, m, 0, "is ready", declared(t, app, "1"), "apply -")

		var out, log bytes.Buffer
		begun := time.Now()
		c := &cli{in: strings.NewReader(""), out: &out, errs: &log, env: func(string) (string, bool) { return "", false }, agent: m.Hosts[0].Client}
		c.progressLog = &progressLog{mu: &c.stderrMu, out: &log, begun: begun}
		code := c.run(t.Context(), []string{"restart", "web"})
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if code != 0 || len(lines) < 4 || len(lines) > 14 || !strings.HasPrefix(lines[0], "[10s] web is rolling") || out.String() != "web: restarted\n" {
			t.Errorf("exit %d after %s:\n%s%s", code, time.Since(begun), &log, &out)
		}
	})
}

func TestAPipeLearnsThatAllCopiesAreReadyAndWatched(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for healthyFor, want := range map[intent.Duration]string{
			intent.DefaultHealthyFor: "web is pending, 3 of 3 ready: all copies are ready, and are being watched\n",
			intent.Second:            "",
		} {
			app := virtual.App("web", 3)
			app.Update.HealthyFor = healthyFor

			var out, log bytes.Buffer
			c := &cli{out: &out, errs: &log, env: func(string) (string, bool) { return "", false }, agent: m.Hosts[0].Client}
			c.in = strings.NewReader(declared(t, app, "1"))
			c.progressLog = &progressLog{mu: &c.stderrMu, out: &log, begun: time.Now()}
			code := c.run(t.Context(), []string{"apply", "-"})
			if _, got, _ := strings.Cut(log.String(), "] "); code != 0 || got != want {
				t.Errorf("healthy_for %s: exit %d:\n%s%s", healthyFor, code, &log, &out)
			}
			expect(t, m, 0, "", "", "delete web --yes")
		}
	})
}
