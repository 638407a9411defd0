package virtual

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A rollback keeps the fields that belong to no version. If the earlier version is invalid with them,
// neither the mesh nor a user goes back, and the earlier declaration is the way out.
func TestRollbackStoresNoInvalidApp(t *testing.T) {
	for field, change := range map[string]func(old, next *intent.App){
		"ports.http.peers": func(old, next *intent.App) {
			old.Ports["http"], next.Count, next.PerHost = intent.Port{Peers: true}, nil, true
		},
		"restart.on": func(old, next *intent.App) {
			old.Restart.On, next.Count, next.Singleton = intent.RestartOnFailure, nil, true
		},
	} {
		t.Run(field, func(t *testing.T) {
			Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
				m.Form()
				h, old, next := m.Hosts[0], served("db", 1), served("db", 1)
				change(&old, &next)
				m.Apply(old)
				m.AwaitReady(time.Minute, "db", 1) // a new leader may wait for reports first
				Sleep(10 * time.Second)
				next.Update.Deadline = 6 * intent.Second
				m.Apply(next)
				for range 10 {
					Sleep(3 * time.Second)
					for _, s := range m.History().Running("db") {
						h.Kernel().Exit(s.Copy, 1)
					}
				}
				if st, err := m.Status(t.Context(), "db"); err != nil || st.State != topology.AppHeld || !strings.Contains(st.Why, field) {
					t.Errorf("after the failure: %+v, %v", st, err)
				}
				err := h.Post(t.Context(), "/v1/apps/db/rollback", nil, api.RollbackRequest{}, nil)
				if api.CodeOf(err) != api.CodeRejected || !strings.Contains(fmt.Sprint(err), field) {
					t.Errorf("rollback: %v", err)
				}
				m.Apply(old)
				m.AwaitReady(time.Minute, "db", 1)
			})
		})
	}
}
