package virtual

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestCrashLoopRestartsAreRateLimited: an app that exits at once is restarted at most 70 times an hour, is
// still restarted at the end of the hour, and emits events about once a minute. Other apps are
// not affected. The same holds when a rule also restarts the app.
func TestCrashLoopRestartsAreRateLimited(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	again := intent.Reflex{Name: "again", When: "exit.count > 0", Act: []intent.Action{{Op: "restart"}}}
	for name, rules := range map[string][]intent.Reflex{"alone": nil, "with a reflex": {again}} {
		t.Run(name, func(t *testing.T) { hourOfCrashLoop(t, rules) })
	}
}

func hourOfCrashLoop(t *testing.T, rules []intent.Reflex) {
	Run(t, Config{Hosts: 1, Seed: 5}, func(t *testing.T, m *Mesh) {
		m.Found()
		loop := App("loop", 1)
		loop.Reflexes = rules
		m.Apply(loop, App("well", 3))
		m.AwaitReady(time.Minute, "loop", 1)
		m.AwaitReady(time.Minute, "well", 3)

		before := m.History()
		begun := time.Now()
		h := m.Hosts[0]
		for time.Since(begun) < time.Hour {
			h.Kernel().Exit(workload.CopyID{App: "loop"}, 1)
			Sleep(100 * time.Millisecond)
		}

		kinds := map[string]int{}
		err := h.Stream(t.Context(), "/v1/local/events", url.Values{"since": {"24h"}, "filter": {"app.>"}}, func(line []byte) bool {
			var e events.Event
			if err := json.Unmarshal(line, &e); err != nil {
				t.Fatal(err)
			}
			if e.Time.After(begun) {
				kinds[e.Kind()+" "+e.Subject]++
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}

		const most = 70
		after := m.History()
		began := begunFor(after, "loop", before.Now)
		t.Logf("%d restarts; told: %v", len(began), kinds)

		if len(began) > most || len(began) < most/2 || after.Now-began[len(began)-1].From > 90*time.Second {
			t.Errorf("%d restarts, the last %s before the end", len(began), after.Now-began[len(began)-1].From)
		}
		for kind, n := range kinds { // one exit and one restart a minute, and needs_human every ten minutes
			if !strings.HasSuffix(kind, " app/loop/0") || n > most {
				t.Errorf("told %d times: %s", n, kind)
			}
		}
		if n := kinds["app.needs_human app/loop/0"]; n < 5 || n > 7 {
			t.Errorf("a person is called for %d times", n)
		}
		if touched := begunFor(after, "well", before.Now); len(touched) > 0 || len(after.Running("well")) != 3 {
			t.Errorf("neighbours that began again: %v", touched)
		}
	})
}
