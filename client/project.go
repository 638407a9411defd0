package client

import (
	"bytes"
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// ProjectOptions say how LoadWith reads a project. All but Name and CopyData are for Compose. They are the flags of ganglion apply.
type ProjectOptions struct {
	// Files are further Compose files, which are merged into the first one in this order. Explicit is set if the first file
	// was named with -f. If either field is set, the default override file is not read.
	Files    []string
	Explicit bool
	Name     string // the project, whose prefix the names get; default for Compose: the value of --set, or else as Compose chooses
	Profiles []string
	EnvFiles []string
	Accept   []string // kinds of risks for Declaration.Accept, and the unsupported Compose keys that may be ignored; "all" is all keys
	CopyData bool     // new volumes get the files of local data directories, and of Docker or podman volumes
	// Convert lets the project take over its apps in the form of release 0.2, which have the plain names of its services.
	// They keep their names and volumes, and restart once. Without Convert, such a project is refused.
	Convert bool
	// Prune says that the apply deletes the apps of services that were removed from the Compose files. Their named volumes
	// can then pass to other services.
	Prune bool
	// AllMounts emits a note on how each mount is converted. By default only new and changed mounts get one.
	// It also emits the notes that ask for no action.
	AllMounts bool
}

// Sets lists each app with its Compose service name and its set, which is the group of apps that it was applied with.
func (c *Client) Sets(ctx context.Context) (api.Sets, error) {
	return get[api.Sets](ctx, c, "/v1/sets", nil)
}

// Sets is like Client.Sets, but also answers when the mesh has no leader.
func (s *Stale) Sets(ctx context.Context) (api.Sets, error) {
	return getStale[api.Sets](ctx, s, "/v1/sets", queryOf())
}

// Sets is like Client.Sets, but the agent or the nearest voter answers from its own state, which may be stale.
func (l Local) Sets(ctx context.Context) (api.Sets, error) {
	return get[api.Sets](ctx, l.client, "/v1/sets", queryOf("stale", api.StaleNow))
}

// SetsForName is Sets for resolving one name. If an app has that name, the answer may be limited to that app and the apps of
// the project of the same name.
func (l Local) SetsForName(ctx context.Context, name string) (api.Sets, error) {
	return get[api.Sets](ctx, l.client, "/v1/sets", queryOf("stale", api.StaleNow, "name", name))
}

// checkProjectName validates Project.Name for declarations in HCL or Go.
func (o LoadOptions) checkProjectName() error {
	if err := syntax.CheckProject(o.Project.Name); err != nil {
		return api.Invalidf("name the project: %v", err)
	}
	if o.Set != "" && o.Set != o.Project.Name {
		return api.Invalidf("name the project: -p %s and --set %s differ; give only -p, or only --set for names without a prefix", o.Project.Name, o.Set)
	}
	return nil
}

// sharesDeclarations reports whether the declaration has host blocks, backup targets or an ingress that belong to no project.
func (d Declaration) sharesDeclarations() bool {
	return d.Prefixed && d.Project == nil && hasSharedDeclarations(d.Intents)
}

func hasSharedDeclarations(in intent.Intents) bool {
	return len(in.Hosts)+len(in.BackupTargets) > 0 || in.Ingress != nil
}

// meshForLoad reads the mesh for one call of LoadWith, at most once.
type meshForLoad struct {
	client  *Client
	path    string
	options LoadOptions

	state     *load.DeployedState
	unchecked error // why state is not that of the running mesh; nil if it is, or if nothing has asked for it
}

func (m *meshForLoad) read(ctx context.Context) (*load.DeployedState, error) {
	if m.state != nil || m.unchecked != nil {
		return m.state, nil
	}
	m.unchecked = api.Invalidf("%s was not loaded for this mesh; load it without Offline and From", m.path)
	switch {
	case m.options.From != nil:
		saved, err := readSnapshot(bytes.NewReader(m.options.From))
		if err != nil {
			return nil, err
		}
		m.state = meshFromState(saved.State)
	case !m.options.Offline:
		if m.state, m.unchecked = m.client.readMeshForProject(ctx); !m.options.lenient {
			return m.state, m.unchecked
		}
	}
	return m.state, nil
}

// undeclaredApps returns the deployed apps of a project that the intents lack.
func (m *meshForLoad) undeclaredApps(project string, in intent.Intents) (names []string) {
	if m.state == nil || project == "" {
		return nil
	}
	for _, a := range m.state.Apps {
		if a.Set == project && !slices.ContainsFunc(in.Apps, func(declared intent.App) bool { return declared.Name == a.Spec.Name }) {
			names = append(names, a.Spec.Name)
		}
	}
	return names
}

// meshFromState reads the apps, secrets and supported features from a saved mesh state. They are needed to translate a
// Compose project into apps.
func meshFromState(st *state.State) *load.DeployedState {
	mesh := &load.DeployedState{SecretSets: map[string]string{}, BelowWriter: st.FeatureLevel() < state.WriterLevel}
	for _, a := range st.Apps() {
		mesh.AddApp(a.Set, a.Spec)
	}
	for _, x := range state.SecretsOf(st).All() {
		mesh.SecretSets[x.Name] = x.Owner()
	}
	return mesh
}

// DeleteSet removes all declarations of a set, such as a Compose project, in one step. As with Client.Delete, hosts keep the
// data for a while, and Change.Wait returns when the copies have ended. An operator who is limited to named apps may call it
// if those are all that the set has.
func (c *Client) DeleteSet(ctx context.Context, set string) (*Change[api.ApplyResponse], error) {
	resp, err := postOnce[api.ApplyResponse](ctx, c, "/v1/apply", api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{}}, Set: set, Prune: true})
	if isCode(err, api.CodeDenied) { // such an operator may not prune, and must name the apps
		resp, err = c.deleteAppsOfSet(ctx, set, err)
	}
	c.warnOfLostProtection(resp)
	return newChange(c, resp, err, removalCondition(removedApps(resp.Changes)))
}

