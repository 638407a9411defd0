package virtual

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// slowApp is an app whose check, with the default settings, passes when its command has started up.
func slowApp(command []string) intent.App {
	a := App("db", 1)
	a.Run.Command, a.Checks = command, []intent.Check{{Type: intent.CheckExec, Command: workloadtest.StartedUp()}}
	return a
}

func (m *Mesh) awaitRolloutOutcome(within time.Duration, app string, want topology.Outcome) time.Duration {
	return m.Await(within, "the rollout ends", func(ctx context.Context) error {
		st, err := m.Status(ctx, app)
		if err == nil && st.Rollout.Outcome != want {
			err = fmt.Errorf("%s: %s; %+v", st.State, st.Why, st.Rollout)
		}
		return err
	})
}

// Each start takes longer than the grace of the check and the deadline.
func TestEachBusyStartOfAnAppWithDataRunsToItsEnd(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		h, db := m.Hosts[0], slowApp(workloadtest.Working(3*time.Minute))
		db.Volumes = map[string]intent.Volume{"data": {Path: "/data"}}
		awaitStart := func(n int, what string) {
			Sleep(time.Minute)
			m.AwaitReady(3*time.Minute, "db", 1)
			m.awaitRolloutOutcome(time.Minute, "db", topology.OutcomeDone)
			if spans := m.History().Spans; len(spans) != n {
				t.Fatalf("after %s: %v", what, spans)
			}
		}

		m.Apply(db)
		awaitStart(1, "the first start")
		h.Kernel().Exit(workload.CopyID{App: "db"}, 1)
		Sleep(10 * time.Second)
		h.Kill()
		h.Start()
		awaitStart(2, "a crash, and a restart of the agent")
		h.Crash()
		h.Start()
		awaitStart(3, "a boot")
	})
}

func TestLongBeforeIsNeitherReadyNorFailedNorMoved(t *testing.T) {
	Run(t, Config{Hosts: 2}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := App("web", 1)
		web.Run.Before = workloadtest.Working(3 * time.Minute)
		m.Apply(web)
		for starts := 1; starts <= 2; starts++ {
			if took := m.AwaitReady(4*time.Minute, "web", 1); took < 170*time.Second {
				t.Errorf("start %d is ready after %v", starts, took)
			}
			m.awaitRolloutOutcome(time.Minute, "web", topology.OutcomeDone)
			if spans := m.History().Spans; len(spans) != starts {
				t.Fatalf("start %d: %v", starts, spans)
			}
			for _, h := range m.Hosts {
				h.Kernel().Exit(workload.CopyID{App: "web"}, 1)
			}
			Sleep(2 * time.Second)
		}
	})
}

func TestUpdateWithDataFailsWhenItsStartMakesNoProgress(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		db := slowApp(workloadtest.Working(time.Second))
		db.Volumes, db.Update.OnFailure = map[string]intent.Volume{"data": {Path: "/data"}}, intent.OnFailureHold
		m.Apply(db)
		m.awaitRolloutOutcome(time.Minute, "db", topology.OutcomeDone)
		db.Run.Command = workloadtest.Waiting(time.Hour)
		m.Apply(db)
		if took := m.awaitRolloutOutcome(3*time.Minute, "db", topology.OutcomeHeld); took < 2*time.Minute {
			t.Errorf("the version has failed after %v", took)
		}
	})
}
