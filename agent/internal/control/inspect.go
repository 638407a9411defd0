package control

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// Inspector asks hosts whether they can run programs, have files in directories, and have WireGuard.
type Inspector interface {
	Inspect(context.Context, state.Inquiry) (hostsWithFiles map[string][]string)
	HostsWithoutWireGuard(ctx context.Context, hosts []string) []string
}

func (ctl *Control) inspectHost(_ context.Context, _ *transaction, req peerapi.InspectRequest) (peerapi.Inspection, error) {
	return ctl.cfg.Inspect(req), nil
}

// observedStateWithNeeds is observedState after hosts have said whether they meet the needs that ask returns.
func (ctl *Control) observedStateWithNeeds(ctx context.Context, tx *transaction, ask func(*state.State) state.Inquiry) (*state.State, state.Observations, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return nil, state.Observations{}, err
	}
	ctl.cfg.Inspector.Inspect(ctx, ask(st))
	return ctl.observedState(ctx, tx)
}

// observedStateForLeaving is observedState for a request that takes the copies off some hosts.
func (ctl *Control) observedStateForLeaving(ctx context.Context, tx *transaction, hosts ...string) (*state.State, state.Observations, error) {
	return ctl.observedStateWithNeeds(ctx, tx, func(s *state.State) state.Inquiry {
		return state.Inquiry{Needs: s.NeedsOfCopiesOn(hosts...)}
	})
}

// inspectForNewApps asks the hosts about the new apps that have a user of the host or a volume over one of its directories.
// It returns the volumes that would hide files. Readers and confined tokens learn nothing about the files of hosts.
func (ctl *Control) inspectForNewApps(ctx context.Context, caller rights.Caller, st *state.State, apps []intent.App) (hidden []topology.HiddenFiles, asked bool) {
	if has := caller.Rights(); !has.Allows(topology.CanWrite) || has.Confined {
		return nil, false
	}

	var ask state.Inquiry
	var volumes []topology.HiddenFiles
	for _, app := range apps {
		stored, exists := st.App(app.Name)
		over := state.VolumesOverHostDirs(app, stored.Spec)
		if !exists && !app.PerHost && (app.Run.User != "" || len(over) > 0) {
			ask.Needs = append(ask.Needs, state.NeedsOf(app))
		}
		volumes = append(volumes, over...)
	}
	for _, volume := range volumes {
		ask.Dirs = append(ask.Dirs, volume.Path)
	}

	hostsWithFiles := ctl.cfg.Inspector.Inspect(ctx, ask)
	for i := range volumes {
		volumes[i].Hosts = hostsWithFiles[volumes[i].Path]
	}
	return slices.DeleteFunc(volumes, func(h topology.HiddenFiles) bool { return len(h.Hosts) == 0 }), len(ask.Needs) > 0
}
