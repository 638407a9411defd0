package naming

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// DeployedApp is an app of the mesh with its project.
type DeployedApp struct {
	Project string
	Spec    intent.App
}

// Scope is the place of declarations in a mesh.
type Scope struct {
	// Project gives the declarations their prefix. If it is empty, only PROJECT/NAME and /NAME are replaced.
	Project string
	// Apps and SecretOwners are what the user may see of the mesh. SecretOwners has the project of each secret.
	Apps         []DeployedApp
	SecretOwners map[string]string
	// Complete is set if Apps has all apps of the project. A reference to a missing one is then refused.
	Complete bool
	// Take allows the project to take over an app that is in no project.
	Take bool
}

// Resolve returns valid declarations as the mesh stores them. Apps, secrets, rules, senses and notify blocks get the project's
// prefix, and each reference gets the name that its object has in the mesh. The error is an *intent.ValidationError.
func (s Scope) Resolve(in intent.Intents) (intent.Intents, error) {
	r := newResolver(s, in.Apps)
	out := rewriteReferences(in, r.resolve)
	for i, a := range in.Apps {
		if len(out.Apps[i].Secrets) < len(a.Secrets) {
			r.fail("app."+a.Name+".secrets", "two blocks name the same secret; keep one")
		}
	}
	if s.Project != "" {
		r.prefixDeclarations(out)
	}
	if len(r.problems) > 0 {
		return in, &intent.ValidationError{Problems: r.problems}
	}
	return out, out.Validate()
}

// ResolveRule replaces PROJECT/NAME and /NAME in a rule, so that it compiles. It knows no mesh.
func ResolveRule(rule intent.Reflex) intent.Reflex {
	return RewriteRule(rule, newResolver(Scope{}, nil).resolve)
}

// FirstQualified returns the first reference of the form PROJECT/NAME or /NAME.
func FirstQualified(in intent.Intents) (first Reference, found bool) {
	rewriteReferences(in, func(ref Reference) string {
		if !found && strings.Contains(ref.Name, "/") {
			first, found = ref, true
		}
		return ref.Name
	})
	return first, found
}

type serviceKey struct{ project, service string }

// resolver holds the state of one call of Scope.Resolve.
type resolver struct {
	Scope
	declared    map[string]bool       // the apps of the files, by their bare names
	rulesInApps map[string]bool       // the rules inside those apps
	projectOf   map[string]string     // of each deployed app
	appOf       map[serviceKey]string // the deployed app of each service
	secretUsers map[string][]string   // the projects whose deployed apps use each secret
	problems    []intent.Problem
}

func newResolver(s Scope, declared []intent.App) *resolver {
	r := &resolver{
		Scope: s, declared: map[string]bool{}, rulesInApps: map[string]bool{},
		projectOf: map[string]string{}, appOf: map[serviceKey]string{}, secretUsers: map[string][]string{},
	}
	for _, a := range declared {
		r.declared[a.Name] = true
		for _, rule := range a.Reflexes {
			r.rulesInApps[rule.Name] = true
		}
	}
	for _, a := range s.Apps {
		r.projectOf[a.Spec.Name], r.appOf[serviceKey{a.Project, cmp.Or(a.Spec.Service, a.Spec.Name)}] = a.Project, a.Spec.Name
		for name := range a.Spec.Secrets { // order does not matter
			r.secretUsers[name] = append(r.secretUsers[name], a.Project)
		}
	}
	return r
}

func (r *resolver) fail(path, format string, args ...any) {
	if p := (intent.Problem{Path: path, Why: fmt.Sprintf(format, args...)}); !slices.Contains(r.problems, p) {
		r.problems = append(r.problems, p)
	}
}

