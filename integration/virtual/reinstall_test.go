package virtual

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A host that joins under the name of a removed one counts at once, so the mesh does not
// shrink to one voter.
func TestReinstalledHostDoesNotShrinkTheVoterSet(t *testing.T) {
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
		m.forceRemove(h)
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
