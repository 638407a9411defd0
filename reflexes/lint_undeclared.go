package reflexes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// DeclaredNames lists the names of the apps, custom senses and hosts of a mesh.
type DeclaredNames struct {
	Apps, Senses []string
	Hosts        []string // nil if the hosts are not known
}

// LintUndeclaredNames reports the apps, senses and hosts that rules refer to, but that the mesh lacks. They are probably typos, but
// may be declared later.
func LintUndeclaredNames(rules []*Rule, mesh DeclaredNames) (found []Finding) {
	for _, r := range rules {
		checkName := func(path, what, name string, declared []string) {
			name, _, _ = strings.Cut(name, "/")
			if name == "" || strings.Contains(name, "*") || slices.Contains(declared, name) {
				return
			}
			fix := "declare it, or correct the name"
			if what == "host" {
				fix = "ganglion hosts lists the names"
			}
			if near := syntax.Nearest(name, declared); near != "" {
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
		for _, name := range expr.NamedSenses(r.source.When + "\n" + r.source.Clear) {
			checkName("when", "sense", name, mesh.Senses)
		}
		for i := range r.Rungs {
			for _, step := range r.Rungs[i].Parts() {
				if r.actsOnApp(step) {
					checkName(r.fieldPathOfStep(step), "app", step.app, mesh.Apps)
				}
			}
		}

		if mesh.Hosts == nil {
			continue
		}
		if r.Scope == ScopePeer {
			checkName("scope", "host", r.pattern, mesh.Hosts)
		}
		for _, name := range r.hostsInCondition() {
			checkName("when", "host", name, mesh.Hosts)
		}
	}
	return found
}

// hostsInCondition returns the names that the rule's condition compares host.name with.
func (r *Rule) hostsInCondition() (names []string) {
	constants, onlyCompared := r.when.ConstantsComparedWith(int(HostName) - 1)
	for _, name := range constants {
		if onlyCompared {
			names = append(names, name.AsString())
		}
	}
	return names
}