// prefixDeclarations renames the declarations themselves, in place.
func (r *resolver) prefixDeclarations(in intent.Intents) {
	for i, a := range in.Apps {
		name := MeshName(r.Project, a.Name)
		switch owner, exists := r.projectOf[name]; {
		case a.Service != "" && a.Name == MeshName(r.Project, a.Service):
			r.fail("app."+a.Name, "the name has the prefix of project %s already; apply these declarations without -p", r.Project)
		case exists && owner == "" && !r.Take:
			r.fail("app."+a.Name, "the mesh has an app %s in no project; rename one of them, or say --take to replace it and move it to %s", name, r.Project)
		}
		in.Apps[i].Name, in.Apps[i].Service = name, cmp.Or(a.Service, a.Name)
	}
	for i, rule := range in.Reflexes {
		in.Reflexes[i].Name = MeshName(r.Project, rule.Name)
	}
	for i, sense := range in.Senses {
		in.Senses[i].Name = MeshName(r.Project, sense.Name)
	}
	for i, notify := range in.Notifies {
		in.Notifies[i].Name = MeshName(r.Project, notify.Name)
	}
}

func (r *resolver) resolve(ref Reference) string {
	project, name, qualified := strings.Cut(ref.Name, "/")
	if !qualified && !ref.Shared {
		project, name = r.Project, ref.Name
	} else if !qualified {
		return ref.Name
	}

	switch {
	case project == "":
		return name
	case strings.ContainsAny(name, "*>"):
		r.fail(ref.Path, "the pattern %s could match names of other projects; name one %s, or write %s to match in the whole mesh",
			syntax.Quote(ref.Name), ref.Kind, syntax.Quote("/"+name))
	case ref.Kind == Rule && r.rulesInApps[name]:
		r.fail(ref.Path, "the events of rule %s, which is in an app, have the same subject in all projects; declare it outside of the app, or write %s",
			name, syntax.Quote("/"+name))
	case syntax.CheckQualifiedName(ref.Name) != nil:
		r.fail(ref.Path, "%v", syntax.CheckQualifiedName(ref.Name))
	case ref.Kind == App:
		return r.resolveApp(ref, project, name)
	case ref.Kind == Secret && !qualified:
		r.checkSecretIsOwn(ref)
	}
	return MeshName(project, name)
}

func (r *resolver) resolveApp(ref Reference, project, name string) string {
	full := MeshName(project, name)
	owner, exists := r.projectOf[full]
	switch app, isService := r.appOf[serviceKey{project, name}]; {
	case project == r.Project && r.declared[name], exists && owner == project:
	case isService:
		return app
	case exists:
		r.fail(ref.Path, "project %s has no app %s, and %s is not in that project; to use it, write %s", project, name, full, syntax.Quote(r.qualifiedNameOf(full)))
	case project == r.Project && ref.Required && r.Complete:
		r.fail(ref.Path, "project %s has no app %s; declare it, or name an app outside of the project, as in %s", project, name, syntax.Quote(r.namesakeOf(name)))
	}
	return full
}

// qualifiedNameOf returns the explicit form of a deployed app's name.
func (r *resolver) qualifiedNameOf(app string) string {
	a := r.Apps[slices.IndexFunc(r.Apps, func(a DeployedApp) bool { return a.Spec.Name == app })]
	if a.Project == "" {
		return "/" + app
	}
	return a.Project + "/" + cmp.Or(a.Spec.Service, app)
}

// namesakeOf returns the explicit form of a deployed app that has this short name, or else the general form.
func (r *resolver) namesakeOf(name string) string {
	if i := slices.IndexFunc(r.Apps, func(a DeployedApp) bool { return cmp.Or(a.Spec.Service, a.Spec.Name) == name }); i >= 0 {
		return r.qualifiedNameOf(r.Apps[i].Spec.Name)
	}
	return "PROJECT/" + name
}

// checkSecretIsOwn refuses a bare name that gives the secret of another project, as "admin" in pr-12 gives "12-admin" of pr.
func (r *resolver) checkSecretIsOwn(ref Reference) {
	full := MeshName(r.Project, ref.Name)
	owner := r.SecretOwners[full]
	if users := r.secretUsers[full]; owner == "" && !slices.Contains(users, r.Project) {
		if i := slices.IndexFunc(users, func(user string) bool { return HasPrefix(user, full) }); i >= 0 {
			owner = users[i]
		}
	}
	if owner != "" && owner != r.Project {
		r.fail(ref.Path, "secret %s would be %s, which project %s has; rename the secret, or write %s to use that one", ref.Name, full, owner, syntax.Quote("/"+full))
	}
}
