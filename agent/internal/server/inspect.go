package server

import (
	"context"
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// Inspector asks hosts whether they can run programs, and have files in directories.
type Inspector interface {
	Inspect(context.Context, state.Inquiry) (hostsWithFiles map[string][]string)
}

// inspectAPI answers the leader's questions about this host.
type inspectAPI struct {
	inspect func(peerapi.InspectRequest) peerapi.Inspection
}

func (a *inspectAPI) postInspect(_ *http.Request, body []byte) (any, error) {
	var req peerapi.InspectRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	return a.inspect(req), nil
}

// observedStateWithNeeds is observedState after hosts have said whether they meet the needs that ask returns.
func (v *leaderView) observedStateWithNeeds(ctx context.Context, ask func(*state.State) state.Inquiry) (*state.State, state.Observations, error) {
	st, err := v.raft.LinearizableState(ctx)
	if err != nil {
		return nil, state.Observations{}, err
	}
	v.inspector.Inspect(ctx, ask(st))
	return v.observedState(ctx)
}

// observedStateForLeaving is observedState for a request that takes the copies off some hosts.
func (v *leaderView) observedStateForLeaving(ctx context.Context, hosts ...string) (*state.State, state.Observations, error) {
	return v.observedStateWithNeeds(ctx, func(s *state.State) state.Inquiry {
		return state.Inquiry{Needs: s.NeedsOfCopiesOn(hosts...)}
	})
}

// inspectForNewApps asks the hosts about the new apps that have a user of the host or a volume over one of its directories.
// It returns the volumes that would hide files. Readers and confined tokens learn nothing about the files of hosts.
func (v *leaderView) inspectForNewApps(r *http.Request, st *state.State, apps []intent.App) (hidden []topology.HiddenFiles, asked bool) {
	if rights := rightsOf(r); !rights.Allows(topology.CanWrite) || rights.Confined {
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

	hostsWithFiles := v.inspector.Inspect(r.Context(), ask)
	for i := range volumes {
		volumes[i].Hosts = hostsWithFiles[volumes[i].Path]
	}
	return slices.DeleteFunc(volumes, func(h topology.HiddenFiles) bool { return len(h.Hosts) == 0 }), len(ask.Needs) > 0
}
