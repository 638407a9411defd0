package control

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// moveCopy moves a copy to another host, with its volumes and its $STATE_DIR.
func (ctl *Control) moveCopy(ctx context.Context, tx *transaction, req OnCopies[api.MoveRequest]) (api.MoveResponse, error) {
	app, n := req.App, req.N
	st, obs, err := ctl.observedStateWithNeeds(ctx, tx, func(s *state.State) state.Inquiry {
		return state.Inquiry{Needs: s.NeedsOfApp(app), Hosts: []string{req.Body.Host}}
	})
	if err != nil {
		return api.MoveResponse{}, err
	}
	key, err := copyToMove(st, app, n)
	if err != nil {
		return api.MoveResponse{}, err
	}
	if err := tx.caller.CheckCoversGroup(st, "move", app); err != nil {
		return api.MoveResponse{}, err
	}
	if _, ok := st.Host(req.Body.Host); !ok {
		return api.MoveResponse{}, api.Errorf(api.CodeNotFound, "move %s: no host %q in mesh %s (ganglion hosts)", key, req.Body.Host, st.MeshName())
	}
	if why := planner.WhyCopyCannotMoveTo(st, obs, key, req.Body.Host); why != "" {
		// The refusal names another host, which must have the app's program too.
		ctl.cfg.Inspector.Inspect(ctx, state.Inquiry{Needs: st.NeedsOfApp(app)})
		why = cmp.Or(planner.WhyCopyCannotMoveTo(st, tx.observe(st), key, req.Body.Host), why)
		return api.MoveResponse{}, api.Errorf(api.CodeRejected, "move %s: host %s is ruled out: %s", key, req.Body.Host, why)
	}

	// The host with the copy's data must be available, unless the user has asked to start with empty volumes.
	from, _ := st.Placement(key)
	a, _ := st.App(app)
	hasData := a.KeepsData()
	if g := st.ColocationGroup(app); g != nil {
		if homes := st.DataLocationsOf(g); len(homes) > 0 && !st.DataHostIsGone(homes[0].Home) {
			hasData, from.Host = true, homes[0].Host
		}
	}
	if hasData && !req.Body.Empty && from.Host != "" && from.Host != req.Body.Host && !obs.Hosts[from.Host].Alive {
		remedies := planner.RemediesFor(st, obs, findMirroredCopyInGroup(st, key), req.Body.Host)
		return api.MoveResponse{}, api.Errorf(api.CodeRejected, "move %s: host %s has its data and is off; start that host%s", key, from.Host, remedies)
	}
	h, ok := a.DataLocation(key.N)
	if g := st.ColocationGroup(app); !ok && g != nil && len(st.DataLocationsOf(g)) > 0 {
		h, ok = st.DataLocationsOf(g)[0].Home, true
	}
	if ok && st.DataHostIsGone(h) && !req.Body.Empty && !req.Body.Restore {
		return api.MoveResponse{}, api.Errorf(api.CodeRejected, "move %s: its data is on host %s, which is not in the mesh%s",
			key, h.Host, planner.RemediesFor(st, obs, key, req.Body.Host))
	}

	move := state.MoveCopy{App: app, N: key.N, Host: req.Body.Host, Empty: req.Body.Empty, Restore: req.Body.Restore}
	switch files := planner.FindFilesOutsideVolumes(st, obs, key); {
	case req.Body.Empty && files.Any && !hasData && !ok:
		move.Empty, move.LeavesFiles = false, true
	case !req.Body.Empty && !req.Body.Restore && files.Mount != "" && from.Host != req.Body.Host:
		return api.MoveResponse{}, api.Errorf(api.CodeRejected, "move %s: %s; or add --empty to leave all its data behind", key, files.Mount)
	}

	left := slices.DeleteFunc(ctl.dataOutsideVolumes(st, app), func(d topology.AppData) bool {
		return d.Host != from.Host || d.Host == req.Body.Host || d.MovesWithCopy() && !req.Body.Empty
	})
	res, err := tx.commit(ctx, state.Command{MoveCopy: &move})
	return api.MoveResponse{
		Revision: res.Revision, Copy: key.String(), From: from.Host, To: req.Body.Host, Left: left,
		Group: appGroupMembers(st, app), Warning: planner.QuorumRiskWarningForMove(st, obs, key, req.Body.Host),
	}, err
}

// appGroupMembers returns the apps in the group of an app, or nil.
func appGroupMembers(state *state.State, app string) []string {
	if g := state.ColocationGroup(app); g != nil {
		return g.Apps
	}
	return nil
}

// findMirroredCopyInGroup chooses a copy that has a mirror from among the apps that must run on the same host as the given copy.
// It prefers the given copy, and also falls back to it if none has a mirror.
func findMirroredCopyInGroup(st *state.State, key topology.CopyKey) topology.CopyKey {
	g := st.ColocationGroup(key.App)
	if g == nil {
		return key
	}
	homes := slices.DeleteFunc(st.DataLocationsOf(g), func(h state.CopyDataLocation) bool { return len(h.Holders) == 0 })
	if len(homes) == 0 || slices.ContainsFunc(homes, func(h state.CopyDataLocation) bool { return h.Key() == key }) {
		return key
	}
	return homes[0].Key()
}

// copyToMove returns copy n, or the only copy of the app if n is nil.
func copyToMove(state *state.State, app string, n *int) (topology.CopyKey, error) {
	a, ok := state.App(app)
	if !ok {
		return topology.CopyKey{}, api.Errorf(api.CodeNotFound, "move app %q: no such app in mesh %s (ganglion status)", app, state.MeshName())
	}
	if n != nil {
		return topology.CopyKey{App: app, N: *n}, nil
	}

	if state.ColocationGroup(app) != nil { // the whole group moves together, so any copy of the app will do
		for _, p := range state.PlacementsOf(app) {
			if !p.Surge {
				return p.Key(), nil
			}
		}
		return topology.CopyKey{App: app}, nil
	}

	if a.Spec.PerHost && !slices.ContainsFunc(a.Homes, state.DataHostIsGone) {
		return topology.CopyKey{}, api.Errorf(api.CodeInvalid, "move app %s: it has a copy on every host (per_host)", app)
	}
	numbers := map[int]bool{}
	for _, p := range state.PlacementsOf(app) {
		if !p.Surge && !a.Spec.PerHost {
			numbers[p.N] = true
		}
	}
	if len(numbers) == 0 {
		for _, h := range a.Homes { // no copy is placed, so consider those whose data is on a removed host
			if !a.Spec.PerHost || state.DataHostIsGone(h) {
				numbers[h.N] = true
			}
		}
	}

	var names []string
	for n := range numbers {
		names = append(names, topology.CopyKey{App: app, N: n}.String())
	}
	slices.Sort(names)
	switch len(names) {
	case 0:
		return topology.CopyKey{}, api.Errorf(api.CodeRejected, "move app %s: no copy of it is placed (ganglion status %s)", app, app)
	case 1:
		var key topology.CopyKey
		return key, key.UnmarshalText([]byte(names[0]))
	}
	return topology.CopyKey{}, api.Errorf(api.CodeInvalid, "move app %s: it has %d copies; name one of %s",
		app, len(names), strings.Join(names[:min(len(names), 10)], ", "))
}
