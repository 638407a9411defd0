package api

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Judge validates and compiles reflexes in the same way as hosts do. It is expensive to create, and immutable.
type Judge struct {
	compiler *reflexes.Compiler
}

// NewJudge returns a Judge.
func NewJudge() (*Judge, error) {
	c, err := reflexes.NewCompiler()
	if err != nil {
		return nil, Errorf(CodeInternal, "judge reflexes: %v", err)
	}
	return &Judge{c}, nil
}

// Reflex checks that a self-healing rule compiles and has no fatal lint findings. Pass the name of the app that declares the
// rule, or "" for a top-level rule. Problems are returned as an *intent.ValidationError, with paths relative to the rule.
func (j *Judge) Reflex(r intent.Reflex, app string) error {
	rule, err := j.Rule(r, app)
	if err != nil {
		return err
	}
	return checkLintErrors(rule)
}

// Rule compiles a reflex to a rule named by RuleName.
func (j *Judge) Rule(r intent.Reflex, app string) (*reflexes.Rule, error) {
	rule, err := j.compiler.Compile(r, app)
	if err != nil {
		return nil, err
	}
	rule.Name = RuleName(r.Name, app)
	return rule, nil
}

// RuleName returns the qualified name of a self-healing rule: "web/restart" for the rule "restart" of app "web", or just
// "restart" if it belongs to no app.
func RuleName(reflex, app string) string {
	return state.RuleKey(app, reflex)
}

// SplitRule splits a qualified rule name such as "web/restart" into the short name and the app. It is the inverse of
// RuleName.
func SplitRule(rule string) (reflex, app string) {
	if app, reflex, ok := strings.Cut(rule, "/"); ok {
		return reflex, app
	}
	return rule, ""
}

// validateReflexRules returns the error of the first invalid reflex.
func validateReflexRules(declarations intent.Intents) error {
	if !hasReflexRules(declarations) {
		return nil
	}
	j, err := NewJudge()
	if err != nil {
		return err
	}
	for _, r := range declarations.Reflexes {
		if err := j.Reflex(r, ""); err != nil {
			return invalidDeclarationError("reflex."+r.Name, err)
		}
	}
	for _, a := range declarations.Apps {
		for _, r := range a.Reflexes {
			err := j.Reflex(r, a.Name)
			if err == nil {
				err = checkEvictable(r, a)
			}
			if err != nil {
				return invalidDeclarationError("app."+a.Name+".reflex."+r.Name, err)
			}
		}
	}
	return nil
}

// checkEvictable rejects the action evict for an app whose copies cannot move to another host.
func checkEvictable(r intent.Reflex, a intent.App) error {
	bad := &intent.ValidationError{}
	for i, act := range r.Act {
		if kind := a.Kind(); act.Op == "evict" && kind != intent.KindReplicated && kind != intent.KindSingleton {
			bad.Problems = append(bad.Problems, intent.Problem{
				Path: fmt.Sprintf("act[%d].op", i), Why: "a copy of app " + a.Name + " (" + kind + ") has no other host to go to; restart it instead",
			})
		}
	}
	if len(bad.Problems) == 0 {
		return nil
	}
	return bad
}

func hasReflexRules(declarations intent.Intents) bool {
	n := len(declarations.Reflexes)
	for _, a := range declarations.Apps {
		n += len(a.Reflexes)
	}
	return n > 0
}

// Far lists the declared reflex rules whose actions can reach beyond their own host. Names are qualified with the app, as in
// "web/restart". Local repairs are not among them.
func Far(in intent.Intents) (out []string, err error) {
	if !hasReflexRules(in) {
		return nil, nil
	}
	j, err := NewJudge()
	if err != nil {
		return nil, err
	}
	for _, r := range j.compileReflexRules(in) {
		if r.Class() == reflexes.ClassB && !r.Observe && !r.LocalRepair {
			out = append(out, r.Name)
		}
	}
	return out, nil
}

// invalidDeclarationError turns the problems of the declaration at path into an API error.
func invalidDeclarationError(path string, err error) error {
	var bad *intent.ValidationError
	if !errors.As(err, &bad) {
		return Errorf(CodeInvalid, "%s: %v", path, err)
	}
	lines := make([]string, len(bad.Problems))
	for i, p := range bad.Problems {
		lines[i] = path + "." + p.String()
	}
	return Errorf(CodeInvalid, "%s", strings.Join(lines, "\n"))
}

// Reflex is one line of GET /v1/reflexes: a reflex as declared.
type Reflex struct {
	Name  string   `json:"name"`
	App   string   `json:"app,omitempty"` // the app that declares the reflex; empty for a top-level reflex
	Mode  string   `json:"mode"`
	Scope string   `json:"scope"`
	When  string   `json:"when"`
	Act   []string `json:"act"`
	// Class says how far the rule's actions reach. "tell": the rule just publishes events. "A": it acts on its own host.
	// "B": it affects the rest of the mesh.
	Class string `json:"class,omitempty"`
	Limit string `json:"limit,omitempty"` // rate limit of the reflex's actions on each host
	Stage string `json:"stage,omitempty"` // the hosts on which the rule is active while it is being rolled out in stages
	// Declared is the full declaration, with defaults.
	Declared intent.Reflex `json:"declared"`
}