func removedApps(changes []intent.Change) (apps []string) {
	for _, ch := range changes {
		if ch.Kind == intent.ChangeApp && ch.Op == intent.OpRemove {
			apps = append(apps, ch.Name)
		}
	}
	return apps
}

// removalCondition returns the goal that the copies of removed apps have ended.
func removalCondition(apps []string) waitCondition {
	judge := func(_ context.Context, list []AppStatus) progressVerdict {
		return judgeDeletion(slices.DeleteFunc(slices.Clone(list), func(st AppStatus) bool { return !slices.Contains(apps, st.App) }))
	}
	return waitCondition{resultApps: map[string]string{}, source: withLostDeleted, judge: judge, limit: waitLimit{timeout: deleteTimeout}}
}

// deleteAppsOfSet deletes the apps of a set in one batch, and merges the answers. It returns denial if the caller sees no app.
func (c *Client) deleteAppsOfSet(ctx context.Context, set string, denial error) (all api.ApplyResponse, _ error) {
	if set == "" { // an empty selection would be all apps of the mesh
		return all, denial
	}
	in, err := c.Declared(ctx, Selection{Set: set})
	if err != nil || len(in.Apps) == 0 {
		return all, denial
	}

	batch := c.NewBatch(set)
	var changes []*Change[api.ApplyResponse]
	for _, app := range slices.Concat(state.DependencyWaves(in.Apps)...) {
		changes = append(changes, batch.Delete(app))
	}
	if err := batch.send(ctx, false); err != nil {
		return all, err
	}
	for _, change := range changes {
		one := change.Response
		all.Revision = max(all.Revision, one.Revision)
		all.Changes, all.Data = append(all.Changes, one.Changes...), append(all.Data, one.Data...)
		all.AddRisks(one.AllRisks()...)
	}
	return all, nil
}

func (c *Client) warnOfLostProtection(resp api.ApplyResponse) {
	for _, line := range api.TextsOf(resp.AllRisks(), api.RiskUnguarded) {
		c.notifyf(NoticeWarning, "%s", line)
	}
}
