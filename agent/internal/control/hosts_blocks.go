package control

import (
	"context"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// repairWarnings warns of the hosts on which the local_repair of a new or changed rule has no effect.
func repairWarnings(intents intent.Intents, st *state.State, obs state.Observations) []string {
	if _, found := state.FindNewRepairConsent(st, intents); !found {
		return nil
	}
	var refusing []string
	for h := range st.EachHost() {
		if o := obs.Hosts[h.Name]; o.Reported && o.Settings == nil {
			refusing = append(refusing, h.Name)
		}
	}
	if len(refusing) == 0 {
		return nil
	}
	return []string{"local_repair has no effect on " + phrase.List(refusing) + "; " + takeBlocksAdvice}
}

const takeBlocksAdvice = "write allow_host_blocks = true into agent.hcl there and restart the agent, or run ganglion add HOST"

func (ctl *Control) deleteHostBlock(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeHost, name, state.Command{DeleteHostBlock: &state.DeleteHostBlock{Name: name}})
}

// stateWithNewHostSettings returns the state as it would be if only the request's "host" declarations, which configure the
// agents, were applied.
func stateWithNewHostSettings(st *state.State, req api.ApplyRequest, intents intent.Intents) *state.State {
	return state.WithHostBlocks(st, state.PutIntents{Intents: intents, Set: req.Set, Prune: req.Prune})
}

// hostWarnings returns warnings about the host settings in a request: settings that some host will ignore, and apps that
// will lose access to a mounted host path. The given state and observations must already reflect the new settings.
func hostWarnings(caller rights.Caller, intents intent.Intents, newState *state.State, obs state.Observations) (out []string) {
	for _, block := range intents.Hosts {
		hosts := newState.Hosts
		if h, ok := newState.Host(block.Name); ok {
			hosts = func() []state.Host { return []state.Host{h} }
		} else if block.Name != intent.AllHosts {
			out = append(out, fmt.Sprintf("host %q: the mesh has no such host; the block takes effect when it joins", block.Name))
			continue
		}
		out = append(out, ignoredKeyWarnings(block, hosts(), obs)...)
	}

	for h := range newState.EachHost() {
		paths := obs.Hosts[h.Name].Paths
		if paths == nil || !paths.Supposed {
			continue
		}
		for p := range newState.EachPlacementOn(h.Name) {
			if app, _ := newState.App(p.App); caller.Rights().Covers(p.App) && paths.Refuses(h.Name, app.Versions[p.Version].Mounts).Forbidden {
				out = append(out, fmt.Sprintf("%s mounts a path that is no longer in host_paths of %s, so its present version cannot start there again", p.Key(), h.Name))
			}
		}
	}
	return out
}

func ignoredKeyWarnings(block intent.Host, hosts []state.Host, obs state.Observations) (out []string) {
	var refusing []string
	overriddenOn, keys := map[string][]string{}, state.KeysSetIn(block)
	for _, h := range hosts {
		o := obs.Hosts[h.Name]
		if o.Settings == nil {
			if o.Reported {
				refusing = append(refusing, h.Name)
			}
			continue
		}
		for _, key := range keys {
			if slices.Contains(o.Settings.Own, key) {
				overriddenOn[key] = append(overriddenOn[key], h.Name)
			}
		}
		for name, value := range block.Labels { // order does not matter
			if has, ok := o.OwnLabels[name]; ok && has != value {
				overriddenOn["the label "+name] = append(overriddenOn["the label "+name], h.Name)
			}
		}
	}

	for key, names := range overriddenOn {
		out = append(out, fmt.Sprintf("host %q: agent.hcl sets %s on %s, and wins", block.Name, key, phrase.List(names)))
	}
	slices.Sort(out)
	if len(refusing) > 0 {
		out = append(out, fmt.Sprintf("host %q has no effect on %s; %s", block.Name, phrase.List(refusing), takeBlocksAdvice))
	}
	return out
}

// describeHostSettings shows which of a host's settings are declared centrally, and which come from its local agent.hcl. It
// returns nil for a host that does not accept central settings.
func describeHostSettings(h state.Host, o state.HostObs, waitReason, hostBeingUpdated string) *api.HostSettings {
	if o.Settings == nil && waitReason == "" {
		return nil
	}
	localKeys := state.SourceOf(o.Settings).Own
	declared := slices.DeleteFunc(state.KeysSetIn(h.Settings.Get().Spec), func(key string) bool { return slices.Contains(localKeys, key) })
	if len(o.OwnLabels) > 0 {
		localKeys = append([]string{"labels"}, localKeys...)
	}
	return &api.HostSettings{Declared: declared, Own: localKeys, Waits: waitReason, Turn: hostBeingUpdated == h.Name}
}
