package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestReflexTryPrintsEachHost(t *testing.T) {
	target := func(verdict api.TrialVerdict, why string, facts ...api.ReflexFact) []api.TargetTrial {
		return []api.TargetTrial{{Target: "unit:redis.service", Verdict: verdict, Why: why, Action: "restart()", Facts: facts}}
	}
	failed := api.ReflexFact{Var: "unit.state", Value: hidden.With(api.ReflexValue{}, reflexes.Text("failed"))}
	f := newFakeAgent(t)
	f.answer("POST /v1/reflexes/try", api.Trial{Missing: []string{"h5"}, Hosts: []api.HostTrial{
		{Host: "h1", Rules: []api.RuleTrial{{Rule: "redis", Targets: target(api.VerdictActs, "", failed)}}},
		{Host: "h2", Rules: []api.RuleTrial{{Rule: "redis", Unable: "no consent", Targets: target(api.VerdictUnable, "", failed)}}},
		{Host: "h3", Rules: []api.RuleTrial{{Rule: "redis", Unable: "no consent", Targets: target(api.VerdictNoTarget, "not \x1b[2Jinstalled")}}},
		{Host: "h4", Rules: []api.RuleTrial{{Rule: "redis", Targets: target(api.VerdictUnknown, "", api.ReflexFact{Var: "unit.state"})}}},
	}})

	const rule = "reflex \"redis\" {\nscope = \"unit:redis.service\"\nwhen = \"unit.state == 'failed'\"\nact = [restart()]\nlocal_repair = true\n}"
	got := invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: rule}.run(t, "reflex", "try", "-")
	for _, want := range []string{
		"  h1 unit:redis.service: would restart() now\n    unit.state = \"failed\"\n",
		"  h2 unit:redis.service: the condition holds, but the rule cannot act\n    unit.state = \"failed\"\n    no consent\n",
		"installed\n  h4 unit:redis.service: would not act: a value is not known\n    unit.state is not known\n",
	} {
		if !strings.Contains(got.out, want) {
			t.Errorf("%q is not in\n%s", want, got.out)
		}
	}
	if got.code != 0 || strings.Contains(got.out, "\x1b") || !strings.Contains(got.errs, "no answer from h5") {
		t.Errorf("%+v", got)
	}
}

func TestReflexTryPromisesAnActionAtTheNextEventOnlyIfTheRuleCanAct(t *testing.T) {
	awaits := []api.TargetTrial{{Target: "host", Verdict: api.VerdictAwaitsEvent, Action: "run()"}}
	f := newFakeAgent(t)
	f.answer("POST /v1/reflexes/try", api.Trial{Hosts: []api.HostTrial{
		{Host: "h1", Rules: []api.RuleTrial{{Rule: "oom", Targets: awaits}}},
		{Host: "h2", Rules: []api.RuleTrial{{Rule: "oom", Unable: "no consent", Targets: awaits}}},
	}})

	for mode, want := range map[string]string{
		"enforce": "h1: would run() at the next event\n  h2: the next event would fire the rule, but it cannot act\n",
		"observe": "h1: would report run() at the next event, because it only observes\n",
	} {
		rule := "reflex \"oom\" {\nwhen = \"host.oom.count > 0\"\nact = [run(\"/bin/true\")]\nmode = \"" + mode + "\"\n}"
		if got := (invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: rule}).run(t, "reflex", "try", "-"); !strings.Contains(got.out, want) {
			t.Errorf("%q is not in %+v", want, got)
		}
	}
}

func TestValidateAndReflexTryRefuseARuleThatCanNeverWork(t *testing.T) {
	const rule = "sense \"conf\" { files = [\"/etc/conf\"] }\nreflex \"r\" {\nwhen = \"!sense.conf.ok\"\nact = [emit(\"x\")]\n}"
	for _, command := range [][]string{{"validate", "-"}, {"reflex", "try", "-"}} {
		if got := (invocation{stdin: rule}).run(t, command...); got.code == 0 || !strings.Contains(got.errs, "reflex.r.when: it can never hold") {
			t.Errorf("%v: %+v", command, got)
		}
	}
}

func TestInitAndJoinExplainTheHostBlocksSetting(t *testing.T) {
	for _, lacks := range []bool{false, true} {
		f := newFakeAgent(t)
		f.answer("POST /v1/init", api.InitResponse{Name: "main", NoHostBlocks: lacks})
		f.answer("POST /v1/join", api.JoinResponse{Name: "main", NoHostBlocks: lacks})
		for _, command := range [][]string{{"init"}, {"join", "h1", "--token", "secret"}} {
			if got := f.run(command...); got.code != 0 || strings.Contains(got.errs, "allow_host_blocks = true") != lacks {
				t.Errorf("%s on a host that lacks the setting (%v): %+v", command[0], lacks, got)
			}
		}
	}
}
