package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Reload marks a placement whose version differs from the previous one only in secrets and files that
// need no restart. The host replaces the files of the running process, and reports the process
// under the new generation. The rollout then judges it like a restarted copy.
type Reload struct {
	Since uint64 `json:"since"` // the oldest generation whose process can keep running without a restart
	// Signal tells the host whether to send SIGHUP: it does if the process is on a generation lower than this value. It is
	// the generation of the latest change to a secret or file that has on_change = signal.
	Signal uint64 `json:"signal,omitempty"`
}

// planInPlaceReload returns how a running copy can switch from the old placement to the next one without a restart. The result is
// zero if the copy has to restart.
func planInPlaceReload(a App, old, next Placement) Reload {
	newSpec := a.Versions[next.Version]
	if len(newSpec.Secrets)+len(newSpec.Files) == 0 || old.Version == next.Version || a.IsJob() || old.Stopped || next.Stopped ||
		old.Host != next.Host || old.Generation < a.RestartAt || !maps.Equal(old.Ports, next.Ports) {
		return Reload{}
	}

	// Apply the changes that need no restart to the old version. The copy can reload only if the result equals the new
	// version.
	r := Reload{Since: cmp.Or(old.Reload.Since, old.Generation), Signal: old.Reload.Signal}
	reloaded := a.specForHost(old.Version)
	reloaded.Secrets = maps.Clone(reloaded.Secrets)
	for name, oldSecret := range reloaded.Secrets { // order does not matter
		use := newSpec.Secrets[name]
		switch {
		case use.Version == oldSecret.Version || use.OnChange == intent.OnChangeRestart:
			continue
		case use.OnChange == intent.OnChangeSignal || secretChangeNeedsSIGHUP(newSpec.Files, name):
			r.Signal = next.Generation
		}
		oldSecret.Version = use.Version
		reloaded.Secrets[name] = oldSecret
	}

	reloaded.Files = maps.Clone(reloaded.Files)
	for key, was := range reloaded.Files { // order does not matter
		f := newSpec.Files[key]
		if f.OnChange != intent.OnChangeSignal && f.OnChange != intent.OnChangeNone || f.Writable != was.Writable {
			continue
		}
		if was.OnChange = f.OnChange; f != was && f.OnChange == intent.OnChangeSignal {
			r.Signal = next.Generation
		}
		reloaded.Files[key] = f
	}

	if !sameEncoding(reloaded, a.specForHost(next.Version)) {
		return Reload{}
	}
	return r
}

// secretChangeNeedsSIGHUP reports whether a file with on_change = signal holds the value of a secret.
func secretChangeNeedsSIGHUP(files map[string]intent.File, secret string) bool {
	for _, f := range files { // order does not matter
		if f.OnChange == intent.OnChangeSignal && slices.Contains(f.Secrets(), secret) {
			return true
		}
	}
	return false
}
