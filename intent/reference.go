package intent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// AppPlaceholder is the prefix of a reference to an app: ${app.NAME.PORT} is the service address of that app's port as
// HOST:PORT. ${app.NAME.PORT.host} and ${app.NAME.PORT.port} are its two parts. ${app.NAME.0.PORT} is the address of
// copy 0; see Port.Peers.
const AppPlaceholder = "app."

// The parts of a service address that a reference can select.
const (
	PartHost = "host"
	PartPort = "port"
)

// AppRef names an app in the declarations of other apps. Mesh.App returns one. For an app
// that another program declares, convert its name: intent.AppRef("db").
type AppRef string

// Name returns the name of the app, for App.After.
func (r AppRef) Name() string { return string(r) }

// Addr returns the placeholder for the service address of a port, as HOST:PORT.
func (r AppRef) Addr(port string) string { return Reference{r.Name(), port}.String() }

// Host returns the placeholder for only the HOST part of Addr, such as ${app.db.pg.host}.
func (r AppRef) Host(port string) string { return r.Addr(port + "." + PartHost) }

// Port returns the placeholder for only the PORT part of Addr, such as ${app.db.pg.port}.
func (r AppRef) Port(port string) string { return r.Addr(port + "." + PartPort) }

// Reference names a port of an app.
type Reference struct {
	App  string `json:"app"`
	Port string `json:"port"` // name of the port, or "0.pg" for port pg of copy 0; see Split
}

// String returns the placeholder: ${app.db.pg}.
func (r Reference) String() string { return "${" + AppPlaceholder + r.App + "." + r.Port + "}" }

// Compare orders references by app, then by port.
func (r Reference) Compare(o Reference) int {
	return cmp.Or(cmp.Compare(r.App, o.App), cmp.Compare(r.Port, o.Port))
}

// ParseReference reads the name of a placeholder, such as "app.db.pg.host". part is PartHost,
// PartPort or empty. ok is false for any other placeholder.
func ParseReference(name string) (ref Reference, part string, ok bool) {
	rest, ok := strings.CutPrefix(name, AppPlaceholder)
	if !ok {
		return Reference{}, "", false
	}

	app, rest, _ := strings.Cut(rest, ".")
	port, part, hasPart := strings.Cut(rest, ".")
	copyPrefix := ""
	// In "app.db.0.pg", 0 is a copy number. In "app.db.0" and "app.db.0.host", it is the name of a port.
	if hasPart && isCopyNumber(port) && part != PartHost && part != PartPort {
		copyPrefix = port + "."
		port, part, hasPart = strings.Cut(part, ".")
	}

	if CheckName(app) != nil || CheckName(port) != nil || hasPart && part != PartHost && part != PartPort {
		return Reference{}, "", false
	}
	return Reference{app, copyPrefix + port}, part, true
}

// References returns the ${app.…} references in the app's command, environment, files and checks, sorted and without
// duplicates.
func (a App) References() []Reference {
	var refs []Reference
	a.eachReference(func(_ field, ref Reference) { refs = append(refs, ref) }, field{})
	slices.SortFunc(refs, Reference.Compare)
	return slices.Compact(refs)
}

// eachReference passes each ${app.…} reference in the app to the callback, along with the field that contains it.
func (a App) eachReference(visit func(field, Reference), appField field) {
	a.eachPlaceholder(AppPlaceholder, appField, func(at field, name string) {
		if ref, _, ok := ParseReference(name); ok {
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
		names, _ := Placeholders(s) // Validate reports the error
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
	a.eachReference(func(f field, ref Reference) {
		other, known := d.declared[ref.App]
		_, port := ref.Split()
		_, hasPort := other.Ports[port]
		switch {
		case hasPort:
			other.checkCopyReference(f, ref, a.Name)
		case len(other.Ports) == 0 && other.Run.UnresolvedImage(): // the image may expose the port
		case !known && d.hasAllApps:
			f.fail("%v: %s", ref, d.undeclaredMessage(ref.App))
		case !known:
		case len(other.Ports) == 0:
			f.fail("%v: app %s declares no port; add port %q {} to it", ref, ref.App, port)
		default:
			f.fail("%v: app %s has no port %s: %s", ref, ref.App, quote(port), allowedValuesHint(port, sortedKeys(other.Ports)))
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
		if near := Nearest(name, sortedKeys(d.declared)); near != "" {
			return fmt.Sprintf("app %s is not declared; did you mean %q?", quote(name), near)
		}
	}
	return fmt.Sprintf("app %s is not declared; apply it first, or in the same apply", quote(name))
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

// defaultAfterTimeout is how long a copy waits for the apps in After at most.
const defaultAfterTimeout = Minute

// AfterLimit returns how long a copy waits for the apps in After. The default leaves the copy
// at least half of Update.Deadline to become ready.
func (a App) AfterLimit() Duration {
	return cmp.Or(a.AfterTimeout, min(defaultAfterTimeout, a.WithDefaults().Update.Deadline/2))
}

func (a App) checkStartDependencies(f field) {
	after, timeout := f.at("after"), f.at("after_timeout")
	if len(a.After) > MaxAfter {
		after.fail("%d apps; at most %d are allowed", len(a.After), MaxAfter)
		return
	}
	for i, name := range a.After {
		after.item(i).failIf(CheckName(name))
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
