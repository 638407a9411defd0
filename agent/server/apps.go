package server

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// appsAPI declares and changes apps, at the leader.
type appsAPI struct {
	self *mesh.Self
	raft *mesh.RaftSlot
	view *leaderView

	packages *packagesAPI
	backups  *backups.Keeper
	secrets  *secretsAPI
}

// postApply declares intents. The command carries the Modified index of each app and reflex that was compared, so it
// fails if one of them changes before the commit.
func (s *appsAPI) postApply(r *http.Request, body []byte) (any, error) {
	var req api.ApplyRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	if err := checkNotOwnedByLiveProgram(r, state, "apply", req.Set, topology.KeysOf(req.Intents)...); err != nil {
		return nil, err
	}
	req.Intents = topology.SecretsOf(state).Bind(state.ExplicitDays(req.Intents))
	return s.declare(r, state, req)
}

// checkNotOwnedByLiveProgram refuses a change of a set or of intents that a live program owns.
func checkNotOwnedByLiveProgram(r *http.Request, state *topology.State, verb, set string, keys ...string) error {
	if why := state.CheckOwner(verb, set, filterVisible(r, keys, func(key string) string { return key })...); why != nil {
		return mesh.Rejection(why)
	}
	return nil
}

// commitDelete commits the removal of an intent, unless a live program owns it.
func commitDelete(r *http.Request, raft *mesh.RaftSlot, key string, cmd topology.Command) (topology.Result, error) {
	state, err := raft.Settled(r.Context())
	if err == nil {
		err = checkNotOwnedByLiveProgram(r, state, "delete", "", key)
	}
	if err != nil {
		return topology.Result{}, err
	}
	return commit(r, raft, cmd)
}

// declare checks an apply request, compares it with state and commits the changes. state must come from a linearizable read.
func (s *appsAPI) declare(r *http.Request, state *topology.State, req api.ApplyRequest) (any, error) {
	admitted, err := s.admit(r, state, req)
	if err != nil {
		return nil, err
	}

	in := admitted.in
	far, err := api.Far(in)
	if err != nil {
		return nil, err
	}
	put := topology.PutIntents{Intents: in, Set: req.Set, Prune: req.Prune, Expect: map[string]uint64{}, At: time.Now().Unix(), Far: far}
	put.Keep, put.AwaitData = req.Keep, req.AwaitData
	if put.Secrets, err = s.secrets.encryptChangedSecrets(r, state, req, in); err != nil {
		return nil, err
	} else if put.Secrets != nil {
		in = put.Bound(state)
		put.Intents = in
	}

	if why := topology.CheckDependencies(state, put); why != nil {
		return nil, mesh.Rejection(why)
	}
	changes := append([]intent.Change{}, topology.Changes(state, put)...)

	obs := s.view.leader.Observations(state)
	admitted.in = in
	resp, err := admitted.warnings(r, state, obs)
	if err != nil {
		return nil, err
	}
	obs = topology.SupposeSettings(admitted.withBlocks, obs)
	resp.Revision, resp.Changes, resp.Versions = state.Revision(), changes, map[string]string{}
	resp.Unguarded = topology.Unguarded(state, changes)
	resp.Ready = planner.StayReady(state, obs, topology.WhatIf{Put: &put})
	resp.WorkerWarnings = topology.WorkerWarnings(state, obs, in, changes)
	for _, app := range in.Apps {
		resp.Versions[app.Name] = state.VersionOf(app)
	}

	for _, key := range topology.KeysOf(in) {
		put.Expect[key] = state.ModifiedOf(key)
	}
	put.Differs = topology.DiffersIn(changes)
	cmd := topology.Command{PutIntents: &put}

	// An unchanged declaration can still change its set, or retry a halted rollout.
	if _, res := state.Apply(state.Revision()+1, cmd); res.Err == nil && !res.Changed {
		return resp, nil
	} else if parted := planner.PartedVolumes(state, in); res.Err == nil && len(parted) > 0 && !req.PartVolumes {
		return nil, &api.Error{Code: api.CodeRejected, Parted: parted, Message: "apply: " + parted[0].String() + "; to go on anyway, see ganglion plan and say --yes"}
	}

	res, err := commit(r, s.raft, cmd)
	if err != nil {
		return nil, err
	}
	resp.Revision, resp.Data = res.Revision, s.view.dataOfRemovedApps(state, changes)
	s.addStagedReflexes(res.Revision, &resp)
	resp.Dangling = s.newlyBrokenDependencies(state)
	return resp, nil
}

