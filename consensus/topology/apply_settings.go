package topology

import (
	"github.com/ganglion-mesh/ganglion/intent"
)

// settingsEditor applies the commands that create the mesh or change its settings.
type settingsEditor struct {
	state *State
	tx    *txn
}

func (ed *settingsEditor) initializeMesh(f Found) *Rejected {
	switch {
	case ed.state.meshID != "":
		return reject(RejectConflict, "found mesh %q: this is already mesh %q (%s)", f.Name, ed.state.meshName, ed.state.meshID)
	case f.MeshID == "" || len(f.MeshID) > MaxID:
		return reject(RejectInvalid, "found mesh %q: mesh id must have 1 to %d bytes", f.Name, MaxID)
	case len(f.CACert) > maxKeyBytes || len(f.CAKey) > maxKeyBytes || len(f.GossipKey) > maxKeyBytes:
		return reject(RejectLimit, "found mesh %q: a key has more than %d bytes", f.Name, maxKeyBytes)
	}
	if err := intent.CheckName(f.Name); err != nil {
		return reject(RejectInvalid, "found mesh: %v", err)
	}
	ed.state.era, ed.state.meshID, ed.state.meshName = 1, f.MeshID, f.Name
	ed.state.trust = Trust{CACert: f.CACert, CAKey: f.CAKey, GossipKey: f.GossipKey}
	ed.tx.markAllHostsChanged() // assignments include the mesh id
	return nil
}

func (ed *settingsEditor) setLevel(c SetLevel) *Rejected {
	if c.Level > ed.state.level {
		if c.Level >= AccessLevel {
			ed.tx.markAllHostsChanged() // hosts learn the mesh's feature level from their assignments
		}
		ed.state.level, ed.tx.changed = c.Level, true
		for _, a := range ed.state.Apps() {
			ed.tx.updatePlacedCount(a.Spec.Name)
		}
	}
	return nil
}

func (ed *settingsEditor) thaw(c Thaw) *Rejected {
	if c.By != "" {
		if err := intent.CheckName(c.By); err != nil {
			return reject(RejectInvalid, "thaw: %v", err)
		}
	}
	if len(c.User) > maxBy {
		return reject(RejectInvalid, "thaw: the requester's name has %d bytes, the limit is %d", len(c.User), maxBy)
	}
	if c.Epoch > ed.state.lastThaw.Epoch {
		ed.state.lastThaw, ed.tx.changed = c, true
	}
	return nil
}

func (ed *settingsEditor) setRebalance(c SetRebalance) *Rejected {
	if why := c.Rebalance.whyInvalid(); why != "" {
		return reject(RejectInvalid, "set rebalance: %s", why)
	}
	if c.Rebalance != ed.state.rebalance {
		ed.tx.addSettingFact(SettingRebalance, ed.state.rebalance.String(), c.Rebalance.String())
		ed.state.rebalance, ed.tx.changed = c.Rebalance, true
	}
	return nil
}

func (ed *settingsEditor) setReflexStage(c SetReflexStage) *Rejected {
	if why := c.ReflexStage.whyInvalid(); why != "" {
		return reject(RejectInvalid, "set reflex_stage: %s", why)
	}
	if c.ReflexStage != ed.state.reflexStage {
		ed.tx.addSettingFact(SettingReflexStage, ed.state.reflexStage.String(), c.ReflexStage.String())
		ed.state.reflexStage, ed.tx.changed = c.ReflexStage, true
	}
	return nil
}
