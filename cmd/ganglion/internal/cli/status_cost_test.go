package cli

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

const webNeedsDB = `app "db" {
  run { command = ["sleep"] }
}
app "web" {
  after = ["db"]
  run { command = ["sleep"] }
}`

func TestManyAppsTakeFewRevisionsAndAddNothingToTheStatusOfOne(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 99, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "", webNeedsDB, "apply -")
		revision := func() uint64 { return decoded[api.Mesh](t, m, "mesh -o json").Revision }
		// The least of several runs leaves out the work of the agent's own loops.
		allocatedByStatus := func() uint64 {
			virtual.Sleep(time.Minute)
			least := ^uint64(0)
			for range 5 {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				expect(t, m, 0, "1/1 ready", "", "status web")
				runtime.ReadMemStats(&after)
				least = min(least, after.TotalAlloc-before.TotalAlloc)
			}
			return least
		}

		few, before := allocatedByStatus(), revision()
		const apps = 500
		var many strings.Builder
		for i := range apps {
			fmt.Fprintf(&many, "app \"idle-%d\" {\n  count = 0\n  run { command = [\"sleep\"] }\n}\n", i)
		}
		expect(t, m, 0, "", many.String(), "apply - --set idle")
		if taken := revision() - before; taken > apps/10 {
			t.Errorf("an apply of %d apps took %d revisions", apps, taken)
		}
		if among := allocatedByStatus(); among > few*11/10 {
			t.Errorf("status web allocates %d bytes among 2 apps, and %d among %d more", few, among, apps)
		}

		expect(t, m, 0, "", "", "stop db")
		expect(t, m, 0, "it needs db, which is stopped", "", "status web")
	})
}
