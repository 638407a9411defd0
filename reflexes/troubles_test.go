package reflexes

import (
	"fmt"
	"testing"
	"time"
)

func (h *hostUnderTest) troubles() (text string) {
	list, _ := h.e.RulesNeedingAttention(h.now)
	for _, t := range list {
		text += fmt.Sprintf("%s %s", t.State, t.Severity)
	}
	return text
}

// waitUnder is pass with an SafeguardInputs.
func (h *hostUnderTest) waitUnder(a SafeguardInputs, d time.Duration) {
	for end := h.now + d; h.now < end; {
		h.now += time.Second
		firings, _ := h.e.Step(h.now, at(h.facts, h.now))
		for _, f := range firings {
			if act, ok := h.e.Permit(h.now, f, a); ok {
				h.e.Done(h.now, act.ID, true, "")
			}
		}
	}
}

func TestOnlyRuleStatesThatNeedAttentionAreReportedAsProblems(t *testing.T) {
	const short = `when = "host.memory.available_ratio < 0.05"` + "\n"
	const meshWide = "\ncooldown = \"1m\"\nlimit = \"3/1h\""
	for name, c := range map[string]struct {
		rule  string
		a     SafeguardInputs
		after time.Duration
		want  string
	}{
		"an emit":                 {short + `act = [emit("low", "critical")]`, SafeguardInputs{}, time.Second, "emitted critical"},
		"another spelling":        {short + `act = [emit("low", "Warn")]`, SafeguardInputs{}, time.Hour, "emitted warning"},
		"no severity":             {short + `act = [emit("low")]`, SafeguardInputs{}, time.Hour, ""},
		"an observing rule":       {short + `act = [emit("low", "critical")]` + "\nmode = \"observe\"", SafeguardInputs{}, time.Hour, ""},
		"an emit not yet reached": {short + `act = [restart("cache"), emit("low", "critical")]`, SafeguardInputs{}, 100 * time.Second, ""},
		"an emit after two tries": {short + `act = [restart("cache"), emit("low", "critical")]`, SafeguardInputs{}, 130 * time.Second, "emitted critical"},
		"no improvement":          {short + `act = [restart("cache")]`, SafeguardInputs{}, 130 * time.Second, "gave-up "},
		"nothing to act on":       {short + `act = [restart("cache")]`, SafeguardInputs{Absent: true}, time.Hour, ""},
		"an emit after a skip": {
			short + `act = [restart("cache"), emit("low", "critical")]`,
			SafeguardInputs{Absent: true}, 130 * time.Second, "emitted critical",
		},
		"an emit with a skip":      {short + `act = [emit("low", "warning"), restart("cache")]`, SafeguardInputs{Absent: true}, time.Hour, "emitted warning"},
		"a short block":            {short + `act = [restart("cache")]`, SafeguardInputs{Scarce: true}, 4 * time.Minute, ""},
		"a long block":             {short + `act = [restart("cache")]`, SafeguardInputs{Scarce: true}, 6 * time.Minute, "blocked "},
		"a block before an emit":   {short + `act = [emit("low", "critical"), drain_self()]` + meshWide, SafeguardInputs{}, 6 * time.Minute, "blocked critical"},
		"a goal that is met":       {short + `act = [drain_self()]` + meshWide, SafeguardInputs{Needless: true}, time.Hour, ""},
		"a variable not yet known": {`when = "host.swap.used_ratio > 0.5"` + "\n" + `act = [emit("swap")]`, SafeguardInputs{}, time.Minute, ""},
		"a variable never known":   {`when = "host.swap.used_ratio > 0.5"` + "\n" + `act = [emit("swap")]`, SafeguardInputs{}, 3 * time.Minute, "blind "},
		"a missing sense":          {`when = "!sense.ok"` + "\nscope = \"sense:probe\"\n" + `act = [emit("probe")]`, SafeguardInputs{}, 3 * time.Minute, "unable "},
		"an app that is elsewhere": {`when = "!app.ready"` + "\nscope = \"copy:web/1\"\n" + `act = [emit("web")]`, SafeguardInputs{}, 3 * time.Minute, ""},
	} {
		h := newHost(t, "1", compile(t, "reflex \"r\" {\n"+c.rule+"\n}"))
		h.facts = memory(0.01)
		if h.waitUnder(c.a, c.after); h.troubles() != c.want {
			t.Errorf("%s: %q, want %q", name, h.troubles(), c.want)
		}
		if c.want == "blind " || c.want == "unable " {
			continue
		}
		h.facts = memory(0.5)
		if h.waitUnder(c.a, 70*time.Second); h.troubles() != "" && h.e.rules.list[0].rule.reads[0] == HostMemAvail {
			t.Errorf("%s: %q after the incident", name, h.troubles())
		}
	}
}

