//go:build linux

package admit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const declarationsForRules = `
app "web" {
  run { command = ["web"] }
  port "http" {}
  route "web.test" {}
  resources {
    cpu    = 1
    memory = "1GiB"
  }
}
app "plain" {
  per_host = true
  run { command = ["plain"] }
}
app "single" {
  run { command = ["single"] }
  restart { limit = 0 }
}
sense "probe" { command = ["/bin/true"] }
sense "conf" { files = ["/etc/conf"] }
sense "news" { events = ["user.news.>"] }
`

func parseIntents(t *testing.T, text string) intent.Intents {
	t.Helper()
	in, err := hcl.Parse("test.hcl", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return in
}

// Each scope, variable and action is accepted together exactly if the manual says that it works.
func TestEachTripleOfScopeVariableAndActionIsAcceptedIfItCanWork(t *testing.T) {
	judge, err := NewJudge()
	if err != nil {
		t.Fatal(err)
	}
	declared := parseIntents(t, declarationsForRules)
	scopes := map[reflexes.Scope][]string{
		reflexes.ScopeHost: {"host"}, reflexes.ScopeApp: {"app:web"}, reflexes.ScopeCopy: {"copy:web"}, reflexes.ScopeLink: {"link:eth0"},
		reflexes.ScopeDisk: {"disk:/var"}, reflexes.ScopeUnit: {"unit:db.service", "unit:db.timer"}, reflexes.ScopePeer: {"peer:*"},
		reflexes.ScopeSense: {"sense:probe", "sense:conf", "sense:news"},
	}

	for _, id := range reflexes.Vars() {
		if scopes[id.Info().Scope] == nil {
			t.Fatalf("the test has no scope for %s", id)
		}
		for kind, names := range scopes {
			for _, scope := range names {
				for _, op := range intent.ActionOps() {
					rule := ruleOfTriple(kind, scope, id, op)
					compiled, err := judge.Rule(rule, "")
					if err == nil {
						err = cmp.Or(checkLintErrors(compiled), refusalsIn(reflexes.LintUnworkable(compiled, declared)))
					}
					if want := canWork(t, kind, scope, id, op); want != (err == nil) {
						t.Errorf("scope = %q, when = %q, %s(): it can work: %v, but the refusal is %v", scope, rule.When, op, want, err)
					}
				}
			}
		}
	}
}

// ruleOfTriple returns a rule whose action is on its own target, or else on the app web.
func ruleOfTriple(kind reflexes.Scope, scope string, id reflexes.VarID, op string) intent.Reflex {
	conditions := map[expr.Type]string{expr.BoolType: "%s", expr.IntType: "%s > 1", expr.FloatType: "%s > 0.5", expr.StringType: "%s != 'x'"}
	rule := intent.Reflex{Name: "r", Scope: scope, When: fmt.Sprintf(conditions[id.Info().Type], id), Limit: "1/1h", Cooldown: intent.Minute, LocalRepair: op == "mute"}
	if id == reflexes.OutputMatches {
		rule.Output = "error"
	}

	act := intent.Action{Op: op, Target: map[string]string{"run": "/bin/true", "emit": "x", "webhook": "https://example.org", "claim": "10.0.0.1/24"}[op]}
	hasOwnTarget := kind == reflexes.ScopeApp || kind == reflexes.ScopeCopy || kind == reflexes.ScopeUnit && op != "evict"
	if !hasOwnTarget && slices.Contains([]string{"restart", "stop", "signal", "throttle", "evict"}, op) {
		act.Target = "web"
	}
	rule.Act = []intent.Action{act}
	return rule
}

// canWork is the manual's account of which rules work.
func canWork(t *testing.T, kind reflexes.Scope, scope string, id reflexes.VarID, op string) bool {
	v, isTimer := id.Info(), strings.HasSuffix(scope, ".timer")
	variablesOfSense := map[string][]reflexes.VarID{
		"sense:probe": new(senses.Command).Vars(), "sense:conf": new(senses.Files).Vars(), "sense:news": new(senses.Events).Vars(),
	}
	switch {
	case v.Scope != reflexes.ScopeHost && v.Scope != kind && (v.Scope != reflexes.ScopeApp || kind != reflexes.ScopeCopy):
		return false
	case v.Scope == reflexes.ScopeSense && !slices.Contains(variablesOfSense[scope], cmp.Or(v.Of, id)):
		return false
	case isTimer && v.Scope == reflexes.ScopeUnit && strings.HasPrefix(v.Source, "cgroup"):
		return false
	}

	isEvent := v.Kind() == "edge"
	switch op {
	case "emit", "webhook", "run", "restart", "stop":
		return true
	case "signal", "throttle":
		return !isTimer && !(isEvent && v.Scope == reflexes.ScopeUnit) && cmp.Or(v.With, id) != reflexes.ExitCount
	case "claim":
		return !isEvent
	case "mute":
		return !isEvent && kind == reflexes.ScopeUnit
	case "cordon":
		return !isEvent && kind != reflexes.ScopePeer
	case "evict", "drain_self":
		return kind != reflexes.ScopePeer
	}
	t.Fatalf("the test does not say when the action %s works", op)
	return false
}

func TestRulesThatCanNeverWorkAreRefusedWithARemedy(t *testing.T) {
	mesh := parseIntents(t, declarationsForRules)
	const hup = `signal({ signal = "SIGHUP" })`
	for _, c := range []struct{ scope, when, act, want string }{
		{"host", "!sense.conf.ok", `emit("x")`, "sense.conf.ok is unknown, because sense conf watches files; read one of count, count_1m,"},
		{"host", "sense.probe.count > 0 || !leader.known", `emit("x")`, "sense probe runs a command; read one of ok,"},
		{"host", "!sense.conf.ok || !sense.probe.ok", `emit("x")`, ""},
		{"host", "sense.conf.text.contains('x')", `emit("x")`, "sense conf watches files"},
		{"host", "sense.probe.text.contains('x')", `emit("x")`, ""},
		{"host", "!sense.later.ok", `emit("x")`, ""},
		{"host", "sense.conf.count == 0", `emit("x")`, "it can never hold; compare"},
		{"host", "sense.conf.count_1m == 0", `emit("x")`, ""},
		{"app:web", "app.copies == 0", `emit("x")`, "app.copies is at least 1"},
		{"copy:plain", "app.mem_ratio > 0.9", "restart()", "app plain has no resources.memory; set that, or read app.mem_bytes"},
		{"copy:plain/0", "app.running && app.cpu_ratio > 0.9", "restart()", "app plain has no resources.cpu"},
		{"copy:plain", "requests.failed_1m > 9", "restart()", "app plain has no route"},
		{"copy:*", "app.mem_ratio > 0.9", `emit("x")`, ""},
		{"unit:db.service", "!unit.in_use", `emit("x")`, ""},
		{"copy:web", "!app.running", hup, "act[0]: signal needs a process, and the condition holds only when the copy has none; restart() it"},
		{"copy:web", "exit.code == 1", `signal("web", "SIGHUP")`, "signal needs a process"},
		{"copy:web", "exit.code == 1", `signal("plain", "SIGHUP")`, ""},
		{"copy:web", "!app.ready", hup, ""},
		{"copy:single", "exit.code == 1", "restart()", "never runs again, because its restart.limit is 0; remove that limit"},
		{"copy:single", "app.mem_bytes > 1GiB", "restart()", ""},
		{"unit:db.service", "unit.state in ['failed', 'inactive']", `restart(), throttle({ cpu = "50%" })`, "act[1]: throttle needs a process"},
		{"unit:db.service", "unit.state == 'failed'", `[restart(), throttle({ cpu = "50%" })]`, ""},
		{"unit:db.service", "unit.state == 'failed' || !sense.probe.ok", hup, ""},
		{"host", "!leader.known", `signal("unit:data.mount", "SIGHUP")`, "signal needs a service, and data.mount is none"},
		{"host", "!leader.known", `evict("plain")`, "has no other host to go to; restart it instead"},
	} {
		const rule = "reflex \"r\" {\n scope = %q\n when = %q\n act = [%s]\n limit = \"9/1h\"\n cooldown = \"1m\"\n}"
		in := parseIntents(t, fmt.Sprintf(rule, c.scope, c.when, c.act))
		if err := CheckDeclared(in); err != nil {
			t.Errorf("%+v: a stored rule must stay valid: %v", c, err)
		}
		if err := CheckRulesCanWork(in, mesh); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
