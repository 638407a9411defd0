package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestCommandsExplainWhenMinReadyBlocksThem(t *testing.T) {
	const first = `app "db" {
  count = 3
  run {
    command = ["sleep"]
    env     = { V = "first" }
  }
  volume "data" {}
  update { min_ready = 2 }
}`
	const held = "update.min_ready of db is 2, and 1 copy would be left ready; start db/2, or lower min_ready"
	second := strings.Replace(first, "first", "second", 1)
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		virtual.Sleep(5 * time.Second)
		expect(t, m, 0, "", first, "apply -")
		if r, _ := onMesh(t, m, second, "plan", "-"); !strings.Contains(r.out, "db: 2 of 3 copies stay ready during the update") {
			t.Errorf("plan: %+v", r)
		}
		if r, _ := onMesh(t, m, "", "scale", "db", "2"); r.code == 0 || !strings.Contains(r.errs, "keep min_ready below the count") {
			t.Errorf("scale: %+v", r)
		}
		expect(t, m, 0, "", "", "stop db/2")
		expect(t, m, exitFailed, held, "", "move db/0 h3 --timeout 10s")
		expect(t, m, exitFailed, held, "", "drain h2 --move-data --timeout 10s")
		expect(t, m, exitFailed, held, "", "restart db --timeout 10s")
		expect(t, m, exitFailed, "the update waits until", second, "apply - --timeout 10s")
		expect(t, m, 0, held, "", "status db")
		expect(t, m, 0, held, "", "why db")
		expect(t, m, 0, "", strings.Replace(second, "min_ready = 2", "min_ready = 1", 1), "apply -")
	})
}
