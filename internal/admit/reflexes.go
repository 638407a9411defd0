package admit

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/spec"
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
		return nil, api.Errorf(api.CodeInternal, "judge reflexes: %v", err)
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
			if err := j.Reflex(r, a.Name); err != nil {
				return invalidDeclarationError("app."+a.Name+".reflex."+r.Name, err)
			}
		}
	}
	return nil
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
		return api.Errorf(api.CodeInvalid, "%s: %v", path, err)
	}
	lines := make([]string, len(bad.Problems))
	for i, p := range bad.Problems {
		lines[i] = path + "." + p.String()
	}
	return api.Errorf(api.CodeInvalid, "%s", strings.Join(lines, "\n"))
}

// ShowReflex converts a rule's declaration to an entry of the GET /v1/reflexes response.
func ShowReflex(r intent.Reflex, app string) api.Reflex {
	out := api.Reflex{Name: r.Name, App: app, Mode: r.Mode, Scope: r.Scope, When: r.When, Act: []string{}, Limit: r.Limit, Declared: r}
	if out.Mode == "" {
		out.Mode = intent.ModeEnforce
	}
	if out.Scope == "" {
		if out.Scope = "host"; app != "" {
			out.Scope = "copy:" + app
		}
	}
	for _, list := range spec.ActLists(r) {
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
func ShowTarget(x reflexes.Explanation) api.ReflexTarget {
	out := api.ReflexTarget{
		State: x.State, ForMS: x.For.Milliseconds(), Truth: x.Truth, Why: x.Why, RetryMS: x.Retry.Milliseconds(),
		Next: x.Next, Rung: x.Rung, Tries: x.Tries, BackoffMS: x.Backoff.Milliseconds(), Left: x.Left, Facts: []api.ReflexFact{},
	}
	if x.Muted > 0 {
		out.Why = "muted for maintenance for another " + x.Muted.Round(time.Second).String()
	}
	if x.Target != (reflexes.Target{}) {
		out.Target = x.Target.String()
	}
	for _, f := range x.Facts {
		out.Facts = append(out.Facts, api.ReflexFact{
			Var: reflexes.VariableName(f.Var, f.Target, x.Target), Target: f.Target.String(),
			Value: hidden.With(api.ReflexValue{}, f.Value), AgeMS: f.Age.Milliseconds(),
		})
	}
	return out
}

// TrialOf returns the request that tries all reflexes of the intents.
func TrialOf(in intent.Intents) api.TrialRequest {
	req := api.TrialRequest{Senses: in.Senses}
	for _, r := range in.Reflexes {
		req.Rules = append(req.Rules, api.TrialRule{Reflex: r})
	}
	for _, a := range in.Apps {
		for _, r := range a.Reflexes {
			req.Rules = append(req.Rules, api.TrialRule{App: a.Name, Reflex: r})
		}
	}
	return req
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
