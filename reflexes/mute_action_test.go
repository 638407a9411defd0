package reflexes

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// unitRule declares a local repair of redis.service that never gives up.
func unitRule(name, when, act, more string) string {
	return `reflex "` + name + `" {
  scope        = "unit:redis.service"
  when         = "` + when + `"
  act          = [` + act + `]
  tries        = -1
  cooldown     = "10s"
  limit        = "60/10m"
  local_repair = true
  ` + more + "\n}\n"
}

func (h *repairHost) countActions(op string) (n int) {
	for _, act := range h.acts {
		n += boolToInt(act.Do.Op == op)
	}
	return n
}

func TestMuteAfterRestartsHoldsAllRulesOfTheUnitUntilAReset(t *testing.T) {
	repairs := unitRule("down", "unit.state == 'failed'", "restart()", "") + unitRule("large", "unit.mem_bytes > 1GiB", "restart()", "")
	h := newRepairHost(t, compile(t, repairs+unitRule("timeout", "unit.restarts_10m >= 3", `mute(), emit("dead", "critical")`, `clear = "false"`)),
		append(unitReadings(redisUnit, "failed", true), Reading{Var: UnitMemBytes, Target: redisUnit, Value: Int(2 << 30)})...)

	if h.run(time.Hour); h.countActions("restart") != 3 || !h.reported(ReasonMutedByRule) || !strings.HasPrefix(h.troubleText(), "emitted critical") {
		t.Fatalf("%d restarts in an hour; trouble: %s", h.countActions("restart"), h.troubleText())
	}
	for want := 6; want <= 9; want += 3 { // the second reset comes while the restarts are within ten minutes
		h.e.Reset(h.now, "timeout", redisUnit)
		if h.run(5 * time.Minute); h.countActions("restart") != want {
			t.Errorf("%d restarts after a reset, want %d", h.countActions("restart"), want)
		}
	}
}

func TestMuteEndsWithItsIncident(t *testing.T) {
	const hot = "host.memory.available_ratio < 0.05"
	down := unitRule("down", "unit.state == 'inactive'", "restart()", "")
	for name, c := range map[string]struct {
		rules         string
		stops, starts bool // while the incident lasts
	}{
		"beside a stop":      {unitRule("shed", hot, "[stop(), mute()]", ""), true, false},
		"two that both mute": {unitRule("shed", hot, "[stop(), mute()]", "") + unitRule("too", hot, "mute()", ""), true, false},
		"after a give-up":    {unitRule("given-up", hot, "mute()", "") + unitRule("shed", hot, "[stop(), mute()]", `for = "5s"`), false, false},
		"an observing rule":  {unitRule("shed", hot, "mute()", `mode = "observe"`), false, true},
		"another unit":       {strings.Replace(unitRule("shed", hot, "mute()", ""), "redis", "other", 1), false, true},
	} {
		units := append(unitReadings(redisUnit, "inactive", true), unitReadings(Target{ScopeUnit, "other.service"}, "active", true)...)
		h := newRepairHost(t, compile(t, down+c.rules), append(memory(0.01), units...)...)
		if h.run(5 * time.Minute); h.countActions("stop") > 0 != c.stops || h.countActions("restart") > 0 != c.starts {
			t.Errorf("%s: %d stops, %d restarts", name, h.countActions("stop"), h.countActions("restart"))
		}
		h.facts, h.acts = append(memory(0.5), units...), nil
		if h.run(2 * time.Minute); h.countActions("restart") == 0 {
			t.Errorf("%s: the mute outlasts the incident", name)
		}
	}
}

func TestMuteNeedsAUnitALastingConditionAndConsent(t *testing.T) {
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	for want, r := range map[string]intent.Reflex{
		"name one":            {When: "!leader.known", LocalRepair: true},
		"is an instant":       {Scope: "unit:a.service", When: "unit.failures > 0", LocalRepair: true},
		"local_repair = true": {Scope: "unit:a.service", When: "unit.restarts_10m > 2"},
	} {
		r.Name, r.Act = "r", []intent.Action{{Op: "mute"}}
		if _, err := c.Compile(r, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

func TestRuleIsNotBlindBecauseItsUnitIsDown(t *testing.T) {
	for state, isBlind := range map[string]bool{"active": true, "inactive": false, "failed": false} {
		h := newRepairHost(t, compile(t, unitRule("large", "unit.mem_bytes > 1GiB", "restart()", "")), unitReadings(redisUnit, state, true)...)
		if h.run(5 * time.Minute); strings.HasPrefix(h.troubleText(), "blind") != isBlind {
			t.Errorf("%s: the trouble is %q", state, h.troubleText())
		}
	}
}
