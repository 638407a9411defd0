package intent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// AppRef names an app in the declarations of other apps. Mesh.App returns one. For an app
// that another program declares, convert its name: intent.AppRef("db").
type AppRef string

// Name returns the name of the app, for App.After.
func (r AppRef) Name() string { return string(r) }

// Addr returns the placeholder for the service address of a port, as HOST:PORT.
func (r AppRef) Addr(port string) string { return syntax.Reference{App: r.Name(), Port: port}.String() }

// Host returns the placeholder for only the HOST part of Addr, such as ${app.db.pg.host}.
func (r AppRef) Host(port string) string { return r.Addr(port + "." + syntax.PartHost) }

// Port returns the placeholder for only the PORT part of Addr, such as ${app.db.pg.port}.
func (r AppRef) Port(port string) string { return r.Addr(port + "." + syntax.PartPort) }

// References returns the ${app.…} references in the app's command, environment, files and checks, sorted and without
// duplicates.
func (a App) References() []syntax.Reference {
	var refs []syntax.Reference
	a.eachReference(func(_ field, ref syntax.Reference) { refs = append(refs, ref) }, field{})
	slices.SortFunc(refs, syntax.Reference.Compare)
	return slices.Compact(refs)
}

// eachReference passes each ${app.…} reference in the app to the callback, along with the field that contains it.
func (a App) eachReference(visit func(field, syntax.Reference), appField field) {
	a.eachPlaceholder(syntax.AppPlaceholder, appField, func(at field, name string) {
		if ref, _, ok := syntax.ParseReference(name); ok {
			visit(at, ref)
		}
	})
}

// eachPlaceholder finds the app's placeholders whose names begin with the prefix. It passes each name to the callback, along
// with the field that contains it.
func (a App) eachPlaceholder(prefix string, appField field, visit func(at field, name string)) {
	opening := "${" + prefix
	scan := func(s string, at func() field) {
		if !strings.Contains(s, opening) {
			return
		}
		names, _ := syntax.Placeholders(s) // Validate reports the error
		for _, name := range names {
			if strings.HasPrefix(name, prefix) {
				visit(at(), name)
			}
		}
	}

	for i, word := range a.Run.Command {
		scan(word, func() field { return appField.at("run.command").item(i) })
	}
	for i, word := range a.Run.Before {
		scan(word, func() field { return appField.at("run.before").item(i) })
	}
	for i, word := range a.Run.Args {
		scan(word, func() field { return appField.at("run.args").item(i) })
	}
	for _, name := range sortedKeys(a.Run.Env) {
		scan(a.Run.Env[name], func() field { return appField.at("run.env").key(name) })
	}

	for _, path := range sortedKeys(a.Files) {
		scan(a.Files[path].Content, func() field { return appField.at("files").key(path).at("content") })
	}
	for i, c := range a.Checks {
		scan(c.Path, func() field { return appField.at("checks").item(i).at("path") })
		for _, name := range sortedKeys(c.Headers) {
			scan(c.Headers[name], func() field { return appField.at("checks").item(i).at("headers").key(name) })
		}
		for j, word := range c.Command {
			scan(word, func() field { return appField.at("checks").item(i).at("command").item(j) })
		}
	}
}

// CheckDependencies validates how apps depend on other apps: through references, App.After and groups. It returns a
// *ValidationError, or nil. declared holds every app of the mesh by name, including those in apps.
func CheckDependencies(apps []App, declared map[string]App) error {
	var out []Problem
	deps := dependencyChecker{declared: declared, hasAllApps: true}
	for i, a := range apps {
		out = append(out, withPathPrefix(appPath(i, a), deps.problems(a))...)
	}
	return asError(append(out, deps.otherGroupMemberProblems(apps)...))
}

