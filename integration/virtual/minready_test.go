package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// twoOfThree is an app that only update.min_ready keeps from stopping all its copies at once.
func twoOfThree(version string) intent.App {
	a := withVolume(Stubborn("db", 3, 4*time.Second), "")
	a.Run.Env, a.Update = map[string]string{"V": version}, intent.Update{MinReady: 2, Parallel: 3, Deadline: 20 * intent.Second}
	return a
}

// keptTwo fails the test unless two other processes of db served whenever one was stopping after since.
// It returns the processes that have ended, in that order.
func keptTwo(t *testing.T, m *Mesh, since time.Duration) []Span {
	t.Helper()
	all := m.History().Spans
	ended := slices.DeleteFunc(slices.Clone(all), func(s Span) bool { return !s.Ended() || s.To <= since })
	for _, s := range ended {
		others := slices.DeleteFunc(slices.Clone(all), func(x Span) bool { return x.From > s.To-4*time.Second || x.Ended() && x.To <= s.To })
		if len(others) < 2 {
			t.Errorf("%v stopped beside %v", s, others)
		}
	}
	slices.SortFunc(ended, func(x, y Span) int { return int(x.To - y.To) })
	return ended
}

func TestMinReadyWaitsForALostHost(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	runMaintained(t, 5, func(t *testing.T, m *maintained) {
		voters, db := m.AwaitVoters(time.Minute, 3), twoOfThree("1")
		for _, h := range m.Hosts { // the quorum of the mesh must not hold the reboot
			if !slices.Contains(voters[1:], h.Name) {
				db.Place.Hosts = append(db.Place.Hosts, h.Name)
			}
		}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 3)
		Sleep(10 * time.Second)
		copies := m.History().Running("db")
		lost := m.Host(copies[0].Host)
		lost.Crash()
		Sleep(20 * time.Second)
		since, remedy := m.History().Now, "bring back host "+lost.Name

		m.begin(api.MaintenanceRequest{Step: topology.StepReboot, Hosts: []string{copies[1].Host}})
		var reboot topology.MaintenanceStatus
		if err := m.Get(t.Context(), "/v1/maintenance", nil, &reboot); err != nil || !strings.Contains(reboot.Why, remedy) {
			t.Errorf("reboot: %+v, %v", reboot, err)
		}
		var applied api.ApplyResponse
		m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{twoOfThree("2")}}}, &applied)
		if len(applied.Ready) != 1 || !applied.Ready[0].Waits {
			t.Errorf("apply: %+v", applied.Ready)
		}
		m.Post("/v1/hosts/"+copies[2].Host+"/drain", api.DrainRequest{MoveData: true}, nil)
		Sleep(time.Minute)
		if st, err := m.Status(t.Context(), "db"); err != nil || st.Ready != 2 || !strings.Contains(st.Why, remedy) {
			t.Errorf("status: %+v, %v", st, err)
		}
		var why api.Why
		err, said := m.Get(t.Context(), "/v1/why/db", nil, &why), ""
		for _, e := range why.Events {
			said += string(e.Data)
		}
		if !strings.Contains(said, remedy) {
			t.Errorf("why: %s, %v", said, err)
		}

		lost.Start()
		if st := m.finish(); st.Outcome != topology.MaintenanceDone {
			t.Errorf("reboot: %+v", st)
		}
		m.AwaitReady(time.Minute, "db", 3)
		for _, s := range m.History().Running("db") {
			if s.Version != applied.Versions["db"] || s.Host == copies[2].Host {
				t.Errorf("%v has version %s", s, s.Version)
			}
		}
		keptTwo(t, m.Mesh, since)
	})
}

func TestReflexesKeepMinReady(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		db := twoOfThree("1")
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 3)
		Sleep(10 * time.Second)
		lost := m.Leader()
		lost.Crash()
		Sleep(20 * time.Second)
		since := m.History().Now
		db.Reflexes = leaky("db", 3, 45*time.Second).Reflexes
		m.Apply(db)
		Sleep(time.Minute)
		if done, run := keptTwo(t, m, since), m.History().Running("db"); len(done) > 0 || len(run) != 2 {
			t.Fatalf("with a host off, %v ended and %v run", done, run)
		}

		lost.Start() // two hosts want the one spare copy
		m.Await(10*time.Minute, "restarts on both hosts", func(context.Context) error {
			if list := m.History().Running("db"); len(list) < 3 || slices.ContainsFunc(list, func(s Span) bool { return s.From < since }) {
				return fmt.Errorf("%v", list)
			}
			return nil
		})
		db.Run.Env = nil // and so does an update
		m.Apply(db)
		Sleep(90 * time.Second)
		keptTwo(t, m, since)

		lost.Crash()
		Sleep(20 * time.Second)
		exits := m.History().Running("db")[0]
		m.Host(exits.Host).Kernel().Exit(exits.Copy, 1)
		Sleep(20 * time.Second)
		if list := m.History().Running("db"); len(list) != 2 {
			t.Errorf("after an exit, %v run", list)
		}
	})
}

func TestPrimaryIsUpdatedLast(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		for _, version := range []string{"1", "2"} {
			db := twoOfThree(version)
			db.Ports = map[string]intent.Port{"pg": {}, "primary": {Of: "pg"}}
			db.Checks = []intent.Check{{Type: intent.CheckProcess}, {Type: intent.CheckExec, Command: []string{"exit", "${copy.n}"}, Selects: "primary"}}
			m.Apply(db)
			Sleep(time.Minute)
		}
		if ended := keptTwo(t, m, 0); len(ended) != 3 || ended[2].Copy.N != 0 {
			t.Errorf("db/0 is selected, and the order was %v", ended)
		}
	})
}

func TestSecretChangeKeepsTheMinimumNumberOfCopiesReady(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.setSecret("old")
		db := twoOfThree("1")
		db.Secrets = map[string]intent.Secret{"pw": {}}
		m.Apply(db)
		m.awaitValue("db", 3, "old", topology.OutcomeDone)
		m.setSecret("new")
		m.awaitValue("db", 3, "new", topology.OutcomeDone)
		if ended := keptTwo(t, m, 0); len(ended) != 3 {
			t.Errorf("the processes that ended are %v", ended)
		}
	})
}
