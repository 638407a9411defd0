package reflexes

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestCordonByARuleLastsUntilTheIncidentEnds(t *testing.T) {
	const short = "host.memory.available_ratio < 0.05"
	for name, c := range map[string]struct {
		rule  string
		after time.Duration
		want  bool
	}{
		"at once":            {rule(short, "cordon()", ""), time.Second, true},
		"for long":           {rule(short, "cordon()", ""), 2 * time.Hour, true},
		"before its time":    {rule(short, "cordon()", `for = "1m"`), 30 * time.Second, false},
		"an observing rule":  {rule(short, "cordon()", `mode = "observe"`), time.Minute, false},
		"a step not reached": {rule(short, `restart("cache"), cordon()`, ""), time.Minute, false},
		"after two tries":    {rule(short, `restart("cache"), cordon()`, ""), 3 * time.Minute, true},
	} {
		h := newHost(t, "1", compile(t, c.rule))
		h.facts = memory(0.01)
		if h.waitUnder(SafeguardInputs{}, c.after); (len(h.e.CordoningRules(h.now)) > 0) != c.want {
			t.Errorf("%s: the cordons are %v", name, h.e.CordoningRules(h.now))
		}
		h.facts = memory(0.5)
		if h.waitUnder(SafeguardInputs{}, 70*time.Second); len(h.e.CordoningRules(h.now)) > 0 {
			t.Errorf("%s: the cordon outlasts the incident", name)
		}
	}
}

func TestReflexDeclaredInAnAppMayNotCordonAHost(t *testing.T) {
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Compile(intent.Reflex{Name: "r", When: "!app.ready", Act: []intent.Action{{Op: "cordon"}}}, "web")
	if err == nil || !strings.Contains(err.Error(), "declare the reflex outside of the app") {
		t.Error(err)
	}
}
