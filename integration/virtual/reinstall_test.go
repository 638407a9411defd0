package virtual

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// A host that joins under the name of a removed one counts at once, so the mesh does not
// shrink to one voter.
func TestReinstalledHostCostsNoOtherVote(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		servers := func() (ids string) {
			for _, h := range m.Hosts[:2] {
				id, _ := os.ReadFile(filepath.Join(h.dataDir(), "raft/raft/server-id")) // none once it is wiped
				ids += string(id)
			}
			return ids
		}
		before, h := servers(), m.Hosts[2]
		h.Crash()
		Sleep(20 * time.Second)
		h.rest()
		forceRemove(m, h)
		if err := os.RemoveAll(h.dataDir()); err != nil {
			t.Fatal(err)
		}
		m.Join(h)
		m.AwaitVoters(time.Minute, 3)
		if after := servers(); after != before {
			t.Errorf("the other hosts had the servers %q, and have %q", before, after)
		}
	})
}

// forceRemove removes a host that does not answer.
func forceRemove(m *Mesh, h *Host) {
	m.t.Helper()
	m.Await(time.Minute, "it is removed", func(ctx context.Context) error {
		var out api.Removal
		if err := m.Up()[0].Post(ctx, "/v1/hosts/"+h.Name+"/remove", nil, api.RemoveRequest{Force: true}, &out); err != nil || out.Done {
			return err
		}
		return errors.New(out.Waiting)
	})
}
