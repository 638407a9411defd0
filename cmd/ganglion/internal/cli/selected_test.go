package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

// copyZeroLeads declares an app of which only copy 0 passes the check that selects.
const copyZeroLeads = `app "db" {
  count = 2
  run { command = ["sleep"] }
  port "pg" { peers = true }
  port "primary" { of = "pg" }
  check "exec" {
    command = ["exit", "${copy.n}"]
    selects = "primary"
  }
}`

func TestCommandsShowWhichCopyIsPrimaryAndWhenNoneIs(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 50, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "", copyZeroLeads, "apply -")
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "primary: db/0", "", "status")
		expect(t, m, 0, "running (primary)", "", "status db")
		expect(t, m, 0, "(1.copies.db.", "", "status db")
		expect(t, m, 0, "db/1", "", "services db")
		r, _ := onMesh(t, m, "", "endpoints", "db")
		var rows []string
		for line := range strings.Lines(r.out) {
			cells := strings.Fields(line)
			rows = append(rows, cells[0]+" "+cells[2])
		}
		if strings.Join(rows, ", ") != "COPY PORT, db/0 pg, db/0 primary, db/1 pg" {
			t.Errorf("endpoints:\n%s", r.out)
		}

		const trouble = "No copy of db is selected for port primary."
		expect(t, m, 0, "", "", "stop db/0")
		virtual.Sleep(20 * time.Second)
		expect(t, m, 0, "", "", "status --check")
		virtual.Sleep(15 * time.Second)
		expect(t, m, exitFailed, trouble, "", "status --check")
		expect(t, m, 0, trouble, "", "why db")
		expect(t, m, exitFailed, "no copy passes the check that selects port primary", copyZeroLeads, "apply - --timeout 10s")

		expect(t, m, 0, "", "", "stop db")
		expect(t, m, 0, "", "", "status --check=warning")
		never := strings.NewReplacer("${copy.n}", "1", `"db"`, `"new"`).Replace(copyZeroLeads)
		expect(t, m, exitFailed, "new runs, but no copy passes", never, "apply - --timeout 20s")
		expect(t, m, 0, "", "", "status --check") // a new app has the delay too
	})
}
