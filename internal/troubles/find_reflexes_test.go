package troubles_test

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestRuleFailuresOnManyHostsAreReportedOnce(t *testing.T) {
	in := troublestest.Well()
	stopped := api.ReflexTrouble{Reflex: "leak", State: reflexes.TroubleCommonCause, Why: "the action has not helped on host h1"}
	for i, target := range []string{"copy:web/0", "copy:web/1", "copy:web/2"} {
		stopped.Target = target
		in.Hosts[i].Reflexes = []api.ReflexTrouble{stopped}
	}
	in.Hosts[0].Reflexes[0].State, in.Hosts[0].Reflexes[0].Why = reflexes.TroubleGaveUp, "restart() brought no improvement"

	verdict := Diagnose(in, now)
	expect(t, outline(in)+"; "+keys(in, Critical), "critical reflex-gave-up; reflex/leak")
	expect(t, verdict.Troubles[0].Why, "copy:web/0 on h1: restart() brought no improvement. "+
		"copy:web/1 on h2 and copy:web/2 on h3: stopped, because the action has not helped on host h1.")
	if verdict.WorstSeverityOfHost("h3") != Critical || verdict.WorstSeverityOfApp(in.Apps[0]) != Critical {
		t.Errorf("h3 is %s, and web is %s", verdict.WorstSeverityOfHost("h3"), verdict.WorstSeverityOfApp(in.Apps[0]))
	}

	for i := range in.Hosts {
		in.Hosts[i].Reflexes[0].Severity = intent.SeverityWarning
	}
	expect(t, outline(in)+"; "+keys(in, Critical), "warning reflex-warning; ")
}

func TestUnrunnableRuleIsReportedOnlyIfNoHostCanRunItOrItIsInAnApp(t *testing.T) {
	in := troublestest.Well()
	unable := api.ReflexTrouble{Reflex: "raid", State: reflexes.TroubleUnable, Why: "allow_run is off"}
	for i, want := range []string{"", "", "warning reflex-unable"} {
		in.Hosts[i].Reflexes = []api.ReflexTrouble{unable}
		expect(t, outline(in), want)
	}

	in = troublestest.Well()
	unable.App = "web" // only the hosts of its copies have it
	in.Hosts[0].Reflexes = []api.ReflexTrouble{unable}
	expect(t, outline(in), "warning reflex-unable")
}

func TestRuleThatGaveUpIsReportedFromOneHostsStatusAlone(t *testing.T) {
	own := api.Host{Name: "h1", Reflexes: []api.ReflexTrouble{
		{Reflex: "raid", State: reflexes.TroubleUnable, Why: "allow_run is off"},
		{Reflex: "leak", State: reflexes.TroubleGaveUp, Why: "restart() brought no improvement"},
	}}
	if got := ReflexTroubles([]api.Host{own}, now); len(got) != 1 || got[0].Kind != ReflexGaveUp {
		t.Errorf("%+v", got)
	}
}
