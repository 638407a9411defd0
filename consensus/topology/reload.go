package topology

import (
	"cmp"
	"maps"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Reload marks a placement whose version differs from the previous one only in secrets that
// need no restart. The host replaces the files of the running process, and reports the process
// under the new generation. The rollout then judges it like a restarted copy.
type Reload struct {
	Since uint64 `json:"since"` // processes of this generation and later ones can continue
	// Signal is the last generation that changed a secret with on_change = signal. A process of
	// an earlier generation gets SIGHUP.
	Signal uint64 `json:"signal,omitempty"`
}

// reloadOf returns the Reload of next, which replaces old. It is zero if the copy has to restart.
func reloadOf(a App, old, next Placement) Reload {
	to := a.Versions[next.Version]
	if len(to.Secrets) == 0 || old.Version == next.Version || a.IsJob() || old.Stopped || next.Stopped ||
		old.Host != next.Host || old.Generation < a.RestartAt || !maps.Equal(old.Ports, next.Ports) {
		return Reload{}
	}
	r := Reload{Since: cmp.Or(old.Reload.Since, old.Generation), Signal: old.Reload.Signal}
	reloaded := bound(a.assigned(old.Version), func(name string, version int) int {
		use := to.Secrets[name]
		switch {
		case use.Version == version || use.OnChange == intent.OnChangeRestart:
			return version
		case use.OnChange == intent.OnChangeSignal:
			r.Signal = next.Generation
		}
		return use.Version
	})
	if !sameStored(reloaded, a.assigned(next.Version)) {
		return Reload{}
	}
	return r
}
