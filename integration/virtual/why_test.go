package virtual

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// The causes of a copy's state lead back, across hosts, to an intent or to an event of a host.
// This also works without a leader.
func TestWhyTracesBackToTheRootCause(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("web", 1))
		m.AwaitReady(20*time.Second, "web", 1)
		why := func(h *Host, name string, want ...string) {
			t.Helper()
			m.Await(10*time.Second, "why "+name, func(ctx context.Context) error {
				var told api.Why
				q := url.Values{}
				if name == "web" {
					q.Set("copy", "0")
				}
				if err := h.Get(ctx, "/v1/why/"+name, q, &told); err != nil {
					return err
				}
				var kinds []string
				for _, e := range told.Events {
					kinds = append(kinds, e.Kind())
				}
				if len(kinds) > 0 && kinds[0] == "host.suspect" { // the leader may miss a host's reports before gossip gives it up
					kinds = kinds[1:]
				}
				if !slices.Equal(kinds, want) {
					return errors.New("told: " + strings.Join(kinds, ", "))
				}
				return nil
			})
		}
		any := m.Up()[0]
		why(any, "web", "intent.applied", "app.placed", "app.started", "app.ready")

		st, err := m.Status(t.Context(), "web")
		if err != nil {
			t.Fatal(err)
		}
		lost := m.Host(st.Copies[0].Host)
		lost.Crash()
		m.AwaitReady(40*time.Second, "web", 1)
		up := m.Up()
		why(up[0], "web", "host.failed", "app.moved", "app.started", "app.ready")
		why(up[1], lost.Name, "host.failed")

		m.Isolate(up[0]) // the host has no leader, and lists the hosts that it cannot ask
		var told api.Why
		if err := up[0].Get(t.Context(), "/v1/why/web", nil, &told); err != nil || !slices.Contains(told.Missing, up[1].Name) {
			t.Errorf("cut off: %+v, %v", told, err)
		}
	})
}
