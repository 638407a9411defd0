package state

import (
	"bytes"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// GossipKeyBytes is the size of a new gossip key.
const GossipKeyBytes = 32

// GossipRotation is the progress of the gossip key rotation. Hosts encrypt with Trust.GossipKey, and also accept Other.
type GossipRotation struct {
	Step  uint64 `json:"step"`            // number of phase changes over all rotations; 0 before the first rotation
	Other []byte `json:"other,omitempty"` // a second key that hosts accept during a rotation, but do not send with
}

// Phase returns the present phase.
func (r GossipRotation) Phase() topology.GossipPhase {
	return [...]topology.GossipPhase{topology.GossipSteady, topology.GossipInstall, topology.GossipUse}[r.Step%3]
}

// Generation returns the number of the newest key. The first key of a mesh is 1.
func (r GossipRotation) Generation() uint64 { return (r.Step+2)/3 + 1 }

// RotateGossipKey is the command that drives a rotation of the gossip encryption key. With a new key, it starts a rotation.
// Without one, it moves the running rotation to its next phase. The After field must then equal GossipRotation.Step, so that
// a duplicate command cannot advance twice.
type RotateGossipKey struct {
	Key   []byte `json:"key,omitempty"`
	After uint64 `json:"after,omitempty"`
}

func (ed *settingsEditor) rotateGossipKey(c RotateGossipKey) *topology.Rejected {
	t := ed.state.trust
	phase, generation := t.Rotation.Phase(), t.Rotation.Generation()
	var description string
	switch begins := len(c.Key) > 0; {
	case ed.state.meshID == "":
		return reject(topology.RejectConflict, "rotate gossip key: there is no mesh yet")
	case begins && phase != topology.GossipSteady:
		return reject(topology.RejectConflict, "rotate gossip key: the rotation to key %d has not ended; see ganglion keys status", generation)
	case begins && (len(c.Key) != GossipKeyBytes || bytes.Equal(c.Key, t.GossipKey)):
		return reject(topology.RejectInvalid, "rotate gossip key: want a new key of %d bytes", GossipKeyBytes)
	case begins:
		t.Rotation.Other, description = c.Key, fmt.Sprintf("install key %d", generation+1)
	case phase == topology.GossipSteady || c.After != t.Rotation.Step:
		return reject(topology.RejectConflict, "rotate gossip key: step %d is not under way", c.After)
	case phase == topology.GossipInstall:
		t.GossipKey, t.Rotation.Other, description = t.Rotation.Other, t.GossipKey, fmt.Sprintf("use key %d", generation)
	default:
		t.Rotation.Other, description = nil, fmt.Sprintf("retire key %d", generation-1)
	}

	t.Rotation.Step++
	ed.state.trust = t
	ed.tx.queueSettingChangeEvent(SettingGossipKey, "", description)
	ed.tx.markAllHostsChanged() // hosts learn the rotation's progress from their assignments
	return nil
}