// LocalReflex is one line of GET /v1/local/reflexes: a reflex and its state on one host.
type LocalReflex struct {
	Reflex
	Error   string         `json:"error,omitempty"` // why this host cannot compile the reflex, or perform its actions
	Targets []ReflexTarget `json:"targets"`
}

// ReflexAbout selects reflexes on a host. Name is the name of a reflex, and On is a target such as copy:web/2. An empty
// field selects all.
type ReflexAbout struct {
	Name string `json:"name,omitempty"`
	On   string `json:"on,omitempty"`
}

// ReflexMute asks a host to keep reflexes from acting for ForMS milliseconds. A ForMS of 0 unmutes them.
type ReflexMute struct {
	ReflexAbout
	ForMS int64 `json:"for_ms"`
}

// ReflexTarget is the state of a self-healing rule for one of the things that it watches, such as a copy or a disk.
type ReflexTarget struct {
	Target    string       `json:"target"`
	State     string       `json:"state"` // inactive, pending, firing, acting, cooling, exhausted, off or disabled
	ForMS     int64        `json:"for_ms"`
	Truth     string       `json:"truth"`              // value of the reflex's condition: true, false or unknown
	Why       string       `json:"why,omitempty"`      // why the action is blocked
	RetryMS   int64        `json:"retry_ms,omitempty"` // milliseconds until the blocked action is tried again
	Next      string       `json:"next"`               // the next action
	Rung      int          `json:"rung"`               // index of the current step in the reflex's list of actions, from 0
	Tries     int          `json:"tries"`              // how often the rule has tried its current action without success
	BackoffMS int64        `json:"backoff_ms,omitempty"`
	Left      int          `json:"left,omitempty"` // number of actions that the reflex's rate limit still allows
	Facts     []ReflexFact `json:"facts"`
	// Holds describes the resource limits that the rule currently imposes on copies.
	Holds []string `json:"holds,omitempty"`
}

// ReflexFact is the current value of a variable on a host. Value is null if it is not known.
type ReflexFact struct {
	Var    string         `json:"var"`
	Target string         `json:"target"`
	Value  reflexes.Value `json:"value"`
	AgeMS  int64          `json:"age_ms"`
}

// ReflexVar is one line of GET /v1/local/reflexes/vars: a variable, and its
// values on a host, by target.
type ReflexVar struct {
	Name   string       `json:"name"`
	Type   string       `json:"type"`
	Unit   string       `json:"unit,omitempty"`
	Scope  string       `json:"scope"`
	Kind   string       `json:"kind"`
	Source string       `json:"source"`
	Doc    string       `json:"doc"`
	Values []ReflexFact `json:"values"`
}

// ShowReflex converts a rule's declaration to an entry of the GET /v1/reflexes response.
func ShowReflex(r intent.Reflex, app string) Reflex {
	out := Reflex{Name: r.Name, App: app, Mode: r.Mode, Scope: r.Scope, When: r.When, Act: []string{}, Limit: r.Limit, Declared: r}
	if out.Mode == "" {
		out.Mode = intent.ModeEnforce
	}
	if out.Scope == "" {
		if out.Scope = "host"; app != "" {
			out.Scope = "copy:" + app
		}
	}
	for _, list := range r.ActLists() {
		var calls []string
		for _, a := range list {
			calls = append(calls, actionText(a))
		}
		if len(calls) > 1 {
			calls[0] = "[" + strings.Join(calls, ", ") + "]"
		}
		out.Act = append(out.Act, calls[0])
	}
	return out
}

// actionText prints an action as users write it.
func actionText(a intent.Action) string {
	var words []string
	if a.Target != "" {
		words = append(words, strconv.Quote(a.Target))
	}
	for _, k := range slices.Sorted(maps.Keys(a.Args)) {
		words = append(words, k+"="+a.Args[k])
	}
	return a.Op + "(" + strings.Join(words, ", ") + ")"
}

// ShowTarget converts an engine's explanation to its wire form.
func ShowTarget(x reflexes.Explanation) ReflexTarget {
	out := ReflexTarget{
		State: x.State, ForMS: x.For.Milliseconds(), Truth: x.Truth, Why: x.Why, RetryMS: x.Retry.Milliseconds(),
		Next: x.Next, Rung: x.Rung, Tries: x.Tries, BackoffMS: x.Backoff.Milliseconds(), Left: x.Left, Facts: []ReflexFact{},
	}
	if x.Muted > 0 {
		out.Why = "muted for maintenance for another " + x.Muted.Round(time.Second).String()
	}
	if x.Target != (reflexes.Target{}) {
		out.Target = x.Target.String()
	}
	for _, f := range x.Facts {
		out.Facts = append(out.Facts, ReflexFact{reflexes.VariableName(f.Var, f.Target, x.Target), f.Target.String(), f.Value, f.Age.Milliseconds()})
	}
	return out
}
