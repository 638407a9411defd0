package reflexer

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestOnlyTheNamedCommandsAndUnitsAreRepairs(t *testing.T) {
	repairs := leaderlessAllowlist{"/usr/sbin/ip  link set eth0 up", "nginx.service"}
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
		if got := repairs.allowsAction(c.do, c.on); got != c.want {
			t.Errorf("%+v on %s: %v", c.do, c.on, got)
		}
	}
}