// dependencyChecker validates apps against the other apps that they name.
type dependencyChecker struct {
	declared     map[string]App
	hasAllApps   bool            // the declared map covers the whole mesh, so an app missing from it does not exist
	acyclic      map[string]bool // apps whose After dependencies findCycle has already searched
	hintSearches int             // how many searches for a similar name were made

	groupOfApp map[string]*groupRules // the group of each app, by name; built by groupsByApp
}

// maxHints limits the searches for a "did you mean" hint, because each search reads the names of all apps.
const maxHints = 10

func (d *dependencyChecker) problems(a App) []Problem {
	var s problemCollector
	a.eachReference(func(f field, ref syntax.Reference) {
		other, known := d.declared[ref.App]
		_, port := ref.Split()
		_, hasPort := other.Ports[port]
		switch {
		case hasPort:
			other.checkCopyReference(f, ref, a.Name)
		case len(other.Ports) == 0 && other.Run.unresolvedImage(): // the image may expose the port
		case !known && d.hasAllApps:
			f.fail("%v: %s", ref, d.undeclaredMessage(ref.App))
		case !known:
		case len(other.Ports) == 0:
			f.fail("%v: app %s declares no port; add port %q {} to it", ref, ref.App, port)
		default:
			f.fail("%v: app %s has no port %s: %s", ref, ref.App, syntax.Quote(port), syntax.AllowedValuesHint(port, sortedKeys(other.Ports)))
		}
	}, s.rootFieldPath())

	for i, name := range a.After {
		f := s.rootFieldPath().at("after").item(i)
		switch other, known := d.declared[name]; {
		case !known && d.hasAllApps:
			f.fail("%s", d.undeclaredMessage(name))
		case other.Schedule != "":
			f.fail("app %s runs on a schedule and is never ready; remove it from after", name)
		}
	}

	d.checkGroupMembers(s.rootFieldPath(), a)
	d.checkGroupMember(s.rootFieldPath(), a)
	if cycle := d.findCycle([]string{a.Name}); cycle != nil {
		s.rootFieldPath().at("after").fail("the apps wait for each other (%s); remove one of them from after", strings.Join(cycle, " after "))
	}
	return s.problems
}

func (d *dependencyChecker) undeclaredMessage(name string) string {
	if d.hintSearches++; d.hintSearches <= maxHints {
		if near := syntax.Nearest(name, sortedKeys(d.declared)); near != "" {
			return fmt.Sprintf("app %s is not declared; did you mean %q?", syntax.Quote(name), near)
		}
	}
	return fmt.Sprintf("app %s is not declared; apply it first, or in the same apply", syntax.Quote(name))
}

// findCycle extends a chain of After dependencies by depth-first search, and returns the first cycle that it meets, or
// nil. It visits each app once, so each cycle is reported once.
func (d *dependencyChecker) findCycle(chain []string) []string {
	last := chain[len(chain)-1]
	if d.acyclic[last] {
		return nil
	}
	if i := slices.Index(chain, last); i < len(chain)-1 {
		return chain[i:]
	}

	if d.acyclic == nil {
		d.acyclic = map[string]bool{}
	}
	defer func() { d.acyclic[last] = true }()
	for _, next := range d.declared[last].After {
		if cycle := d.findCycle(append(chain, next)); cycle != nil {
			return cycle
		}
	}
	return nil
}

func (a App) checkStartDependencies(f field) {
	after, timeout := f.at("after"), f.at("after_timeout")
	if len(a.After) > maxAfter {
		after.fail("%d apps; at most %d are allowed", len(a.After), maxAfter)
		return
	}
	for i, name := range a.After {
		after.item(i).failIf(syntax.CheckQualifiedName(name))
	}

	timeout.checkDuration(a.AfterTimeout)
	switch {
	case a.AfterTimeout == 0:
	case len(a.After) == 0:
		timeout.fail("the app waits for no other; add after = [\"APP\"]")
	case a.AfterTimeout >= a.Update.Deadline:
		timeout.fail("%v leaves no time to become ready within update.deadline (%v); make update.deadline longer", a.AfterTimeout, a.Update.Deadline)
	}
}
