package reflexes

import (
	"strings"
	"testing"
	"time"
)

func TestTrialPredictsWhatAnEventOrAnActionWouldMeet(t *testing.T) {
	link, web := Target{ScopeLink, "eth0"}, CopyTarget("web/0")
	h := newRepairHost(t, nil, append(unitReadings(redisUnit, "inactive", false),
		Reading{Var: HostName, Target: Host(), Value: Text("h1")},
		Reading{Var: LeaderSelf, Target: Host(), Value: Bool(false)},
		Reading{Var: LinkUp, Target: link, Value: Bool(true)},
		Reading{Var: AppRunning, Target: web, Value: Bool(true)},
		Reading{Var: ExitCode, Target: web, Value: Int(0)},
		senseReading(SenseCount, "log", Int(3)))...)
	h.run(time.Second)
	senses := []Reading{senseReading(SenseCount, "log", Int(0)), senseReading(SenseExists, "log", Bool(false)), senseReading(SenseOK, "ping", Bool(true))}

	for _, c := range []struct{ scope, when, act, want string }{
		// The rest of the condition decides, unless the event can change it.
		{"host", "sense.log.count > 0 && host.name == 'h2'", `emit("x")`, "false"},
		{"host", "sense.log.count > 0 && host.name == 'h1'", `emit("x")`, "unknown"},
		{"host", "sense.log.count > 0 && leader.self", `emit("x")`, "false"},
		{"host", "sense.log.count > 0 && !sense.ping.ok", `emit("x")`, "false"},
		{"host", "sense.log.count > 0 && sense.log.exists", `emit("x")`, "unknown"},
		{"sense:log", "sense.count > 0 && sense.log.exists", `emit("x")`, "unknown"},
		{"host", "leader.changes > 0 && leader.self", `emit("x")`, "unknown"},
		{"host", "host.oom.count > 0 && host.name == 'h2'", `emit("x")`, "false"},
		{"link:eth0", "link.downs > 0 && !link.up", `emit("x")`, "unknown"},
		{"copy:web", "exit.code == 78 && !app.running", `stop()`, "unknown"},

		{"host", "sense.log.count_1m >= 3", `emit("x")`, "true"},

		// An action needs its target.
		{"host", "!leader.self", `restart("web")`, "true"},
		{"host", "!leader.self", `restart("web/0")`, "true"},
		{"host", "!leader.self", `restart("web/1")`, "true nothing of web/1 is on this host"},
		{"host", "!leader.self", `restart("db"), emit("x")`, `true nothing of db is on this host; the rule would go on to emit("x")`},
		{"host", "!leader.self", `emit("x"), restart("db")`, "true"},
		{"host", "leader.self", `restart("db")`, "false"},
		{"host", "sense.log.count > 0", `restart("unit:redis.service")`, "unknown unit redis.service is not in use on this host"},
	} {
		r := compile(t, rule(c.when, c.act, "local_repair = true\nscope = \""+c.scope+"\""))[0]
		state := h.e.Try(h.now, r, at(senses, h.now), []Target{web})[0]
		if got := state.Truth; state.NoTarget && got+" "+state.Why != c.want || !state.NoTarget && got != c.want {
			t.Errorf("when = %q, act = [%s]: %s, want %s", c.when, c.act, strings.TrimSpace(got+" "+state.Why), c.want)
		}
	}
}
