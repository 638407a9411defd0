package reflexer

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// firstReadingDelay is how long a sense needs to deliver its first reading after it is turned on.
const firstReadingDelay = 1200 * time.Millisecond

// maxMute bounds the duration of a mute, so that a forgotten mute expires.
const maxMute = 7 * 24 * time.Hour

// Explain returns the current state of the named self-healing rule on this host, or of all rules if the name is "".
func (r *Runtime) Explain(ctx context.Context, name string) ([]api.LocalReflex, error) {
	all, err := r.findReflexes(name)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	list, ok := r.loop.Explain(ctx, "")
	if !ok {
		return nil, r.noAnswerError()
	}

	targets := map[string][]api.ReflexTarget{}
	for _, x := range list {
		one := admit.ShowTarget(x)
		one.Holds = append(r.throttles.describe(x.Rule, x.Target), r.claims.describe(x.Rule, x.Target)...)
		targets[x.Rule] = append(targets[x.Rule], one)
	}
	for i, l := range all {
		all[i].Targets = append([]api.ReflexTarget{}, targets[admit.RuleName(l.Name, l.App)]...)
	}
	return all, nil
}

// Vars returns the current values of all variables that rules can read on this host. Senses normally run only if a rule
// uses them, so Vars starts the others temporarily.
func (r *Runtime) Vars(ctx context.Context) ([]api.ReflexVar, error) {
	if r.rules.enableAllSensesBriefly() && !sleep.For(ctx, firstReadingDelay) {
		return nil, ctx.Err()
	}

	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	ids := reflexes.Vars()
	seen, ok := r.loop.CurrentValues(ctx, ids)
	if !ok {
		return nil, r.noAnswerError()
	}

	values := map[reflexes.VarID][]api.ReflexFact{}
	for _, v := range seen {
		values[v.Var] = append(values[v.Var], api.ReflexFact{
			Var: v.Var.String(), Target: v.Target.String(), Value: hidden.With(api.ReflexValue{}, v.Value), AgeMS: v.Age.Milliseconds(),
		})
	}

	out := make([]api.ReflexVar, 0, len(ids))
	for _, id := range ids {
		v := id.Info()
		one := api.ReflexVar{
			Name: v.Name, Type: v.Type.String(), Unit: v.Unit, Scope: v.Scope.String(), Kind: v.Kind(), Source: v.Source, Doc: v.Doc,
			Values: append([]api.ReflexFact{}, values[id]...),
		}
		out = append(out, one)
	}
	return out, nil
}

// Mute suppresses automatic actions for a while. It applies to one rule, to one target such as an app, or to everything on
// this host.
func (r *Runtime) Mute(req api.ReflexMute) error {
	rules, on, err := r.resolveRules(req.ReflexAbout)
	if err != nil {
		return err
	}
	if len(rules) > 0 && req.On != "" {
		return api.Errorf(api.CodeInvalid, "mute reflexes: name a reflex or a target, not both")
	}
	d := time.Duration(req.ForMS) * time.Millisecond
	if d < 0 || d > maxMute {
		return api.Errorf(api.CodeInvalid, "mute reflexes for %s: want at most %s", d, maxMute)
	}

	if len(rules) == 0 {
		rules = []string{""} // the empty name stands for all rules
	}
	until := r.cfg.Mesh.Self.Uptime() + d
	for _, rule := range rules {
		r.loop.Mute(rule, on, until, false)
	}
	r.cfg.Logger.Info("reflexes muted", "reflex", req.Name, "on", req.On, "for", d)
	return nil
}

// Reset clears a reflex's back-off and any state that has turned it off, for one target or for all.
func (r *Runtime) Reset(ctx context.Context, selector api.ReflexAbout) error {
	rules, on, err := r.resolveRules(selector)
	if err != nil {
		return err
	}
	if len(rules) == 0 {
		return api.Errorf(api.CodeInvalid, "reset a reflex: its name is missing")
	}

	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	targets := 0
	for _, rule := range rules {
		n, ok := r.loop.Reset(ctx, rule, on)
		if !ok {
			return r.noAnswerError()
		}
		targets += n
	}

	if targets == 0 {
		return api.Errorf(api.CodeRejected, "reset reflex %s on host %s: the reflex has no target here, or an action is running (ganglion reflex show %s)",
			selector.Name, r.cfg.Mesh.Self.Name, selector.Name)
	}
	r.cfg.Logger.Info("reflex reset", "reflex", selector.Name, "on", selector.On)
	return nil
}

// resolveRules translates the rule name and the target in an API request into the rule engine's identifiers. One name can
// match several rules.
func (r *Runtime) resolveRules(selector api.ReflexAbout) (rules []string, target reflexes.Target, err error) {
	if selector.On != "" {
		if target, err = reflexes.ParseTarget(selector.On); err != nil {
			return nil, target, api.Errorf(api.CodeInvalid, "%v", err)
		}
	}
	if selector.Name == "" {
		return nil, target, nil
	}
	found, err := r.findReflexes(selector.Name)
	for _, l := range found {
		rules = append(rules, admit.RuleName(l.Name, l.App))
	}
	return rules, target, err
}

func (r *Runtime) findReflexes(name string) ([]api.LocalReflex, error) {
	found := r.rules.findRulesByName(name)
	if name != "" && len(found) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "find reflex %q on host %s: it has none of that name (ganglion reflex list)", clip.Text(name), r.cfg.Mesh.Self.Name)
	}
	return found, nil
}

func (r *Runtime) noAnswerError() error {
	return api.Errorf(api.CodeInternal, "ask the reflexes of host %s: no answer in time; try again", r.cfg.Mesh.Self.Name)
}