// addStagedReflexes adds to resp the reflexes whose staged rollout began with the apply at index.
func (s *appsAPI) addStagedReflexes(index uint64, resp *api.ApplyResponse) {
	node := s.raft.Node()
	if node == nil {
		return
	}
	state := node.State()
	for _, st := range state.Stages() {
		if st.Begun == index {
			resp.Staged, resp.Stage = append(resp.Staged, st.Rule), state.ReflexStage().String()
		}
	}
}

// newlyBrokenDependencies describes the dependencies between apps that were intact in before, and have now lost their app
// or port.
func (s *appsAPI) newlyBrokenDependencies(before *topology.State) (out []string) {
	node := s.raft.Node()
	if node == nil {
		return nil
	}
	state := node.State()
	for _, a := range state.Apps() {
		for _, line := range topology.Dangling(state, a.Spec) {
			if !slices.Contains(topology.Dangling(before, a.Spec), line) {
				out = append(out, line)
			}
		}
	}
	return out
}

// deleteApp removes an app. Its status shows when the copies are gone.
func (s *appsAPI) deleteApp(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("app")
	gone := []intent.Change{{Op: intent.OpRemove, Kind: intent.ChangeApp, Name: name}}
	before := topology.New()
	if node := s.raft.Node(); node != nil {
		before = node.State()
	}

	if rightsOf(r).Scoped() {
		state, err := s.raft.Settled(r.Context())
		if err == nil {
			err = permitAppRemoval(operatorWithCurrentApps(r, state), state, name)
		}
		if err != nil {
			return nil, err
		}
	}

	data := s.view.dataOfRemovedApps(before, gone)
	res, err := commitDelete(r, s.raft, name, topology.Command{DeleteApp: &topology.DeleteApp{Name: name}})
	if err != nil {
		return nil, err
	}
	return api.ApplyResponse{Revision: res.Revision, Changes: gone, Data: data, Dangling: s.newlyBrokenDependencies(before)}, nil
}

// postAppVerb stops, starts or restarts an app or, with ?copy=N, one copy.
func (s *appsAPI) postAppVerb(r *http.Request, _ []byte) (any, error) {
	app := r.PathValue("app")
	n, err := copyNumber(r)
	if err != nil {
		return nil, err
	}

	var cmd topology.Command
	switch r.PathValue("verb") {
	case "stop":
		cmd.SetRunning = &topology.SetRunning{App: app, N: n, Stopped: true}
	case "start":
		cmd.SetRunning = &topology.SetRunning{App: app, N: n}
		if node := s.raft.Node(); node != nil && s.allCopiesDone(node.State(), app, n) {
			cmd = topology.Command{RestartApp: &topology.RestartApp{App: app, N: n}}
		}
	case "restart":
		cmd.RestartApp = &topology.RestartApp{App: app, N: n}
	case "dismiss":
		cmd.Dismiss = &topology.Dismiss{App: app}
	default:
		return nil, api.Errorf(api.CodeNotFound, "act on app %s: no such action %q", app, r.PathValue("verb"))
	}
	res, err := commit(r, s.raft, cmd)
	return api.ApplyResponse{Revision: res.Revision}, err
}

// postPlan previews an apply, or the loss or drain of hosts. It uses one consistent view of the state and the observations.
func (s *appsAPI) postPlan(r *http.Request, body []byte) (any, error) {
	var req api.ApplyRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, obs, err := s.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	if err := checkNotOwnedByLiveProgram(r, state, "apply", req.Set, topology.KeysOf(req.Intents)...); err != nil {
		return nil, err
	}
	admitted, err := s.admit(r, state, req)
	if err = cmp.Or(err, checkHostsExist(state, slices.Concat(req.Lose, req.Drain))); err != nil {
		return nil, err
	}
	if admitted.waited {
		obs = s.view.leader.Observations(state)
	}

	in := admitted.in
	what, err := req.WhatIf(state.ExplicitDays(in), s.view.voterNames())
	if err != nil {
		return nil, err
	}
	var uncompared []string
	if what.Put != nil {
		if what.Put.Secrets, uncompared, err = s.secrets.planSecretChanges(r, state, req, in); err != nil {
			return nil, err
		}
	}

	preview := planner.Plan(state, obs, what)
	if preview.Err != nil {
		return nil, mesh.Rejection(preview.Err)
	}
	preview.Data, preview.Left = s.view.dataOfRemovedApps(state, preview.Changes), s.view.dataLeftByPlan(state, preview)
	warnings, err := admitted.warnings(r, state, obs)
	preview.Warnings = slices.Concat(preview.Warnings, uncompared, warningLines(warnings), topology.Unguarded(state, preview.Changes))
	for _, p := range state.Programs() {
		if len(req.Lose)+len(req.Drain) > 0 && !p.Paused {
			preview.Warnings = append(preview.Warnings, "this plan leaves out what the live program "+p.Set+" would do; rehearse it with plan --live")
		}
	}
	return visiblePreview(r, preview), err
}

