package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestCLISaysThatASingletonWithDataWaitsForItsLostHost(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Count, db.Singleton, db.Volumes = nil, true, map[string]intent.Volume{"data": {}}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 1)
		home := m.History().Running("db")[0].Host
		expect(t, m, 2, "until the host is back", "", "plan --lose "+home)
		m.Host(home).Crash()
		m.Await(time.Minute, "the loss is seen", func(context.Context) error {
			got, _ := onMesh(t, m, "", "status", "db")
			if !strings.Contains(got.out, " lost ") {
				return errors.New(got.out)
			}
			return nil
		})
		expect(t, m, 0, "waits for "+home+", which has its data", "", "status db")
		expect(t, m, 0, "waits for "+home+", which has its data", "", "why db")
	})
}

func TestFailedFirstVersionSuggestsNoRollback(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := virtual.App("web", 1)
		app.Run.Command = []string{"exit", "1"}
		expect(t, m, 1, "is held", declared(t, app, "1"), "apply -")
		m.Await(time.Minute, "the event", func(context.Context) error {
			if got, _ := onMesh(t, m, "", "why", "web"); !strings.Contains(got.out, "rollout.web.held") || strings.Contains(got.out, "rollback") {
				return errors.New(got.out)
			}
			return nil
		})
	})
}
