package topology

import (
	"bytes"
	"reflect"
	"testing"
)

func TestRotationOfTheGossipKey(t *testing.T) {
	w := newWorld(t)
	w.enrol("h1")
	old, key := w.state.Trust().GossipKey, bytes.Repeat([]byte{7}, GossipKeyBytes)
	begin := Command{RotateGossip: &RotateGossip{Key: key}}
	if ThisRelease().Fits(begin, AccessLevel-1) == nil {
		t.Error("a rotation is proposed below its level")
	}
	w.must(Command{SetLevel: &SetLevel{Level: AccessLevel}})
	if a := w.state.AssignmentsOf("h1"); a.Level != AccessLevel || a.Index != w.index {
		t.Errorf("the host does not learn the level: %+v", a)
	}
	w.refuse(RejectInvalid, Command{RotateGossip: &RotateGossip{Key: key[1:]}})
	w.refuse(RejectConflict, Command{RotateGossip: &RotateGossip{}})
	for i, step := range []struct {
		cmd            Command
		phase          GossipPhase
		primary, other []byte
	}{
		{begin, GossipInstall, old, key},
		{Command{RotateGossip: &RotateGossip{After: 1}}, GossipUse, key, old},
		{Command{RotateGossip: &RotateGossip{After: 2}}, GossipSteady, key, nil},
	} {
		w.must(step.cmd)
		w.refuse(RejectConflict, step.cmd) // as by a second leader
		tr, a := w.state.Trust(), w.state.AssignmentsOf("h1")
		if r := tr.Rotation; r.Phase() != step.phase || r.Generation() != 2 || !bytes.Equal(tr.GossipKey, step.primary) || !bytes.Equal(r.Other, step.other) {
			t.Errorf("phase %s: got %+v", step.phase, tr)
		}
		if a.GossipStep != uint64(i+1) || a.Index != w.state.Revision() {
			t.Errorf("phase %s: the host does not learn the step: %+v", step.phase, a)
		}
		bare := w.state.WithoutSecrets()
		if bytes.Contains(snapshot(t, bare), key) {
			t.Errorf("phase %s: a snapshot without keys has the key", step.phase)
		}
		whole, _ := bare.WithKeys(tr)
		if read, err := Read(bytes.NewReader(snapshot(t, whole))); err != nil || !reflect.DeepEqual(read.Trust(), tr) {
			t.Errorf("phase %s: a snapshot loses the keys: %v", step.phase, err)
		}
	}
	before := w.state.Trust()
	w.must(Command{Restore: new(newWorld(t).state.Restoration())})
	if !reflect.DeepEqual(before, w.state.Trust()) {
		t.Error("a restore takes the gossip key back")
	}
}
