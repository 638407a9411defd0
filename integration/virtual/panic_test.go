package virtual

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const bugText = "a bug in ganglion"

// poisoned returns a Config.Fault by which one part panics on every input that has a poisoned app.
func poisoned(broken string) func(string, any) {
	return func(part string, input any) {
		bad := false
		switch in := input.(type) {
		case *state.State:
			bad = slices.ContainsFunc(in.Apps(), func(a state.App) bool { return a.Spec.Run.Env["POISON"] != "" })
		case state.HostAssignments:
			bad = slices.ContainsFunc(in.Assignments, func(a state.Assignment) bool { return a.Spec.Run.Env["POISON"] != "" })
		case workload.Spec:
			bad = in.Env["POISON"] != ""
		}
		if bad && part == broken {
			panic("poison")
		}
	}
}

func poison(a intent.App) intent.App {
	a.Run.Env = map[string]string{"POISON": "yes"}
	return a
}

// awaitNote waits until some host notes a panic of part, or with "" until none notes any.
func awaitNote(m *Mesh, part string) {
	m.t.Helper()
	m.Await(time.Minute, "notes about a panic of "+part, func(ctx context.Context) error {
		var hosts []api.Host
		if err := m.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
			return err
		}
		if slices.ContainsFunc(hosts, func(h api.Host) bool { return strings.Contains(h.Note, part+": "+bugText) }) != (part != "") {
			return fmt.Errorf("%+v", hosts)
		}
		return nil
	})
}

// TestAppThatTriggersAPanicCrashesNoAgent proves no repeated crash (S14) for the parts that work on the state
// and on assignments. One part panics on an app, on every host and after every restart. The agents
// live and say so, no copy of another app stops, and deleting the app fixes the mesh.
func TestAppThatTriggersAPanicCrashesNoAgent(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, part := range []string{"planner", "names table", "assignments", "rules of reflexes"} {
		t.Run(part, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Seed: 14, Fault: poisoned(part)}, func(t *testing.T, m *Mesh) {
				m.Form()
				m.Apply(App("web", 3))
				m.AwaitReady(time.Minute, "web", 3)
				before := m.History().Running("web")

				m.Apply(poison(App("bad", 3)))
				awaitNote(m, part)
				for _, h := range m.Hosts {
					h.Kill()
				}
				for _, h := range m.Hosts {
					h.Start()
				}
				Sleep(time.Minute)
				awaitNote(m, part)

				m.must("delete", m.Delete(t.Context(), "bad"))
				awaitNote(m, "")
				m.Apply(App("late", 3))
				m.AwaitReady(time.Minute, "late", 3)
				m.AwaitReady(time.Minute, "web", 3)
				if after := m.History().Running("web"); !slices.Equal(before, after) {
					t.Errorf("web ran as %v, and now as %v", before, after)
				}
			})
		})
	}
}

// TestVersionThatPanicsIsRolledBack: the start or the check of a version panics (S14). The rollout
// fails as with any bad version, and an app that has no other version can be deleted.
func TestVersionThatPanicsIsRolledBack(t *testing.T) {
	for _, part := range []string{"start", "check"} {
		t.Run(part, func(t *testing.T) {
			Run(t, Config{Hosts: 1, Seed: 14, Surge: 1, Fault: poisoned(part)}, func(t *testing.T, m *Mesh) {
				m.Form()
				web, single := App("web", 2), App("single", 1)
				web.Checks = []intent.Check{{Type: intent.CheckExec, Command: []string{"exit", "0"}}}
				single.Count, single.Singleton, single.Checks = nil, true, web.Checks
				m.Apply(web, single)
				awaitApps := func(want func(topology.AppStatus) bool) {
					t.Helper()
					for _, app := range []string{"web", "single"} {
						m.Await(10*time.Minute, app, func(ctx context.Context) error {
							if st, err := m.Status(ctx, app); err != nil || !want(st) {
								return fmt.Errorf("%+v, %w", st, err)
							}
							return nil
						})
					}
				}
				awaitApps(func(st topology.AppStatus) bool { return st.State == topology.AppSteady })
				Sleep(time.Minute)

				fresh := poison(web)
				fresh.Name = "fresh"
				m.Apply(poison(web), poison(single), fresh)
				awaitApps(func(st topology.AppStatus) bool {
					return st.Rollout.Outcome == topology.OutcomeRolledBack && strings.Contains(st.Rollout.Reason, bugText) && st.Ready == st.Want
				})
				m.must("delete", m.Delete(t.Context(), "fresh"))
				m.Await(time.Minute, "fresh is gone", func(ctx context.Context) error { return m.Gone(ctx, "fresh") })
			})
		})
	}
}

// TestPanicInALiveProgramRunBlocksTheProgram: the leader panics while it runs a live program (S14).
func TestPanicInALiveProgramRunBlocksTheProgram(t *testing.T) {
	run := func(string, []byte, []byte) ([]byte, error) { panic("poison") }
	Run(t, Config{Hosts: 1, Seed: 14, RunProgram: run}, func(t *testing.T, m *Mesh) {
		m.Form()
		applyLive(t, m, intent.LiveLimits{})
		awaitHold(m, topology.HoldFailed, bugText)
		m.Apply(App("web", 1))
		m.AwaitReady(time.Minute, "web", 1)
	})
}
