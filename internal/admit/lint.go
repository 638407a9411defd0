package admit

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// checkLintErrors rejects a rule that compiles, but whose condition is always or never true, or that would act on
// everything. Hosts skip this check, so rules that an older release accepted keep running.
func checkLintErrors(rule *reflexes.Rule) error {
	return refusalsIn(reflexes.Lint([]*reflexes.Rule{rule}))
}

// CheckRulesCanWork refuses the first rule of a user's declaration that can never work, given the apps and senses of the
// declaration and of the mesh. It is not for stored declarations: an app with such a rule can still be scaled and restored.
func CheckRulesCanWork(in, mesh intent.Intents) error {
	if !hasReflexRules(in) {
		return nil
	}
	j, err := NewJudge()
	if err != nil {
		return err
	}

	declared := intent.Intents{Apps: slices.Concat(in.Apps, mesh.Apps), Senses: slices.Concat(in.Senses, mesh.Senses)}
	for _, rule := range j.compileReflexRules(in) {
		if err := refusalsIn(reflexes.LintUnworkable(rule, declared)); err != nil {
			path := "reflex." + rule.Source().Name
			if rule.App != "" {
				path = "app." + rule.App + "." + path
			}
			return invalidDeclarationError(path, err)
		}
	}
	return nil
}

// refusalsIn returns the fatal findings as an *intent.ValidationError, or nil.
func refusalsIn(findings []reflexes.Finding) error {
	bad := &intent.ValidationError{}
	for _, f := range findings {
		if f.Refuse {
			bad.Problems = append(bad.Problems, f.Problem())
		}
	}
	if len(bad.Problems) == 0 {
		return nil
	}
	return bad
}

// Warnings returns the non-fatal lint findings for the reflexes that are being applied. It checks each reflex alone and
// together with the mesh's other reflexes.
func Warnings(in, mesh intent.Intents) ([]reflexes.Finding, error) {
	return WarningsOnHosts(in, mesh, nil)
}

// WarningsOnHosts is Warnings for a mesh with the given hosts. It also finds the names of hosts that do not exist.
func WarningsOnHosts(in, mesh intent.Intents, hosts []string) ([]reflexes.Finding, error) {
	if !hasReflexRules(in) {
		return nil, nil
	}
	j, err := NewJudge()
	if err != nil {
		return nil, err
	}

	rules := j.compileReflexRules(in)
	mine := map[string]bool{}
	for _, r := range rules {
		mine[r.Name] = true
	}

	var rest intent.Intents
	for _, a := range mesh.Apps {
		if !slices.ContainsFunc(in.Apps, func(b intent.App) bool { return a.Name == b.Name }) {
			rest.Apps = append(rest.Apps, a)
		}
	}
	for _, r := range mesh.Reflexes {
		if !mine[r.Name] {
			rest.Reflexes = append(rest.Reflexes, r)
		}
	}

	names := declaredNames(in, mesh)
	names.Hosts = hosts
	found := append(reflexes.LintUndeclaredNames(rules, names), reflexes.Lint(append(rules, j.compileReflexRules(rest)...))...)
	return slices.DeleteFunc(found, func(f reflexes.Finding) bool { return f.Refuse || !mine[f.Rule] && !mine[f.Other] }), nil
}

// WarningText returns a finding as one line.
func WarningText(f reflexes.Finding) string {
	return fmt.Sprintf("reflex %s: %s: %s; %s", f.Rule, f.Path, f.Why, f.Fix)
}

// declaredNames lists the declared apps and senses, to which reflex rules may refer.
func declaredNames(all ...intent.Intents) (d reflexes.DeclaredNames) {
	for _, in := range all {
		for _, a := range in.Apps {
			d.Apps = append(d.Apps, a.Name)
		}
		for _, s := range in.Senses {
			d.Senses = append(d.Senses, s.Name)
		}
	}
	return d
}

// compileReflexRules compiles all reflexes in the given declarations. It skips those that this release does not understand.
func (j *Judge) compileReflexRules(declarations intent.Intents) (out []*reflexes.Rule) {
	add := func(list []intent.Reflex, app string) {
		for _, r := range list {
			if rule, err := j.Rule(r, app); err == nil {
				out = append(out, rule)
			}
		}
	}
	add(declarations.Reflexes, "")
	for _, a := range declarations.Apps {
		add(a.Reflexes, a.Name)
	}
	return out
}
