package cli

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestMoveDoesNotRepeatAScriptButStartDoes(t *testing.T) {
	for status, c := range map[string]struct {
		code int
		text string
	}{"0": {0, "done"}, "1": {1, "ganglion start db/0"}} {
		virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
			m.Form()
			db := virtual.App("db", 1)
			db.Run.Command, db.Restart.Never, db.Volumes = []string{"exit", status}, true, map[string]intent.Volume{"data": {Path: "/data"}}
			m.Apply(db)
			virtual.Sleep(time.Minute)
			to := m.Hosts[0]
			if len(to.Kernel().Starts()) > 0 {
				to = m.Hosts[1]
			}

			expect(t, m, 0, to.Name, "", "move db/0 "+to.Name)
			virtual.Sleep(time.Minute)
			expect(t, m, 0, c.text, "", "status db")
			if runs := m.History().Spans; len(runs) != 1 {
				t.Errorf("exit %s, after the move: %v", status, runs)
			}

			got, _ := onMesh(t, m, "", "start", "db")
			virtual.Sleep(time.Minute)
			if starts := len(to.Kernel().Starts()); got.code != c.code || starts != 1 {
				t.Errorf("exit %s, after the start: %d runs, %+v", status, starts, got)
			}
		})
	}
}
