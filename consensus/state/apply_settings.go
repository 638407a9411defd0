package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// settingsEditor applies the commands that create the mesh or change its settings.
type settingsEditor struct {
	state *State
	tx    *txn
}

func (ed *settingsEditor) initializeMesh(c InitializeMesh) *topology.Rejected {
	switch {
	case ed.state.meshID != "":
		return reject(topology.RejectConflict, "found mesh %q: this is already mesh %q (%s)", c.Name, ed.state.meshName, ed.state.meshID)
	case c.MeshID == "" || len(c.MeshID) > MaxID:
		return reject(topology.RejectInvalid, "found mesh %q: mesh id must have 1 to %d bytes", c.Name, MaxID)
	case len(c.CACert) > maxKeyBytes || len(c.CAKey) > maxKeyBytes || len(c.GossipKey) > maxKeyBytes:
		return reject(topology.RejectLimit, "found mesh %q: a key has more than %d bytes", c.Name, maxKeyBytes)
	}
	if err := syntax.CheckName(c.Name); err != nil {
		return reject(topology.RejectInvalid, "found mesh: %v", err)
	}
	ed.state.era, ed.state.meshID, ed.state.meshName = 1, c.MeshID, c.Name
	ed.state.trust = Trust{CACert: c.CACert, CAKey: c.CAKey, GossipKey: c.GossipKey}
	ed.tx.markAllHostsChanged() // assignments include the mesh id
	return nil
}

func (ed *settingsEditor) raiseMeshLevel(c RaiseFeatureLevel) *topology.Rejected {
	if c.Level > ed.state.level {
		if c.Level >= AccessLevel {
			ed.tx.markAllHostsChanged() // hosts learn the mesh level from their assignments
		}
		reachesWriterLevel := ed.state.level < WriterLevel && c.Level >= WriterLevel
		before := *ed.state
		ed.state.level, ed.tx.changed = c.Level, true
		for _, a := range ed.state.Apps() {
			if reachesWriterLevel {
				ed.tx.setApp(before.appAtWriterLevel(a))
			}
			ed.tx.updatePlacedCount(a.Spec.Name)
		}
	}
	return nil
}

func (ed *settingsEditor) thaw(c Thaw) *topology.Rejected {
	if c.By != "" {
		if err := syntax.CheckName(c.By); err != nil {
			return reject(topology.RejectInvalid, "thaw: %v", err)
		}
	}
	if len(c.User) > maxBy {
		return reject(topology.RejectInvalid, "thaw: the requester's name has %d bytes, the limit is %d", len(c.User), maxBy)
	}
	if c.Epoch > ed.state.lastThaw.Epoch {
		ed.state.lastThaw, ed.tx.changed = c, true
	}
	return nil
}

func (ed *settingsEditor) setRebalance(c SetRebalance) *topology.Rejected {
	if why := c.Rebalance.whyInvalid(); why != "" {
		return reject(topology.RejectInvalid, "set rebalance: %s", why)
	}
	if c.Rebalance != ed.state.rebalance {
		ed.tx.queueSettingChangeEvent(SettingRebalance, ed.state.rebalance.String(), c.Rebalance.String())
		ed.state.rebalance, ed.tx.changed = c.Rebalance, true
	}
	return nil
}

func (ed *settingsEditor) setStagePolicy(c SetRuleRolloutPolicy) *topology.Rejected {
	if why := c.ReflexStage.whyInvalid(); why != "" {
		return reject(topology.RejectInvalid, "set reflex_stage: %s", why)
	}
	if c.ReflexStage != ed.state.stagePolicy {
		ed.tx.queueSettingChangeEvent(SettingReflexStage, ed.state.stagePolicy.String(), c.ReflexStage.String())
		ed.state.stagePolicy, ed.tx.changed = c.ReflexStage, true
	}
	return nil
}
