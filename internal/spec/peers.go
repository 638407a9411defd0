package spec

import "github.com/ganglion-mesh/ganglion/intent"

// Quorum returns how many ready copies a clustered app (one with Port.Peers) needs in order to work, which is
// update.min_ready. It returns 0 for any other app.
func Quorum(a intent.App) int {
	if !a.HasPeers() || a.Copies() == 0 {
		return 0
	}
	return a.Update.MinReady
}
