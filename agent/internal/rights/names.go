package rights

import (
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// HasProjectPrefix reports whether a name follows a project's naming scheme. For the project "shop", both "shop" and "shop-db"
// do.
func HasProjectPrefix(project, name string) bool {
	return name == project || strings.HasPrefix(name, project+"-")
}

// Names decides which names of apps and secrets belong to the projects of an operator, where the state does not record it.
// A name belongs to the known project with the longest prefix, so "staging-eu-web" is not a name of "staging" if there is a
// project "staging-eu".
type Names struct {
	op    api.Operator
	state *state.State
	known func() map[string]bool
	uses  func() map[string][]state.SecretUse
}

// NamesOf returns the Names of an operator. It computes nothing until that is needed.
func NamesOf(op api.Operator, st *state.State) Names {
	return Names{
		op: op, state: st,
		known: sync.OnceValue(func() map[string]bool { return knownProjects(st) }),
		uses:  sync.OnceValue(func() map[string][]state.SecretUse { return state.SecretUses(st) }),
	}
}

// knownProjects returns the projects that have an app or a secret, or that a token names.
func knownProjects(st *state.State) map[string]bool {
	known := map[string]bool{}
	for _, app := range st.Apps() {
		known[app.Set] = true
	}
	for _, secret := range state.SecretsOf(st).All() {
		known[secret.Set] = true
	}
	for _, t := range st.Tokens() {
		if t.IsOperatorToken() {
			for _, g := range t.Terms.Rights.GrantsAt(topology.CanRead) {
				known[g.Project] = true
			}
		}
	}
	return known
}

// prefixesOf returns the projects that a name could belong to, the shortest first.
func prefixesOf(name string) (projects []string) {
	for i := range name {
		if name[i] == '-' && i > 0 {
			projects = append(projects, name[:i])
		}
	}
	return append(projects, name)
}

// knownProjectOf returns the known project with the longest prefix of a name, or "".
func (n Names) knownProjectOf(name string) string {
	for _, project := range slices.Backward(prefixesOf(name)) {
		if n.known()[project] {
			return project
		}
	}
	return ""
}

// mayTake reports whether the operator may give a name to a new app or secret of a project.
func (n Names) mayTake(project, name string) bool {
	if !n.op.CoversProject(project) || !HasProjectPrefix(project, name) {
		return false
	}
	known := n.knownProjectOf(name)
	return len(known) <= len(project) || n.op.CoversProject(known)
}

// ProjectOf returns the operator's project that an unused name belongs to, or "".
func (n Names) ProjectOf(name string) string {
	if !n.op.HasProjects() {
		return ""
	}
	for _, project := range append([]string{n.knownProjectOf(name)}, prefixesOf(name)...) {
		if n.mayTake(project, name) {
			return project
		}
	}
	return ""
}

// mayCreate is mayTake for a request that may have named no project, or a wrong one, which another check refuses.
func (n Names) mayCreate(project, name string) bool {
	if n.op.CoversProject(project) {
		return n.mayTake(project, name)
	}
	return n.ProjectOf(name) != ""
}

// withNewApps extends the operator's rights to the apps that a request is about to create in a project. Logs and events are
// stored by app name, so a freely chosen name could expose those of someone else's deleted app.
func (n Names) withNewApps(project string, apps []intent.App) api.Operator {
	op := n.op
	op.Apps = slices.Clone(op.Apps)
	for _, app := range apps {
		if _, exists := n.state.App(app.Name); !exists && n.mayCreate(project, app.Name) {
			op.Apps = append(op.Apps, app.Name)
		}
	}
	return op
}

// newAppError says why the operator may not give a name to a new app of a project.
func (n Names) newAppError(project, app string) error {
	if HasProjectPrefix(project, app) {
		return api.Errorf(api.CodeDenied, "declare app %s: the name belongs to project %s, which operator %s may not write; rename the app",
			clip.Text(app), n.knownProjectOf(app), n.op.Name)
	}
	return api.Errorf(api.CodeDenied, "declare app %s: the name of a new app of operator %s must be %s or begin with %[3]s-; rename the app",
		clip.Text(app), n.op.Name, clip.Text(project))
}
