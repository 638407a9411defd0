package intent

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// maxLinePattern limits the length of Reflex.Output and Sense.Match, because hosts match them against each line of a log.
const maxLinePattern = 256

const maxReflexTries = 1000

// actionTargets says for each action whether it takes a target: an app, an event, a URL,
// a program or an address.
var actionTargets = map[string]actionTargetRule{
	"restart": targetOptional, "stop": targetOptional, "signal": targetOptional, "throttle": targetOptional,
	"evict": targetOptional, "drain_self": targetNone, "cordon": targetNone, "mute": targetNone,
	"run": targetRequired, "emit": targetRequired, "webhook": targetRequired, "claim": targetRequired,
}

type actionTargetRule int

const (
	targetOptional actionTargetRule = iota // without a target, the action applies to the app that the reflex is bound to
	targetRequired
	targetNone
)

// ActionOps returns the names of all actions, sorted.
func ActionOps() []string { return sortedKeys(actionTargets) }

func checkReflexes(f field, list []Reflex) {
	if len(list) > maxReflexes {
		f.fail("%d reflexes; at most %d are allowed", len(list), maxReflexes)
		return
	}
	seen := make(map[string]bool)
	for i, r := range list {
		r.check(f.item(i))
		if seen[r.Name] && r.Name != "" {
			f.item(i).at("name").fail("%s is declared twice", syntax.Quote(r.Name))
		}
		seen[r.Name] = true
	}
}

func (r Reflex) check(f field) {
	f.at("name").failIf(syntax.CheckName(r.Name))
	f.at("when").checkExpression(r.When)
	if r.Clear != "" {
		f.at("clear").checkExpression(r.Clear)
	}

	f.at("for").checkDuration(r.For)
	f.at("clear_for").checkDuration(r.ClearFor)
	f.at("max_age").checkDuration(r.MaxAge)
	f.at("cooldown").checkDuration(r.Cooldown)
	f.at("scope").checkText(r.Scope, syntax.MaxText)
	f.at("output").checkLinePattern(r.Output)
	r.checkForChecks(f)
	if r.Tries < UnlimitedTries || r.Tries > maxReflexTries {
		f.at("tries").fail("%d is out of bounds; want 1 to %d, or -1 to repeat the last step without end", r.Tries, maxReflexTries)
	}

	if r.Mode != "" {
		f.at("mode").checkOneOf(r.Mode, ModeEnforce, ModeObserve)
	}
	if r.Limit != "" {
		f.at("limit").failIf(checkRateLimit(r.Limit))
	}

	act := f.at("act")
	switch n := len(r.Act); {
	case n == 0:
		act.fail("at least one action is required, as in [restart(\"web\")]")
	case n > maxActions:
		act.fail("%d actions; at most %d are allowed", n, maxActions)
	case r.Act[0].WithPrevious:
		act.item(0).at("with_previous").fail("the first action has none before it")
	default:
		for i, a := range r.Act {
			a.check(act.item(i))
		}
	}
}

func (f field) checkLinePattern(pattern string) {
	f.checkText(pattern, maxLinePattern)
	if len(pattern) <= maxLinePattern {
		_, err := regexp.Compile(pattern)
		f.failIf(err)
	}
}

func (r Reflex) checkForChecks(f field) {
	if r.ForChecks == "" {
		if r.Every != 0 {
			f.at("every").fail("a rule without for_checks checks its condition at each change; remove every, or add for_checks = \"1/1\"")
		}
		return
	}

	_, err := syntax.ParseCheckQuota(r.ForChecks)
	f.at("for_checks").failIf(err)
	if r.For != 0 {
		f.at("for").fail("for and for_checks both say how long the condition must hold; keep one of them")
	}
	if r.Every != 0 && (r.Every < Second || r.Every > MaxSpan) {
		f.at("every").fail("%s is out of bounds; want 1s to %s", r.Every, MaxSpan)
	}
}

func (a Action) check(f field) {
	targets, known := actionTargets[a.Op]
	if !known {
		f.at("op").fail("%s is not an action: %s", syntax.Quote(a.Op), syntax.AllowedValuesHint(a.Op, ActionOps()))
		return
	}

	switch {
	case targets == targetRequired && a.Target == "":
		f.at("target").fail("%s needs something to act on", a.Op)
	case targets == targetNone && a.Target != "":
		f.at("target").fail("%s acts on this host and takes no target", a.Op)
	}
	f.at("target").checkText(a.Target, syntax.MaxText)

	args := f.at("args")
	if len(a.Args) > maxActions {
		args.fail("%d arguments; at most %d are allowed", len(a.Args), maxActions)
		return
	}
	for _, k := range sortedKeys(a.Args) {
		args.checkText(k, syntax.MaxName)
		switch a.Op {
		case "webhook":
			args.checkText(strings.NewReplacer("${", "  ", "\n", " ").Replace(a.Args[k]), syntax.MaxText) // a webhook's message may contain newlines and placeholders
		case "run":
			args.checkCommandWord(a.Args[k])
		default:
			args.checkText(a.Args[k], syntax.MaxText)
		}
	}

	switch a.Op {
	case "signal":
		args.checkOneOf(a.Args["signal"], syntax.Signals()...)
	case "webhook":
		_, err := a.webhookURL()
		f.at("target").failIf(err)
		_, err = a.Body(nil)
		args.failIf(err)
	case "run":
		_, err := a.Hook()
		f.failIf(err)
	case "throttle":
		_, err := a.Throttle()
		args.failIf(err)
	case "cordon", "mute":
		args.failIf(a.checkArgNames())
	case "claim":
		args.failIf(a.checkArgNames())
		if a.Target != "" {
			_, err := a.Address()
			f.at("target").failIf(err)
		}
	}
}

// Unit returns the systemd unit that an action names, as in restart("unit:nginx.service").
func (a Action) Unit() (unit string, ok bool) {
	if unit, ok = strings.CutPrefix(a.Target, "unit:"); ok && a.CanActOnUnit() {
		return unit, true
	}
	return "", false
}

// CanActOnUnit reports whether the action's operation exists for systemd units.
func (a Action) CanActOnUnit() bool {
	return slices.Contains([]string{"restart", "stop", "signal", "throttle"}, a.Op)
}

// ActsOnMatchedUnits reports whether an action is aimed at the systemd units that a pattern in the scope matches.
func (r Reflex) ActsOnMatchedUnits() bool {
	pattern, isUnit := strings.CutPrefix(r.Scope, "unit:")
	return isUnit && strings.Contains(pattern, "*") && slices.ContainsFunc(r.Act, func(a Action) bool { return a.CanActOnUnit() && a.Target == "" })
}

// Mutes reports whether the rule has the action mute.
func (r Reflex) Mutes() bool {
	return slices.ContainsFunc(r.Act, func(a Action) bool { return a.Op == "mute" })
}

// checkRateLimit validates a limit such as "3/10m".
func checkRateLimit(s string) error {
	m := limitForm().FindStringSubmatch(s)
	if m != nil {
		if d, err := time.ParseDuration(m[1]); err == nil && d > 0 && Duration(d) <= MaxSpan {
			return nil
		}
	}
	return fmt.Errorf("%s is not a limit such as 3/10m, three in ten minutes", syntax.Quote(s))
}
