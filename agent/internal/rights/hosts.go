package rights

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

func isHostSettingsChange(ch intent.Change) bool { return ch.Kind == intent.ChangeHost }

// CheckHostBlocks lets only administrators change "host" declarations, which configure the agents.
func (c Caller) CheckHostBlocks(changes []intent.Change) error {
	i := slices.IndexFunc(changes, isHostSettingsChange)
	if i < 0 || c.IsAdmin() {
		return nil
	}
	return AsAdmin.deniedf("%s host block %q: only administrators may", changes[i].Op, clip.Text(changes[i].Name))
}

// CheckRepairConsent lets only administrators give the consent of local_repair.
func (c Caller) CheckRepairConsent(st *state.State, intents intent.Intents) error {
	if c.IsAdmin() {
		return nil
	}
	if declaration, found := state.FindNewRepairConsent(st, intents); found {
		return AsAdmin.deniedf("declare %s: only administrators may, because of local_repair", clip.Text(declaration))
	}
	return nil
}
