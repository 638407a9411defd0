package reflexes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// DeclaredNames lists the names of the apps and custom sensors that are declared in a mesh.
type DeclaredNames struct{ Apps, Senses []string }

// LintUndeclaredNames reports the apps and sensors that rules refer to, but that the mesh does not declare. They are probably typos, but
// may be declared later.
func LintUndeclaredNames(rules []*Rule, mesh DeclaredNames) (found []Finding) {
	for _, r := range rules {
		checkName := func(path, what, name string, declared []string) {
			name, _, _ = strings.Cut(name, "/")
			if name == "" || strings.Contains(name, "*") || slices.Contains(declared, name) {
				return
			}
			fix := "declare it, or correct the name"
			if near := intent.Nearest(name, declared); near != "" {
				fix = fmt.Sprintf("did you mean %s?", near)
			}
			found = append(found, Finding{
				Rule: r.Name, App: r.App, Kind: LintUnknown, Path: path, Why: fmt.Sprintf("there is no %s %q", what, name), Fix: fix,
			})
		}
		switch r.Scope {
		case ScopeCopy, ScopeApp:
			checkName("scope", "app", r.pattern, mesh.Apps)
		case ScopeSense:
			checkName("scope", "sense", r.pattern, mesh.Senses)
		}
		for i := range r.Rungs {
			if step := &r.Rungs[i]; step.op.onApp && r.SystemdUnitOfStep(step) == "" {
				checkName(r.fieldPathOfStep(step), "app", step.app, mesh.Apps)
			}
		}
	}
	return found
}
