package admit

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// UsedSecrets filters values down to the secrets that the given apps declare, and returns nil if there are none. It refuses
// a value that is empty or too large.
func UsedSecrets(in intent.Intents, values map[string][]byte) (used map[string][]byte, _ error) {
	for _, app := range in.Apps {
		for _, name := range slices.Sorted(maps.Keys(app.Secrets)) {
			value, given := values[name]
			switch {
			case !given, app.Secrets[name].Certificate != "":
				continue
			case len(value) == 0:
				return nil, api.Invalidf("apply secret %s: its value is empty; give it one, or remove it from app %s", name, app.Name)
			case len(value) > state.MaxSecretBytes:
				return nil, api.Invalidf("apply secret %s: the value has %d bytes, the limit is %d", name, len(value), state.MaxSecretBytes)
			case used == nil:
				used = map[string][]byte{}
			}
			used[name] = value
		}
	}
	return used, nil
}

// EqualSecret reports whether the stored, encrypted value of the named secret equals value.
type EqualSecret func(name string, stored state.SecretValue, value []byte) bool

// PlannedSecrets works out which secret versions the request would store, in the form of PutIntents.Secrets. It encrypts
// nothing. Pass the request's validated declarations, and a callback that compares a new value with a stored one. Without
// the callback, existing secrets are assumed unchanged, with a warning for each.
func PlannedSecrets(r api.ApplyRequest,
	st *state.State, in intent.Intents, equal EqualSecret,
) (planned map[string]state.SecretValue, warnings []string, _ error) {
	used, err := UsedSecrets(in, r.Secrets)
	if len(used) == 0 {
		return nil, nil, err
	}

	planned = map[string]state.SecretValue{}
	for _, name := range slices.Sorted(maps.Keys(used)) {
		x, exists := state.SecretsOf(st).Get(name)
		if exists && equal == nil {
			warnings = append(warnings, "the value of secret "+name+" is not compared; that takes a running mesh, and the right to set secrets")
			continue
		}
		planned[name] = state.SecretValue{Version: x.Last + 1, ID: "planned"}
		for _, v := range x.Values { // reuse the version of an equal stored value, so that copies which have it keep running
			if planned[name].Version != x.Current && equal(name, v, used[name]) {
				planned[name] = state.SecretValue{Version: v.Version}
			}
		}
	}
	return planned, warnings, nil
}
