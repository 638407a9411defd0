package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestAgentWithLostIdentityKeepsItsDataAndExplains: an agent that finds the data of a mesh and no identity removes
// nothing, and says how the host is enrolled anew.
func TestAgentWithLostIdentityKeepsItsDataAndExplains(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	h.stop(t)
	aside := h.cfg.DataDir + ".identity"
	if err := os.Rename(filepath.Join(h.cfg.DataDir, dirIdentity), aside); err != nil {
		t.Fatal(err)
	}
	_, err := New(h.cfg)
	if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "ganglion remove h1 --force") {
		t.Fatalf("without an identity: %v", err)
	}
	if err := os.Rename(aside, filepath.Join(h.cfg.DataDir, dirIdentity)); err != nil {
		t.Fatal(err)
	}
	h.run(t)
	if m := awaitMesh(t, h); m.Revision == 0 {
		t.Errorf("the mesh is lost: %+v", m)
	}
}
