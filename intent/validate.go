package intent

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Problem is one error or warning about a declaration. Path names the field: "app.web.run.command[1]", or
// "apps[0].name" if the app's name is itself invalid.
type Problem struct {
	Path string `json:"path"`
	Why  string `json:"why"`
}

func (p Problem) String() string {
	if p.Path == "" {
		return p.Why
	}
	return p.Path + ": " + p.Why
}

// ValidationError is everything that is wrong with a declaration, in the order
// of its fields.
type ValidationError struct {
	Problems []Problem
}

// Error returns one line for each problem.
func (e *ValidationError) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// Validate returns all problems of the declarations as a *ValidationError, or nil. Defaults may or may not be filled in. It
// does not check that expressions compile, or that apps declared elsewhere exist (see CheckDependencies).
func (in Intents) Validate() error {
	var out []Problem
	for _, p := range in.problems() {
		out = append(out, p.Problem)
	}
	return asError(out)
}

// Validate returns the problems of one app. Their field paths are relative to the app.
func (a App) Validate() error { return asError(a.problems()) }

// Validate returns the problems of one reflex. Their field paths are relative to the reflex.
func (r Reflex) Validate() error { return asError(r.problems()) }

func asError(problems []Problem) error {
	if len(problems) == 0 {
		return nil
	}
	return &ValidationError{Problems: problems}
}

// locatedProblem is a Problem with the indexes of the app and the reflex that it belongs to. An index is -1 if there is none.
type locatedProblem struct {
	Problem
	app, reflex int
}

func (in Intents) problems() []locatedProblem {
	var out []locatedProblem
	if n := in.maxDeclarationsPerKind(); n > MaxApps {
		return []locatedProblem{{Problem{"", fmt.Sprintf("%d apps, reflexes or senses at once; at most %d are allowed", n, MaxApps)}, -1, -1}}
	}

	seen, deps := make(map[string]bool), dependencyChecker{declared: make(map[string]App, len(in.Apps))}
	for _, a := range in.Apps {
		deps.declared[a.Name] = a.asNew()
	}
	for i, a := range in.Apps {
		problems := a.problems()
		if len(problems) == 0 {
			problems = deps.problems(a)
		}
		for _, p := range withPathPrefix(appPath(i, a), problems) {
			out = append(out, locatedProblem{p, i, -1})
		}
		if a.Name != "" && seen[a.Name] {
			out = append(out, locatedProblem{Problem{indexPath("apps", i) + ".name", syntax.Quote(a.Name) + " is declared twice"}, i, -1})
		}
		seen[a.Name] = true
	}

	clear(seen)
	for i, r := range in.Reflexes {
		for _, p := range withPathPrefix(reflexPath(i, r), r.problems()) {
			out = append(out, locatedProblem{p, -1, i})
		}
		if r.Name != "" && seen[r.Name] {
			out = append(out, locatedProblem{Problem{indexPath("reflexes", i) + ".name", syntax.Quote(r.Name) + " is declared twice"}, -1, i})
		}
		seen[r.Name] = true
	}

	for _, k := range kinds {
		for _, p := range k.problems(&in) {
			out = append(out, locatedProblem{p, -1, -1})
		}
	}

	if len(out) == 0 {
		if n := jsonSize(in); n > MaxIntents {
			out = append(out, locatedProblem{Problem{"", fmt.Sprintf("%d bytes in all; at most %d are allowed at once", n, MaxIntents)}, -1, -1})
		}
	}
	return out
}

func (a App) problems() []Problem {
	var s problemCollector
	a.check(s.rootFieldPath())
	if len(s.problems) == 0 {
		if n := jsonSize(a); n > MaxSpec {
			s.rootFieldPath().fail("%d bytes of JSON; at most %d are allowed", n, MaxSpec)
		}
	}
	return s.problems
}

func (r Reflex) problems() []Problem {
	var s problemCollector
	r.check(s.rootFieldPath())
	return s.problems
}

func jsonSize(v any) int {
	data, err := json.Marshal(v)
	if err != nil {
		return MaxIntents + 1
	}
	return len(data)
}

// appPath returns the path of an app: by its name if that is valid, else by index.
func appPath(i int, a App) string {
	if syntax.CheckName(a.Name) != nil {
		return indexPath("apps", i)
	}
	return "app." + a.Name
}

func reflexPath(i int, r Reflex) string {
	if syntax.CheckName(r.Name) != nil {
		return indexPath("reflexes", i)
	}
	return "reflex." + r.Name
}

func indexPath(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

// withPathPrefix prepends parent to the path of each problem, in place, and returns problems.
func withPathPrefix(parent string, problems []Problem) []Problem {
	for i, p := range problems {
		problems[i].Path = strings.TrimSuffix(parent+"."+p.Path, ".")
	}
	return problems
}

// problemCollector collects the problems that validation finds in one declaration.
type problemCollector struct {
	problems []Problem
}

// field is the path of a field in a declaration, together with the collector that receives its problems.
type field struct {
	collector *problemCollector
	path      string
}

func (c *problemCollector) rootFieldPath() field { return field{collector: c} }

// at returns the child field of f with this name.
func (f field) at(name string) field {
	if f.path != "" {
		name = f.path + "." + name
	}
	return field{f.collector, name}
}

// key returns the field for one entry of the map field f. name is the entry's key, and may be any user input.
func (f field) key(name string) field { return f.at(syntax.FieldKey(name)) }

// item returns the field for element i of the list f.
func (f field) item(i int) field { return field{f.collector, indexPath(f.path, i)} }

func (f field) fail(format string, args ...any) {
	f.collector.problems = append(f.collector.problems, Problem{f.path, fmt.Sprintf(format, args...)})
}

// failIf records err as a problem of the field, unless err is nil.
func (f field) failIf(err error) {
	if err != nil {
		f.fail("%v", err)
	}
}

// Expression is a condition in a declaration, in a language that this package
// does not know; expr.Check of package internal/spec/expr compiles it.
type Expression struct {
	Path      string // path of the field that holds the expression, in the form of Problem.Path
	Source    string
	Placement bool // true for a placement rule over host labels; false for the condition of a reflex
}

// Expressions returns every expression in the declarations, so that the caller can compile them.
func (in Intents) Expressions() []Expression {
	var out []Expression
	for i, a := range in.Apps {
		for _, e := range a.Expressions() {
			e.Path = appPath(i, a) + "." + e.Path
			out = append(out, e)
		}
	}
	for i, r := range in.Reflexes {
		out = append(out, r.expressions(reflexPath(i, r)+".")...)
	}
	return out
}

// Expressions returns the expressions of one app, with paths relative to it.
func (a App) Expressions() []Expression {
	var out []Expression
	for i, s := range a.Place.Require {
		out = append(out, Expression{indexPath("place.require", i), s, true})
	}
	for i, s := range a.Place.Prefer {
		out = append(out, Expression{indexPath("place.prefer", i), s, true})
	}
	for i, r := range a.Reflexes {
		out = append(out, r.expressions(indexPath("reflexes", i)+".")...)
	}
	return out
}

// Expressions returns the conditions of one reflex, with paths relative to it.
func (r Reflex) Expressions() []Expression { return r.expressions("") }

func (r Reflex) expressions(prefix string) []Expression {
	out := []Expression{{Path: prefix + "when", Source: r.When}}
	if r.Clear != "" {
		out = append(out, Expression{Path: prefix + "clear", Source: r.Clear})
	}
	return out
}
