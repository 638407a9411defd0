package admit

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// NeedsLink reports whether the apps may send traffic through the link between hosts.
func NeedsLink(in intent.Intents, st *state.State) bool {
	return slices.ContainsFunc(in.Apps, func(a intent.App) bool { return a.Run.OwnNetwork() }) && len(st.Hosts()) > 1
}

// chosenLinkRisks returns a warning if the apps send their traffic through the unencrypted link that the mesh has already.
func chosenLinkRisks(in intent.Intents, st *state.State) []api.Risk {
	if st.Network().Link != state.LinkVXLAN || !NeedsLink(in, st) {
		return nil
	}
	return []api.Risk{{Kind: api.RiskPlainLink, Text: LinkNote(state.LinkVXLAN)}}
}

// NewLinkRisks returns the risk of a mesh that needs its first link, if the kernels of some hosts lack WireGuard.
func NewLinkRisks(withoutWireGuard []string) []api.Risk {
	if len(withoutWireGuard) == 0 {
		return nil
	}
	return api.NewRisks(api.RiskPlainLink, "", fmt.Sprintf("the kernel lacks WireGuard on %s, so %swould not be encrypted; "+
		"install the module wireguard there, or keep such copies off these hosts with ganglion mesh set link=wireguard",
		state.Clip(phrase.List(withoutWireGuard)), linkTraffic))
}

const linkTraffic = `traffic of copies with network = "own" between hosts `

// LinkNote returns a sentence on whether a link encrypts traffic.
func LinkNote(link string) string {
	if link == state.LinkWireGuard {
		return linkTraffic + "is encrypted (link=wireguard)"
	}
	return linkTraffic + "is not encrypted (link=vxlan); if the kernels of all hosts have WireGuard, run: ganglion mesh set link=wireguard"
}

// CheckNetworksExist refuses an app that newly needs a network of its own, if no host can provide one.
func CheckNetworksExist(apps []intent.App, st *state.State, obs state.Observations) error {
	i := slices.IndexFunc(apps, func(a intent.App) bool { return a.Run.OwnNetwork() && !st.SpecOf(a.Name).Run.OwnNetwork() })
	if i < 0 {
		return nil
	}
	var why string
	for h := range st.EachHost() {
		refusal := obs.Hosts[h.Name].NoNetwork
		if refusal == "" || !obs.Hosts[h.Name].Reported {
			return nil
		}
		why = cmp.Or(why, h.Name+": "+string(refusal))
	}
	return api.Errorf(api.CodeRejected, `apply app %s: no host can give its copies a network of their own (%s); `+
		`to let the image listen at all addresses of its host, write network = "host" in run; nothing was changed`, apps[i].Name, why)
}

// NetworkSettingsOf returns the settings of the network of copies.
func NetworkSettingsOf(s api.MeshSettings) state.NetworkSettings {
	return state.NetworkSettings{Range: s.CopyRange, Link: s.Link, Port: s.LinkPort, MTU: s.LinkMTU, Private: s.PrivateRanges}
}
