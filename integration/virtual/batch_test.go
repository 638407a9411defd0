package virtual

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
)

// stopTogether stops two running apps in one batch, after a batch that is refused. It returns the revision of each stop.
func stopTogether(t *testing.T, m *Mesh, first, second string) (uint64, uint64) {
	t.Helper()
	mesh := client.New(hidden.With(client.Config{}, m.Hosts[0].Client))
	awaitRunning := func(count int) {
		t.Helper()
		m.Await(time.Minute, "the processes", func(context.Context) error {
			if a, b := len(m.History().Running(first)), len(m.History().Running(second)); a != count || b != count {
				return fmt.Errorf("%s has %d and %s has %d, want %d each", first, a, second, b, count)
			}
			return nil
		})
	}
	awaitRunning(1)

	refused := mesh.NewBatch("")
	refused.Control(client.Stop, first)
	refused.Control(client.Stop, "none")
	if err := refused.Commit(t.Context()); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("a batch with an unknown app: %v", err)
	}
	Sleep(time.Minute)
	awaitRunning(1)

	batch := mesh.NewBatch("")
	a, b := batch.Control(client.Stop, first), batch.Control(client.Stop, second)
	m.must("stop both", batch.Commit(t.Context()))
	awaitRunning(0)
	return a.Response.Revision, b.Response.Revision
}

func TestStopsOfTwoAppsInOneBatchAreOneRaftLogEntry(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("db", 1), App("web", 1))
		if a, b := stopTogether(t, m, "web", "db"); a != b || a == 0 {
			t.Errorf("the stops have the revisions %d and %d", a, b)
		}
	})
}

// An agent repeats a request when the leader changes before it has answered.
func TestRetriedBatchRequestGetsTheOriginalResponse(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("db", 1), App("web", 1))
		restarts := []api.Operation{{Action: api.BatchRestart, Target: "db"}, {Action: api.BatchRestart, Target: "web"}}
		for count := 1; count <= len(restarts); count++ { // a single command has a log entry of its own
			var first, again api.BatchResponse
			for _, resp := range []*api.BatchResponse{&first, &again} {
				m.must("restart", m.Hosts[0].PostOnce(t.Context(), "/v1/batch", fmt.Sprint("key", count), api.BatchRequest{Operations: restarts[:count]}, resp))
				Sleep(time.Minute)
			}
			if len(first.Results) != count || !reflect.DeepEqual(first, again) {
				t.Errorf("the answers are %s and %s", first.Results, again.Results)
			}
		}
	})
}
