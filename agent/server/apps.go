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

// postApply declares intents. The command carries the Modified index of each compared app and
// reflex, so it fails if one changes before the commit.
func (s *appsAPI) postApply(r *http.Request, body []byte) (any, error) {
	var req api.ApplyRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	state, err := s.raft.Settled(r.Context())
	if err != nil {
		return nil, err
	}
	if err := checkOwner(r, state, "apply", req.Set, topology.KeysOf(req.Intents)...); err != nil {
		return nil, err
	}
	req.Intents = topology.SecretsOf(state).Bind(state.ExplicitDays(req.Intents))
	return s.declare(r, state, req)
}

// checkOwner refuses a change of a set or of intents that a live program owns.
func checkOwner(r *http.Request, state *topology.State, verb, set string, keys ...string) error {
	if why := state.CheckOwner(verb, set, visible(r, keys, func(key string) string { return key })...); why != nil {
		return mesh.Rejection(why)
	}
	return nil
}

// commitDelete commits the removal of an intent, unless a live program owns it.
func commitDelete(r *http.Request, raft *mesh.RaftSlot, key string, cmd topology.Command) (topology.Result, error) {
	state, err := raft.Settled(r.Context())
	if err == nil {
		err = checkOwner(r, state, "delete", "", key)
	}
	if err != nil {
		return topology.Result{}, err
	}
	return commit(r, raft, cmd)
}

// declare compares a request with a settled state and commits it.
func (s *appsAPI) declare(r *http.Request, state *topology.State, req api.ApplyRequest) (any, error) {
	in, err := api.CheckIntents(req.Intents)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkDeclaration(r, state, req, in), checkTaking(state, req), checkMeshBackups(r, state, in.BackupTargets), CheckPublished(state, s.view.pool.Members, in)); err != nil {
		return nil, err
	}
	next := withHostBlocks(state, req, in)
	if _, err := s.view.checkMounts(r.Context(), state, next, in); err != nil {
		return nil, err
	}
	warnings, err := api.Warnings(in, state.Declared(""))
	if err != nil {
		return nil, err
	}
	far, err := api.Far(in)
	if err != nil {
		return nil, err
	}
	put := topology.PutIntents{Intents: in, Set: req.Set, Prune: req.Prune, Expect: map[string]uint64{}, At: time.Now().Unix(), Far: far}
	put.Keep, put.AwaitData = req.Keep, req.AwaitData
	if put.Secrets, err = s.secrets.sealed(r, state, req, in); err != nil {
		return nil, err
	} else if put.Secrets != nil {
		in = put.Bound(state)
		put.Intents = in
	}
	if why := topology.CheckDependencies(state, put); why != nil {
		return nil, mesh.Rejection(why)
	}
	changes := append([]intent.Change{}, topology.Changes(state, put)...)
	if err := checkHostBlocks(r, changes); err != nil {
		return nil, err
	}
	resp := api.ApplyResponse{Revision: state.Revision(), Changes: changes, Versions: map[string]string{}, Warnings: warnings}
	obs := topology.SupposeSettings(next, s.view.leader.Observations(state))
	resp.HostWarnings = hostWarnings(r, in, next, obs)
	resp.BackupWarnings = api.BackupWarnings(in, state, obs)
	resp.EarlierData = planner.EarlierData(state, obs, in)
	resp.Ready = planner.StayReady(state, obs, topology.WhatIf{Put: &put})
	resp.LinkWarnings = api.LinkWarnings(in, state)
	resp.WorkerWarnings = topology.WorkerWarnings(state, obs, in, changes)
	if obs.Settled { // else some labels are not known yet
		resp.UnknownLabels = api.UnknownLabels(in, obs)
	}
	resp.UnknownLabels = append(resp.UnknownLabels, api.UnknownPlaces(in, state)...)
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
	resp.Revision, resp.Data = res.Revision, s.view.removedData(state, changes)
	s.stagedBy(res.Revision, &resp)
	resp.Dangling = s.danglingSince(state)
	return resp, nil
}

