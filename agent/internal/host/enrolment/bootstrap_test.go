package enrolment

import (
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// TestCorruptBootstrapDataIsRejected: a key that a damaged file has changed must not be committed.
func TestCorruptBootstrapDataIsRejected(t *testing.T) {
	id, cmds, err := NewMesh("main", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	if err := CheckBootstrapCommands(id, cmds); err != nil {
		t.Errorf("as found makes them: %v", err)
	}
	for name, spoil := range map[string]func(key []byte){
		"gossip key":    func([]byte) { cmds[0].Found.GossipKey[3] ^= 1 },
		"authority key": func(key []byte) { key[len("-----BEGIN PRIVATE KEY-----\n")+60] ^= 1 },
	} {
		if id, cmds, err = NewMesh("main", "h1", state.Level, trust.HostLife); err != nil {
			t.Fatal(err)
		}
		cmds[0].Found.GossipKey = append([]byte{}, cmds[0].Found.GossipKey...)
		spoil(cmds[0].Found.CAKey)
		if err := CheckBootstrapCommands(id, cmds); !errors.Is(err, durable.ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
