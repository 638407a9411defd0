package overview

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func ruleEventAt(second int, host string, p events.Payload) events.Event {
	data, _ := json.Marshal(p)
	return events.Event{
		ID: fmt.Sprint(host, second), Source: "/hosts/" + host, Type: events.TypePrefix + p.EventType(), Data: data,
		Time: now.Add(time.Duration(second-60) * time.Second),
	}
}

func ruleLines(in Input) string {
	var lines []string
	for _, r := range Build(in, now).Rules {
		lines = append(lines, fmt.Sprint(r.Name, " ", r.Level, " ", r.Watches))
		for _, l := range r.Outcomes {
			lines = append(lines, "  "+l.Text+": "+l.Detail)
		}
	}
	return strings.Join(lines, "\n")
}

func TestARuleSaysWhereItWatchesActedAndWasBlocked(t *testing.T) {
	in := wellMesh(5, 1)
	in.RuleLog, in.Rules = NewRuleLog(), []api.Reflex{
		{Name: "disk", Scope: "disk:/"}, {Name: "leak", App: "a0", Scope: "copy:a0"}, {Name: "leak", Scope: "copy:a0", Mode: intent.ModeObserve},
		{Name: "old", Scope: "copy:gone"},
	}
	in.Hosts[4].Reflexes = []api.ReflexTrouble{{Reflex: "disk", State: reflexes.TroubleGaveUp, Why: "no improvement"}}
	facts := map[string]json.RawMessage{"app.mem_bytes": json.RawMessage("3221225472")}
	blocked := events.ReflexSuppressed{Rule: "leak", App: "a0", Action: "restart()", Reason: "frozen"}
	acted := events.ReflexFired{Rule: "leak", App: "a0", Action: "restart()", Result: "ok", Facts: facts}
	all := []events.Event{
		ruleEventAt(1, "h1", blocked), ruleEventAt(2, "h1", acted), // the action ends the block
		ruleEventAt(3, "h2", acted), ruleEventAt(4, "h2", blocked),
		ruleEventAt(5, "h3", blocked), ruleEventAt(6, "h3", events.ReflexCleared{Rule: "leak", App: "a0"}),
	}
	slices.Reverse(all)
	for _, e := range slices.Concat(all, all) { // a new stream repeats the events
		in.RuleLog.Add(e)
	}

	const want = `a0/leak warning watches on h1 and h2
  was blocked on h2: restart(): frozen
  acted on h1 and h2: last on h2: restart() (app.mem_bytes = 3 GiB)
disk warning watches on 5 hosts
  is blocked on h5: no improvement
leak well only observes on h1 and h2
old well watches on no host`
	if got := ruleLines(in); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if recent := Build(in, now).Rules[0].Recent; len(recent) != len(all) || recent[0].Text != "cleared on h3" {
		t.Errorf("the last events are %+v", recent)
	}
	if in.RuleLog.Forget(now.Add(Past)); !strings.Contains(ruleLines(in), "a0/leak well") || len(in.RuleLog.byRule) > 0 {
		t.Errorf("an hour later:\n%s", ruleLines(in))
	}
}

func TestTheStatesOfARuleOnAllHosts(t *testing.T) {
	answer := api.ReflexesOfHosts{Missing: []string{"h9"}}
	for i, target := range []api.ReflexTarget{
		{State: "inactive", Facts: []api.ReflexFact{{Var: "sense.value"}}}, {State: "pending"}, {State: "acting"}, {State: "cooling"},
		{State: "firing", Why: "frozen", Target: "copy:web/1"}, {State: "off", Why: "no improvement"},
	} {
		answer.Hosts = append(answer.Hosts, api.HostReflexes{Host: fmt.Sprint("h", i+1), Reflexes: []api.LocalReflex{
			{Reflex: api.Reflex{Name: "leak"}, Targets: []api.ReflexTarget{target}},
			{Reflex: api.Reflex{Name: "leak", App: "other"}, Error: "belongs to another rule"},
		}})
	}
	got := DescribeRuleStates("leak", answer)
	if want := "It is blocked on h5 and h6. It acts on h3 and h4. It holds on h2. It watches on h1. Host h9 gave no answer."; got.Text != want {
		t.Errorf("got %q, want %q", got.Text, want)
	}
	if first, last := got.Targets[0], got.Targets[5]; first.Why != "frozen" || first.Target != "copy:web/1" || last.Values != "sense.value is not known" {
		t.Errorf("the targets are %+v", got.Targets)
	}
}

func TestARuleShowsEachWayInWhichItIsStuckNow(t *testing.T) {
	in := wellMesh(3, 1)
	in.RuleLog, in.Rules = NewRuleLog(), []api.Reflex{{Name: "disk", Scope: "disk:/data"}, {Name: "load"}, {Name: "typo", Scope: "disk:/dta"}}
	in.RuleLog.Add(ruleEventAt(1, "h1", events.ReflexSuppressed{Rule: "load", Action: "restart()", Reason: "frozen"}))
	report := func(host int, rule string, state reflexes.TroubleState) {
		in.Hosts[host].Reflexes = append(in.Hosts[host].Reflexes, api.ReflexTrouble{Reflex: rule, State: state, Why: string(state)})
	}
	report(0, "disk", reflexes.TroubleUnable)
	report(1, "load", reflexes.TroubleBlind)
	report(2, "load", reflexes.TroubleBlocked)
	for host := range in.Hosts {
		report(host, "typo", reflexes.TroubleUnable)
	}

	const want = `load warning watches on h1, h2 and h3
  is blocked on h3: blocked
  cannot decide on h2: blind
  was blocked on h1: restart(): frozen
typo warning watches on no host
  cannot work on h1, h2 and h3: unable
disk notice watches on h2 and h3
  cannot work on h1: unable`
	if got := ruleLines(in); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestARuleThatCannotWorkOrDecideDoesNotWatch(t *testing.T) {
	var answer api.ReflexesOfHosts
	for i, r := range []api.LocalReflex{
		{Error: "does not compile"},
		{Error: "may not reboot", Targets: []api.ReflexTarget{{State: "inactive", Truth: "false"}}},
		{Targets: []api.ReflexTarget{{State: "inactive", Truth: "unknown"}}},
		{Targets: []api.ReflexTarget{{State: "inactive", Truth: "false"}}},
	} {
		answer.Hosts = append(answer.Hosts, api.HostReflexes{Host: fmt.Sprint("h", i+1), Reflexes: []api.LocalReflex{r}})
	}
	if got, want := DescribeRuleStates("leak", answer).Text, "It cannot work on h1 and h2. It cannot decide on h3. It watches on h4."; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
