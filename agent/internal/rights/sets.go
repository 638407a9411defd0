package rights

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// ownsProject reports whether a project, a group of apps that are applied together, belongs entirely to the operator. The
// operator needs rights to every app in it. The token must also name the project, or an app with the project's name as its
// prefix.
func ownsProject(op api.Operator, state *state.State, project string) bool {
	named := op.CoversProject(project) || !op.HasProjects() && slices.ContainsFunc(op.Apps, func(app string) bool { return HasProjectPrefix(project, app) })
	return project != "" && named && !slices.ContainsFunc(state.DeclarationsInSet(project).Apps, func(a intent.App) bool { return !op.Holds(a.Name) })
}

// authorizeProjectMembership restricts which project an operator may put apps into. A token for projects cannot put them
// into others. A token restricted to unprivileged apps cannot add them to someone else's project, because the apps of a
// project share a network.
func authorizeProjectMembership(op api.Operator, state *state.State, project string, apps []intent.App) error {
	for _, app := range apps {
		oldProject, exists := state.SetOf(app.Name)
		switch {
		case exists && (project == "" || project == oldProject):
		case op.HasProjects() && !op.CoversProject(project):
			return api.Errorf(api.CodeDenied, "declare app %s: operator %s may only %s; say %s", app.Name, op.Name, op.Rights, projectFlag(op))
		case !op.HasProjects() && op.Confined && project != "" && !ownsProject(op, state, project):
			return deniedError(op, "add app "+app.Name+" to the project "+clip.Text(project))
		}
	}
	return nil
}

// projectFlag returns the flag of an apply that names the project of a token.
func projectFlag(op api.Operator) string {
	if op.Set != "" {
		return "--set " + op.Set
	}
	return "-p with a project that it may write"
}

// mayPrune reports whether an operator with limited rights may prune a project, which deletes its declarations that the
// request omits. The operator needs rights to all of its declarations except the kept ones. The token must be for the
// project as a whole: with a token for named apps, someone else's app could join the project before the commit.
func mayPrune(op api.Operator, st *state.State, project string, keptKeys []string) bool {
	foreign := func(key string) bool { return !op.Covers(key) && !slices.Contains(keptKeys, key) }
	return op.CoversProject(project) && !slices.ContainsFunc(state.KeysOf(st.DeclarationsInSet(project)), foreign)
}

// unchangedDeclarations lists the keys of the declarations that a token may repeat, although it may not change them.
func unchangedDeclarations(op api.Operator, st *state.State, req api.ApplyRequest, intents intent.Intents) []string {
	return append(unchangedNonAppDeclarations(op, st, req.Set, intents), unchangedPrivilegedApps(op, st, req, intents.Apps)...)
}

// unchangedNonAppDeclarations lists the backup targets, webhooks and host settings that a request contains but does not
// change. A token limited to some apps may submit those, so that a CI pipeline can reapply a file that an administrator has
// applied first. Backup targets and webhooks count only within the operator's own project.
func unchangedNonAppDeclarations(op api.Operator, st *state.State, project string, intents intent.Intents) (keys []string) {
	keys = state.RepeatedHostBlocks(st, intents)
	if len(intents.BackupTargets)+len(intents.Notifies) == 0 || !op.CoversProject(project) && !ownsProject(op, st, project) {
		return keys
	}
	add := func(one intent.Intents) {
		key := state.KeysOf(one)[0]
		stored, _ := st.DeclarationByKey(key)
		newJSON, _ := json.Marshal(one) // cannot fail, because these declarations have only strings and numbers
		oldJSON, _ := json.Marshal(stored)
		if owner, _ := st.SetOf(key); project != "" && owner == project && bytes.Equal(newJSON, oldJSON) {
			keys = append(keys, key)
		}
	}
	for i := range intents.BackupTargets {
		add(intent.Intents{BackupTargets: intents.BackupTargets[i : i+1]})
	}
	for i := range intents.Notifies {
		add(intent.Intents{Notifies: intents.Notifies[i : i+1]})
	}
	return keys
}

// VisibleSetsForName is VisibleSets for a caller that only resolves a name. If the caller may see an app of that name, the
// result has only that app and those of the project of the same name, and marks no set as partial.
func (c Caller) VisibleSetsForName(st *state.State, name string) api.Sets {
	app, declared := st.AppEntry(name)
	if !declared || !c.Rights().Covers(name) {
		return c.VisibleSets(st)
	}
	apps := []api.SetApp{admit.SetAppOf(app)}
	for e := range st.EachAppOfProject(name) {
		if e != app && c.Rights().Covers(e.Spec.Name) {
			apps = append(apps, admit.SetAppOf(e))
		}
	}
	slices.SortFunc(apps, func(a, b api.SetApp) int { return strings.Compare(a.App, b.App) })
	return api.Sets{Apps: apps}
}

// VisibleSets returns the apps that the caller may see with their sets, and marks the sets that have other apps too.
func (c Caller) VisibleSets(state *state.State) api.Sets {
	sets := admit.SetsIn(state)
	for _, a := range sets.Apps {
		if a.Set != "" && !c.Rights().Covers(a.App) && !slices.Contains(sets.Partial, a.Set) {
			sets.Partial = append(sets.Partial, a.Set)
		}
	}
	sets.Apps = Visible(c, sets.Apps, func(a api.SetApp) string { return a.App })
	sets.Partial = slices.DeleteFunc(sets.Partial, func(set string) bool {
		return !slices.ContainsFunc(sets.Apps, func(a api.SetApp) bool { return a.Set == set })
	})
	return sets
}
