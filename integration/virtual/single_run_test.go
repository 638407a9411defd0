package virtual

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// singleRuns has a script for each way in which its only run can end.
type singleRuns struct {
	t *testing.T
	m *Mesh
}

func script(name string) intent.App {
	a := App(name, 1)
	a.Restart.Never = true
	return a
}

// copyOf waits until the only copy of an app satisfies ok.
func (s singleRuns) copyOf(app, what string, ok func(topology.CopyStatus) bool) (c topology.CopyStatus) {
	s.t.Helper()
	s.m.Await(2*time.Minute, app+" "+what, func(ctx context.Context) error {
		st, err := s.m.Status(ctx, app)
		if err != nil || len(st.Copies) != 1 || !ok(st.Copies[0]) {
			return fmt.Errorf("%+v, %v", st.Copies, err)
		}
		c = st.Copies[0]
		return nil
	})
	return c
}

func (s singleRuns) hostOf(app string) *Host {
	return s.m.Host(s.copyOf(app, "is placed", func(c topology.CopyStatus) bool { return c.Host != "" }).Host)
}

func (s singleRuns) wantRuns(app string, want int, when string) {
	s.t.Helper()
	Sleep(15 * time.Second)
	if runs := slices.DeleteFunc(s.m.History().Spans, func(x Span) bool { return x.Copy.App != app }); len(runs) != want {
		s.t.Fatalf("%s: want %d runs of %s, got %v", when, want, app, runs)
	}
}

func TestScriptThatIsNeverRestartedRunsOnce(t *testing.T) {
	for name, code := range map[string]int{"finished": 0, "failed": 1} {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
				s, app := singleRuns{t, m}, script("once")
				hasEnded := func(c topology.CopyStatus) bool { return c.Done == (code == 0) && c.GaveUp == (code != 0) }
				end := func(runs int, when string) {
					s.copyOf("once", "runs", func(c topology.CopyStatus) bool { return c.Ready })
					Sleep(10 * time.Second)
					s.hostOf("once").Kernel().Exit(workload.CopyID{App: "once"}, code)
					s.wantRuns("once", runs, when)
				}
				stays := func(when string, left *Host) {
					s.copyOf("once", "has ended "+when, func(c topology.CopyStatus) bool { return hasEnded(c) && (left == nil || c.Host != left.Name) })
					s.wantRuns("once", 1, when)
				}
				m.Form()
				m.Apply(app)
				end(1, "after its exit")

				h := s.hostOf("once")
				h.Kill()
				h.Start()
				stays("after a restart of the agent", nil)
				h.Crash()
				h.Start()
				stays("after a boot", nil)
				h = s.hostOf("once")
				m.drain(h.Name, false)
				stays("after a drain", h)
				m.drain(h.Name, true)
				h = s.hostOf("once")
				h.Crash()
				stays("after the loss of its host", h)
				h.Start()
				m.AwaitMembers(time.Minute, 3)

				for i, path := range []string{"/v1/apps/once/start", "/v1/apps/once/restart", "/v1/apps/once/restart?copy=0"} {
					m.Post(path, nil, nil)
					end(2+i, path)
				}
				app.Run.Env = map[string]string{"V": "2"}
				m.Apply(app)
				end(5, "a new version")
			})
		})
	}
}

func TestInterruptedScriptIsNotRepeatedButAMovedServerGoesOn(t *testing.T) {
	gaveUp := func(c topology.CopyStatus) bool { return c.GaveUp }
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		s, server := singleRuns{t, m}, script("server")
		server.Ports = map[string]intent.Port{"http": {}}
		m.Form()
		m.Apply(script("once"))
		m.awaitRolloutOutcome(time.Minute, "once", topology.OutcomeDone)
		h := s.hostOf("once")
		m.drain(h.Name, false)
		s.copyOf("once", "has failed", gaveUp)
		s.wantRuns("once", 1, "after a drain")
		m.drain(h.Name, true)

		m.Apply(server)
		m.awaitRolloutOutcome(time.Minute, "server", topology.OutcomeDone)
		h = s.hostOf("server")
		m.drain(h.Name, false)
		s.copyOf("server", "has moved", func(c topology.CopyStatus) bool { return c.Ready && c.Host != h.Name })
		m.drain(h.Name, true)
		s.hostOf("server").Crash()
		s.copyOf("server", "has failed", gaveUp)
		s.wantRuns("server", 2, "after a drain and the loss of a host")
	})
}

func TestScriptIsNotRepeatedOnItsOnlyHostOrByARollback(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		s, app := singleRuns{t, m}, script("once")
		m.Form()
		m.Apply(app)
		m.awaitRolloutOutcome(time.Minute, "once", topology.OutcomeDone)
		m.Hosts[0].Crash()
		m.Hosts[0].Start()
		s.copyOf("once", "has failed", func(c topology.CopyStatus) bool { return c.GaveUp })
		s.wantRuns("once", 1, "after a boot during the run")

		app.Run.Command = []string{"exit", "1"}
		m.Apply(app)
		m.awaitRolloutOutcome(time.Minute, "once", topology.OutcomeHeld)
		s.wantRuns("once", 2, "after a failed version")
	})
}
