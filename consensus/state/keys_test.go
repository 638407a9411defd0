package state_test

import (
	"bytes"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestRotationOfTheGossipKey(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	old, key := w.State.Trust().GossipKey, bytes.Repeat([]byte{7}, GossipKeyBytes)
	begin := Command{RotateGossip: &RotateGossipKey{Key: key}}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: AccessLevel}})
	if a := w.State.AssignmentsOf("h1"); a.Level != AccessLevel || a.Index != w.Index {
		t.Errorf("the host does not learn the level: %+v", a)
	}
	w.Refuse(RejectInvalid, Command{RotateGossip: &RotateGossipKey{Key: key[1:]}})
	w.Refuse(RejectConflict, Command{RotateGossip: &RotateGossipKey{}})
	for i, step := range []struct {
		cmd            Command
		phase          GossipPhase
		primary, other []byte
	}{
		{begin, GossipInstall, old, key},
		{Command{RotateGossip: &RotateGossipKey{After: 1}}, GossipUse, key, old},
		{Command{RotateGossip: &RotateGossipKey{After: 2}}, GossipSteady, key, nil},
	} {
		w.Must(step.cmd)
		w.Refuse(RejectConflict, step.cmd) // as by a second leader
		tr, a := w.State.Trust(), w.State.AssignmentsOf("h1")
		if r := tr.Rotation; r.Phase() != step.phase || r.Generation() != 2 || !bytes.Equal(tr.GossipKey, step.primary) || !bytes.Equal(r.Other, step.other) {
			t.Errorf("phase %s: got %+v", step.phase, tr)
		}
		if a.GossipStep != uint64(i+1) || a.Index != w.State.Revision() {
			t.Errorf("phase %s: the host does not learn the step: %+v", step.phase, a)
		}
		bare := w.State.WithoutSecrets()
		if bytes.Contains(SnapshotOf(t, bare), key) {
			t.Errorf("phase %s: a snapshot without keys has the key", step.phase)
		}
		whole, _ := bare.WithKeys(tr)
		if read, err := Read(bytes.NewReader(SnapshotOf(t, whole))); err != nil || !reflect.DeepEqual(read.Trust(), tr) {
			t.Errorf("phase %s: a snapshot loses the keys: %v", step.phase, err)
		}
	}
	before := w.State.Trust()
	w.Must(Command{Restore: new(newWorld(t).State.ToRestoreCommand())})
	if !reflect.DeepEqual(before, w.State.Trust()) {
		t.Error("a restore takes the gossip key back")
	}
}
