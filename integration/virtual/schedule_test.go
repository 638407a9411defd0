package virtual

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Each due time has at most one run, and none is missed while there is a leader. A run that has
// not ended makes the next ones skip.
func TestScheduledJobRunsAtMostOncePerDueTimeAcrossALeaderChange(t *testing.T) {
	const every = 2 * time.Second
	seeds(t, 2, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			leader := m.Leader()
			scheduled := func(name string, host int, command ...string) intent.App {
				a := intent.App{Name: name, Schedule: "@every " + every.String(), Run: intent.Run{Command: command}}
				a.Place.Host = others(m, leader)[host].Name
				return a
			}
			runs := func(app string) (n int) {
				for _, s := range m.History().Spans {
					if s.Copy.App == app {
						n++
					}
				}
				return n
			}
			// midway waits until the time is halfway between two due times.
			midway := func() {
				st, err := m.Status(t.Context(), "tick")
				if err != nil {
					t.Fatal(err)
				}
				Sleep(time.Until(st.Next) + every/2)
			}
			fiveRuns := func(when string) {
				midway()
				before := runs("tick")
				if Sleep(5 * every); runs("tick") != before+5 {
					t.Errorf("%s: %d runs for 5 due times", when, runs("tick")-before)
				}
			}
			begun := time.Now()
			m.Apply(scheduled("tick", 0, "exit", "0"), scheduled("slow", 1, "sleep"))
			fiveRuns("under the first leader")
			Sleep(every/2 + time.Duration(seed%8)*time.Millisecond) // a run is being committed
			leader.Kill()
			Sleep(state.LeaderWindow)
			fiveRuns("under the second leader")
			leader.Start()
			m.AwaitMembers(time.Minute, 3)
			fiveRuns("after the return")

			ran, due, skipped := runs("tick"), map[string]bool{}, false
			if most := int(time.Since(begun)/every) + 1; ran > most {
				t.Errorf("%d runs in a time in which %d were due", ran, most)
			}
			for _, e := range tellings(t, m).order {
				var data struct{ Reason string }
				if err := json.Unmarshal(e.Data, &data); err != nil {
					t.Fatal(err)
				}
				if e.Kind() == "app.placed" && strings.Contains(e.Subject, "tick") {
					if due[data.Reason] {
						t.Errorf("%s: begun twice", data.Reason)
					}
					due[data.Reason] = true
				}
			}
			if len(due) != ran {
				t.Errorf("%d runs for %d due times", ran, len(due))
			}
			err := leader.Stream(t.Context(), "/v1/events", url.Values{"since": {"1h"}, "filter": {"app.slow.>"}}, func(line []byte) bool {
				skipped = skipped || strings.Contains(string(line), "is skipped: the one before it still runs on")
				return true
			})
			if err != nil || !skipped || runs("slow") != 1 {
				t.Errorf("a run that does not end: %d runs, an event of a skip: %v (%v)", runs("slow"), skipped, err)
			}
			st, err := m.Status(t.Context(), "slow")
			if err != nil || st.State == topology.AppSteady || st.Skipped == 0 || st.Next.IsZero() || st.Kind != "schedule" {
				t.Errorf("%+v, %v", st, err)
			}
		})
	})
}