func TestIncidentDuringTheCooldownIsReported(t *testing.T) {
	h := newHost(t, "1", compile(t, `reflex "r" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [emit("low", "critical")]
  cooldown = "1h"
}`))
	for _, step := range []struct {
		memory float64
		want   string
	}{{0.01, "emitted critical"}, {0.5, ""}, {0.01, "emitted critical"}} {
		h.facts = memory(step.memory)
		if h.pass(5 * time.Second); h.troubles() != step.want {
			t.Errorf("at %v: %q, want %q", h.now, h.troubles(), step.want)
		}
	}
	if h.e.Mute(h.now, "r", Target{}, time.Hour, false); h.troubles() != "" {
		t.Errorf("while it is muted: %q", h.troubles())
	}
}

func TestLocalRepairNeedsNoLeaderButRespectsAFreeze(t *testing.T) {
	gap := []Reading{{Var: ClockGaps, Target: Host(), Value: Int(1)}}
	for _, c := range []struct {
		a    SafeguardInputs
		want Reason
	}{
		{SafeguardInputs{Repair: true, GateShut: true, NoToken: true}, ReasonNone},
		{SafeguardInputs{Repair: true, Frozen: true}, ReasonFrozen},
		{SafeguardInputs{Repair: true, SameRule: 3, Others: []PeerActionProgress{{Host: "h2", Phase: PhaseTrying}}}, ReasonTurn},
		{SafeguardInputs{Permitted: true}, ReasonDoubt},
	} {
		h := newHost(t, "1", compile(t, `reflex "fix" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [restart("unit:nginx.service")]
  cooldown = "1m"
  limit    = "3/1h"
}`))
		h.e.Step(0, gap)
		if got := h.holds("fix", c.a); got != c.want {
			t.Errorf("%+v: %q, want %q", c.a, got, c.want)
		}
	}
}

func TestEachRuleCountsOnlyOutputThatMatchesItsOwnPattern(t *testing.T) {
	rules := compile(t, `reflex "panics" {
  scope  = "copy:web"
  output = "panic:"
  when   = "output.matches_1m > 0"
  act    = [emit("panic")]
}
reflex "timeouts" {
  scope  = "copy:web"
  output = "timed? ?out"
  when   = "output.matches_1m > 0"
  act    = [emit("timeout")]
}`)
	h := newHost(t, "1", rules)
	h.facts = []Reading{
		{Var: OutputMatches, Target: rules[0].LogMatchKey(web0), Value: Int(0)},
		{Var: OutputMatches, Target: rules[1].LogMatchKey(web0), Value: Int(2)},
	}
	if acts := h.pass(time.Second); len(acts) != 1 || acts[0].Rule != rules[1].Name || acts[0].Target != web0 || acts[0].Facts[0].Target != web0 {
		t.Errorf("acts: %+v", acts)
	}
	h.e.Forget(h.now, web0)
	for key := range h.e.variables {
		if key.id == OutputMatches {
			t.Errorf("%v is left", key)
		}
	}
}

// The sense of output scans by itself, so its last count of a removed copy can arrive after Forget.
func TestLateCountOfOutputDoesNotKeepARemovedCopy(t *testing.T) {
	rules := compile(t, `reflex "stuck" {
  scope  = "copy:web"
  output = "deadlock"
  when   = "output.matches_1m > 0"
  act    = [restart()]
}`)
	count := Reading{Var: OutputMatches, Target: rules[0].LogMatchKey(web0), Value: Int(0)}
	h := newHost(t, "1", rules)
	h.facts = []Reading{count}
	h.pass(time.Second)
	h.e.Forget(h.now, web0)
	h.pass(time.Second)

	h.facts[0].Value = Value{}
	h.pass(time.Second)
	h.facts = nil
	h.pass(time.Minute)
	if got := h.e.TakeOutcomes(); len(got) > 0 || h.e.targets.known[web0] {
		t.Errorf("the rule still watches the copy: %+v", got)
	}
}
