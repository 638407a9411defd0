package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/trust"
)

// TestLostIdentity: an agent that finds the data of a mesh and no identity removes
// nothing, and says how the host is enrolled anew.
func TestLostIdentity(t *testing.T) {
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

// TestCheckFounding: a key that a damaged file has changed must not be committed.
func TestCheckFounding(t *testing.T) {
	id, cmds, err := found("main", "h1", trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	if err := checkFounding(id, cmds); err != nil {
		t.Errorf("as found makes them: %v", err)
	}
	for name, spoil := range map[string]func(key []byte){
		"gossip key":    func([]byte) { cmds[0].Found.GossipKey[3] ^= 1 },
		"authority key": func(key []byte) { key[len("-----BEGIN PRIVATE KEY-----\n")+60] ^= 1 },
	} {
		if id, cmds, err = found("main", "h1", trust.HostLife); err != nil {
			t.Fatal(err)
		}
		cmds[0].Found.GossipKey = append([]byte{}, cmds[0].Found.GossipKey...)
		spoil(cmds[0].Found.CAKey)
		if err := checkFounding(id, cmds); !errors.Is(err, durable.ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
