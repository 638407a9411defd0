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
		return []string{LinkNote(link)}
	}
	return nil
}

// LinkNote returns a sentence on whether the overlay link encrypts traffic. link is "" if the mesh has not chosen one yet.
func LinkNote(link string) string {
	const traffic = `traffic of copies with network = "own" between hosts `
	switch link {
	case state.LinkWireGuard:
		return traffic + "is encrypted (link=wireguard)"
	case state.LinkVXLAN:
		return traffic + "is not encrypted (link=vxlan); if the kernels of all hosts have WireGuard, run: ganglion mesh set link=wireguard"
	}
	return traffic + "is encrypted only if the kernels of all hosts have WireGuard; to require that, run: ganglion mesh set link=wireguard"
}

// NetworkSettingsOf returns the settings of the network of copies.
func NetworkSettingsOf(s api.MeshSettings) state.NetworkSettings {
	return state.NetworkSettings{Range: s.CopyRange, Link: s.Link, Port: s.LinkPort, MTU: s.LinkMTU}
}
