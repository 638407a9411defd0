package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

var firstOfDB = workload.CopyID{App: "db"}

// migrating returns a version of db that is busy, and whose check passes only after endMigration.
func migrating(compose bool) intent.App {
	db := filesApp("/srv/a")
	db.Run.Command, db.Checks = workloadtest.Working(time.Hour), []intent.Check{{Type: intent.CheckExec, Command: []string{"recall"}}}
	if compose {
		db.Service, db.Checks[0].Live = "database", new(false)
	}
	return db
}

func endMigration(t *testing.T, m *virtual.Mesh) {
	if _, err := workloadtest.NewMemory(m.Hosts[0].Kernel()).Exec(t.Context(), workload.Spec{ID: firstOfDB}, []string{"remember"}); err != nil {
		t.Error(err)
	}
}

// withFirstVersion runs f on one host that has a proved version of db.
func withFirstVersion(t *testing.T, db intent.App, f func(t *testing.T, m *virtual.Mesh)) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(db)
		expect(t, m, 0, "is ready", declared(t, db, "1"), "apply -")
		f(t, m)
	})
}

func hasAll(t *testing.T, got result, code int, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if got.code != code || !strings.Contains(got.out+got.errs, text) {
			t.Errorf("exit %d, want %d and %q:\n%s%s", got.code, code, text, got.out, got.errs)
		}
	}
}

func awaitSteady(m *virtual.Mesh, app string) (st topology.AppStatus) {
	m.Await(time.Minute, app+" is steady", func(ctx context.Context) (err error) {
		if st, err = m.Status(ctx, app); err == nil && st.State != topology.AppSteady {
			err = errors.New(st.Why)
		}
		return err
	})
	return st
}

// The migration outlasts a liveness check, the deadline, the wait of apply and the agent.
func TestSlowMigrationIsNotKilled(t *testing.T) {
	for _, compose := range []bool{false, true} {
		withFirstVersion(t, filesApp("/srv/a"), func(t *testing.T, m *virtual.Mesh) {
			h := m.Hosts[0]
			starts := len(h.Kernel().Starts())
			got, _ := onMesh(t, m, declared(t, migrating(compose), "2"), "apply", "-")
			hasAll(t, got, 1, "db/0 has not passed its checks yet", "not done after", "ends by itself")
			expect(t, m, 0, "may be migrating data", "", "why db")
			expect(t, m, 0, `"slow_start": true`, "", "status db -o json")
			h.Kill()
			h.Start()
			virtual.Sleep(3 * time.Minute)
			endMigration(t, m)
			if st := awaitSteady(m, "db"); st.Rollout.Outcome != topology.OutcomeDone || len(h.Kernel().Starts()) != starts+1 {
				t.Errorf("%d starts, %+v", len(h.Kernel().Starts())-starts, st.Rollout)
			}
		})
	}
}

func TestApplyWaitsForAMigrationBeyondTheDeadline(t *testing.T) {
	withFirstVersion(t, filesApp("/srv/a"), func(t *testing.T, m *virtual.Mesh) {
		time.AfterFunc(130*time.Second, func() { endMigration(t, m) })
		got, _ := onMesh(t, m, declared(t, migrating(false), "2"), "apply", "-")
		hasAll(t, got, 0, "may be migrating data", "runs and is ready")
	})
}

func TestOnlyAppsWithVolumesMayExceedTheStartDeadline(t *testing.T) {
	reader := migrating(false)
	reader.Volumes = map[string]intent.Volume{"files": {Path: "/srv/a", ReadOnly: true}}
	first := reader
	first.Checks = nil
	withFirstVersion(t, first, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 1, "was rolled back", declared(t, reader, "2"), "apply -")
	})
}