// stagedBy adds the reflexes that an apply has staged to resp.
func (s *appsAPI) stagedBy(index uint64, resp *api.ApplyResponse) {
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

// danglingSince describes the dependencies that have lost their app or port since a state.
func (s *appsAPI) danglingSince(before *topology.State) (out []string) {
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
			err = permitRemoval(operatorAt(r, state), state, name)
		}
		if err != nil {
			return nil, err
		}
	}
	data := s.view.removedData(before, gone)
	res, err := commitDelete(r, s.raft, name, topology.Command{DeleteApp: &topology.DeleteApp{Name: name}})
	if err != nil {
		return nil, err
	}
	return api.ApplyResponse{Revision: res.Revision, Changes: gone, Data: data, Dangling: s.danglingSince(before)}, nil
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
		if node := s.raft.Node(); node != nil && s.allDone(node.State(), app, n) {
			cmd = topology.Command{RestartApp: &topology.RestartApp{App: app, N: n}}
		}
	case "restart":
		cmd.RestartApp = &topology.RestartApp{App: app, N: n}
	default:
		return nil, api.Errorf(api.CodeNotFound, "act on app %s: no such action %q", app, r.PathValue("verb"))
	}
	res, err := commit(r, s.raft, cmd)
	return api.ApplyResponse{Revision: res.Revision}, err
}

// postPlan previews an apply, or the loss or drain of hosts. It uses the state and observations
// of one instant.
func (s *appsAPI) postPlan(r *http.Request, body []byte) (any, error) {
	var req api.ApplyRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	in, err := api.CheckIntents(req.Intents)
	if err != nil {
		return nil, err
	}
	state, obs, err := s.view.instant(r.Context())
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkPlan(r, state, req, in), CheckPublished(state, s.view.pool.Members, in)); err != nil {
		return nil, err
	}
	next := withHostBlocks(state, req, in)
	if waited, err := s.view.checkMounts(r.Context(), state, next, in); err != nil {
		return nil, err
	} else if waited {
		obs = s.view.leader.Observations(state)
	}
	what, err := req.WhatIf(state.ExplicitDays(in), s.view.voterNames())
	if err != nil {
		return nil, err
	}
	var uncompared []string
	if what.Put != nil {
		if what.Put.Secrets, uncompared, err = s.secrets.planned(r, state, req, in); err != nil {
			return nil, err
		}
	}
	preview := planner.Plan(state, obs, what)
	if preview.Err != nil {
		return nil, mesh.Rejection(preview.Err)
	}
	preview.Data, preview.Left = s.view.removedData(state, preview.Changes), s.view.leftBy(state, preview)
	obs = topology.SupposeSettings(next, obs)
	preview.Warnings = slices.Concat(preview.Warnings, hostWarnings(r, in, next, obs), planner.EarlierData(state, obs, in), uncompared, api.UnknownLabels(in, obs), api.UnknownPlaces(in, state), api.BackupWarnings(in, state, obs), api.LinkWarnings(in, state))
	for _, p := range state.Programs() {
		if len(req.Lose)+len(req.Drain) > 0 && !p.Paused {
			preview.Warnings = append(preview.Warnings, "this plan leaves out what the live program "+p.Set+" would do; rehearse it with plan --live")
		}
	}
	found, err := api.Warnings(in, state.Declared(""))
	for _, f := range found {
		preview.Warnings = append(preview.Warnings, api.WarningText(f))
	}
	return visiblePreview(r, preview), err
}

// checkPlan refuses a plan that the caller may not make, or whose apply a live program forbids.
func checkPlan(r *http.Request, state *topology.State, req api.ApplyRequest, in intent.Intents) error {
	if err := checkDeclaration(r, state, req, in); err != nil {
		return err
	}
	for _, host := range slices.Concat(req.Lose, req.Drain) {
		if _, ok := state.Host(host); !ok {
			return api.Errorf(api.CodeNotFound, "plan: no host %q in mesh %s (ganglion hosts)", host, state.MeshName())
		}
	}
	return cmp.Or(checkOwner(r, state, "apply", req.Set, topology.KeysOf(in)...), checkTaking(state, req))
}

// postSecretRollout declares the apps as they are, with the current values of some secrets.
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

// postScale declares an app as it is, with another count.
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
	if err := checkOwner(r, state, "scale", "", name); err != nil {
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
	return intentsIn(r, state)
}

// intentsIn returns the declarations that the query of r selects.
func intentsIn(r *http.Request, state *topology.State) (any, error) {
	q := r.URL.Query()
	name, version := q.Get("name"), q.Get("version")
	if name == "" {
		return visibleIntents(r, state.Declared(q.Get("set"))), nil
	}
	if err := checkCovered(r, "show", name); err != nil {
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
