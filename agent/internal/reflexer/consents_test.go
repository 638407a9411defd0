package reflexer

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestOnlyListedCommandsAndUnitsAreAllowedAsRepairs(t *testing.T) {
	host := consents{repairs: []string{"/usr/sbin/ip  link set eth0 up", "nginx.service"}}
	run := func(words ...string) intent.Action {
		a := intent.Action{Op: "run", Target: words[0], Args: map[string]string{"user": "root"}}
		for i, word := range words[1:] {
			a.Args[fmt.Sprint(i+1)] = word
		}
		return a
	}
	nginx := reflexes.Target{Scope: reflexes.ScopeUnit, Name: "nginx.service"}
	for _, c := range []struct {
		do   intent.Action
		on   reflexes.Target
		want bool
	}{
		{run("/usr/sbin/ip", "link", "set", "eth0", "up"), reflexes.Host(), true},
		{run("/usr/sbin/ip", "link", "set", "eth0", "down"), reflexes.Host(), false},
		{run("/usr/sbin/ip", "link", "set", "eth0", "up", "down"), reflexes.Host(), false},
		{run("/usr/sbin/ip", "link set", "eth0", "up"), reflexes.Host(), false},
		{run("/sbin/reboot"), nginx, false},
		{intent.Action{Op: "restart"}, nginx, true},
		{intent.Action{Op: "restart"}, reflexes.Target{Scope: reflexes.ScopeUnit, Name: "ssh.service"}, false},
		{intent.Action{Op: "drain_self"}, reflexes.Host(), false},
	} {
		if got := host.isLocalRepair(reflexes.StepAction{Do: c.do, On: c.on}, false); got != c.want {
			t.Errorf("%+v on %s: %v", c.do, c.on, got)
		}
	}
}

func TestAgentConfigCanForbidARulesRepair(t *testing.T) {
	own := func(keys ...string) hostconfig.ConfigSources {
		return hostconfig.ConfigSources{Blocks: true, Own: keys}
	}
	command := reflexes.StepAction{Do: intent.Action{Op: "run", Target: "/bin/true"}, On: reflexes.Host()}
	unit := reflexes.StepAction{Do: intent.Action{Op: "restart"}, On: reflexes.Target{Scope: reflexes.ScopeUnit, Name: "redis.service"}}

	for name, c := range map[string]struct {
		host          consents
		command, unit bool
	}{
		"host blocks":             {consents{source: own()}, true, true},
		"no host blocks":          {consents{}, false, false},
		"allow_run = false":       {consents{source: own("allow_run")}, false, true},
		"allow_run = true":        {consents{source: own("allow_run"), allowRun: true}, true, true},
		"other reflex_units":      {consents{source: own("reflex_units"), units: []string{"nginx.service"}}, true, false},
		"reflex_units with it":    {consents{source: own("reflex_units"), units: []string{"redis.service"}}, true, true},
		"local_repairs = []":      {consents{source: own("local_repairs")}, false, false},
		"local_repairs with unit": {consents{source: own("local_repairs"), repairs: []string{"redis.service"}}, false, true},
	} {
		if c.host.isLocalRepair(command, true) != c.command || (c.host.checkCommand(command.Do, true) == nil) != c.command {
			t.Errorf("%s: the command is allowed: %v", name, !c.command)
		}
		if c.host.isLocalRepair(unit, true) != c.unit || (c.host.checkUnit(unit.Do, unit.On.Name, true) == nil) != c.unit {
			t.Errorf("%s: the unit is allowed: %v", name, !c.unit)
		}
	}
}