// The migration exits, and the earlier version refuses the data. The advice to go forward works as typed.
func TestRollbackAfterAMigrationSuggestsRemedies(t *testing.T) {
	withFirstVersion(t, filesApp("/srv/a"), func(t *testing.T, m *virtual.Mesh) {
		kernel := m.Hosts[0].Kernel()
		old := kernel.Running()[0].Spec.Version
		ctx, cancel := context.WithCancel(t.Context())
		var programs sync.WaitGroup
		defer programs.Wait()
		defer cancel()
		programs.Go(func() {
			virtual.Sleep(time.Minute)
			for kernel.Exit(firstOfDB, 1); ctx.Err() == nil; virtual.Sleep(100 * time.Millisecond) {
				if all := kernel.Running(); len(all) > 0 && all[0].Spec.Version == old {
					kernel.Exit(firstOfDB, 1)
				}
			}
		})
		got, _ := onMesh(t, m, declared(t, migrating(false), "2"), "apply", "-")
		hasAll(t, got, 1, "does not work after its rollback", "may have migrated the data", "declares no backup")
		forward := regexp.MustCompile(`rollback db --to \w+`).FindString(got.errs)
		expect(t, m, 0, "may have migrated the data", "", "why db")
		endMigration(t, m)
		expect(t, m, 0, "runs and is ready", "", forward)
	})
}

func TestRollbackOfAProjectRevertsTheAppsOfItsLastUpdate(t *testing.T) {
	intents := func(n, database string, webWorks bool) (in intent.Intents) {
		for _, name := range []string{"db", "migrate", "web", "worker"} {
			a := virtual.App("shop-"+name, 1)
			a.Service, a.Run.Env, a.Update.HealthyFor = name, map[string]string{"V": n}, intent.Second
			switch {
			case name == "db":
				a.Run.Env["V"] = database
			case name == "migrate":
				a.Count, a.Once, a.Run.Command = nil, true, []string{"exit", "0"}
			case name == "web" && !webWorks:
				a.Run.Command = []string{"exit", "1"}
			}
			in.Apps = append(in.Apps, a)
		}
		return in
	}
	release := func(n, database string, webWorks bool) string { return mustJSON(t, intents(n, database, webWorks)) }
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(intents("0", "0", true).Apps...)
		runs := func(expected string) {
			t.Helper()
			var got []string
			for _, name := range []string{"shop-db", "shop-web", "shop-worker"} {
				awaitSteady(m, name)
			}
			virtual.Sleep(5 * time.Second) // surge copies stop
			for _, inst := range m.Hosts[0].Kernel().Running() {
				got = append(got, inst.Spec.Env["V"])
			}
			want(t, "releases of db, web and worker", fmt.Sprint(got), expected)
		}
		const apply, ahead = "apply - --set shop", "these apps of the same apply keep their new versions: "
		expect(t, m, 0, "all 4 apps", release("0", "0", true), apply)
		expect(t, m, 0, "nothing to roll back", "", "rollback shop")
		expect(t, m, 0, "all 4 apps", release("1", "1", true), apply)

		expect(t, m, 1, ahead+"shop-worker; ganglion rollback shop/", release("2", "1", false), apply)
		expect(t, m, 0, "new versions: shop-worker", "", "why shop/web")
		runs("[1 1 2]")
		expect(t, m, 0, "job shop-migrate keeps its new version", "", "rollback shop/")
		runs("[1 1 1]")
		expect(t, m, 0, "nothing to roll back", "", "rollback shop")
		if st := awaitSteady(m, "shop-web"); len(st.Ahead) > 0 {
			t.Errorf("still ahead: %v", st.Ahead)
		}

		expect(t, m, 0, "all 4 apps", release("3", "3", true), apply)
		expect(t, m, 0, ahead+"shop-db, shop-web", "", "rollback shop/worker")
		runs("[3 3 1]")
		expect(t, m, 2, "--to takes the number of a release", "", "rollback shop --to abc")
		expect(t, m, 0, "shop-db goes back", "", "rollback shop")
		runs("[1 1 1]")
	})
}

// mostCopiesDuring returns the most copies that the first host runs at once in the 30 s from the start of f.
func mostCopiesDuring(m *virtual.Mesh, f func()) (most int) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 300 {
			most = max(most, len(m.Hosts[0].Kernel().Running()))
			virtual.Sleep(100 * time.Millisecond)
		}
	}()
	f()
	<-done
	return most
}

func TestStopFirstNeverRunsTwoCopies(t *testing.T) {
	for order, most := range map[string]int{"": 2, intent.OrderStopFirst: 1} {
		db := filesApp("")
		db.Update.Order = order
		withFirstVersion(t, db, func(t *testing.T, m *virtual.Mesh) {
			if seen := mostCopiesDuring(m, func() { expect(t, m, 0, "is ready", declared(t, db, "2"), "apply -") }); seen != most {
				t.Errorf("order %q: %d copies at once, want %d", order, seen, most)
			}
		})
	}
}
