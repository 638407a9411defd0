package admit

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// LinkWarnings returns the text of LinkNote as a warning if the given apps may send unencrypted traffic between hosts.
func LinkWarnings(in intent.Intents, st *state.State) []string {
	usesOwnNetwork := slices.ContainsFunc(in.Apps, func(a intent.App) bool { return a.Run.OwnNetwork() })
	if link := st.Network().Link; usesOwnNetwork && link != state.LinkWireGuard && len(st.Hosts()) > 1 {
		return []string{api.LinkNote(link)}
	}
	return nil
}