func checkHostsExist(state *topology.State, hosts []string) error {
	for _, host := range hosts {
		if _, ok := state.Host(host); !ok {
			return api.Errorf(api.CodeNotFound, "plan: no host %q in mesh %s (ganglion hosts)", host, state.MeshName())
		}
	}
	return nil
}

// postSecretRollout declares the apps again, unchanged except for the current values of the named secrets.
func (s *appsAPI) postSecretRollout(r *http.Request, body []byte) (any, error) {
	var req api.SecretRolloutRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	in, why := topology.WithCurrentSecrets(state, req.Names)
	if why != nil {
		return nil, mesh.Rejection(why)
	}
	return s.declare(r, state, api.ApplyRequest{Intents: in})
}

// postScale declares an app again, unchanged except for its count of copies.
func (s *appsAPI) postScale(r *http.Request, body []byte) (any, error) {
	var req api.ScaleRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}

	name := r.PathValue("app")
	app, ok := state.App(name)
	if !ok {
		return nil, api.Errorf(api.CodeNotFound, "scale app %q: no such app in mesh %s (ganglion status)", name, s.self.MeshName())
	}
	if kind := app.Spec.Kind(); kind != intent.KindReplicated {
		return nil, api.Errorf(api.CodeInvalid, "scale app %s: it is declared as %s, which has no count", name, kind)
	}
	if err := checkNotOwnedByLiveProgram(r, state, "scale", "", name); err != nil {
		return nil, err
	}

	spec := app.Spec
	spec.Count = &req.Count
	return s.declare(r, state, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{spec}}})
}

// getIntents returns the intents in the form that apply takes. ?set= selects a set, and ?name=
// one app, or KIND/NAME such as reflex/NAME. ?version= picks a version from the history of that app.
func (s *appsAPI) getIntents(r *http.Request, _ []byte) (any, error) {
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	return intentsMatchingQuery(r, state)
}

// intentsMatchingQuery returns the declarations that the query of r selects.
func intentsMatchingQuery(r *http.Request, state *topology.State) (any, error) {
	q := r.URL.Query()
	name, version := q.Get("name"), q.Get("version")
	if name == "" {
		return visibleIntents(r, state.Declared(q.Get("set"))), nil
	}
	if err := checkCoveredByRights(r, "show", name); err != nil {
		return nil, err
	}

	if name == topology.IngressKey {
		return intent.Intents{Ingress: new(topology.IngressOf(state))}, nil
	}
	if kind, own, ok := strings.Cut(name, "/"); ok {
		switch in, exists := state.DeclaredAs(name); {
		case exists:
			return in, nil
		case kind == intent.ChangeReflex:
			return nil, api.Errorf(api.CodeNotFound, "find reflex %q: mesh %s has no such reflex outside of apps (ganglion reflex list)", own, state.MeshName())
		case kind == intent.ChangeSense:
			return nil, api.Errorf(api.CodeNotFound, "find sense %q: no such sense in mesh %s", own, state.MeshName())
		case kind == intent.ChangeBackupTarget:
			return nil, mesh.Rejection(topology.UnknownBackupTarget("find", own))
		case kind == intent.ChangeHost:
			return nil, mesh.Rejection(topology.UnknownHostBlock("find", own))
		case kind == intent.ChangeNotify:
			return nil, mesh.Rejection(topology.UnknownNotify("find", own))
		}
	}

	app, ok := state.App(name)
	if !ok {
		return nil, api.Errorf(api.CodeNotFound, "find app %q: no such app in mesh %s (ganglion status)", name, state.MeshName())
	}
	spec := app.Spec
	if version != "" {
		if spec, ok = app.Versions[version]; !ok {
			return nil, api.Errorf(api.CodeNotFound, "find version %q of app %s: it is not kept; ganglion history %s lists those that are", version, name, name)
		}
	}
	return intent.Intents{Apps: []intent.App{spec}}, nil
}
