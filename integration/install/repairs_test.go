//go:build linux

package install

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
)

const repairRule = `reflex %[1]q {
  scope        = "unit:%[1]s.service"
  when         = "unit.state != 'active' && unit.state != 'activating'"
  act          = [restart(), emit("%[1]s-dead", "critical")]
  local_repair = true
}
`

// installUnit defines the shell function unit, which installs a service without starting it. The service cannot start while
// the file /srv/NAME.broken exists.
const installUnit = `unit() {
	printf '[Service]\nExecStartPre=/usr/bin/test ! -e /srv/%s.broken\nExecStart=/bin/sleep 86400\n' "$1" >"/etc/systemd/system/$1.service"
	printf '[Install]\nWantedBy=multi-user.target\n' >>"/etc/systemd/system/$1.service"
	systemctl daemon-reload
}
`

// One file repairs units on hosts that differ: a unit is on one host, or on two and disabled on the third.
func TestRepairRulesRestartAUnitOnlyOnHostsThatUseIt(t *testing.T) {
	t.Parallel()
	c := openClinic(t, "d")
	first, second, third := c.hosts[0], c.hosts[1], c.hosts[2]
	first.must("bash", "-ec", installUnit+"unit pair; systemctl enable --now pair")
	second.must("bash", "-ec", installUnit+"for u in pair solo broken island; do unit $u; systemctl enable --now $u; done")
	third.must("bash", "-ec", installUnit+"unit pair")

	var rules string
	for _, unit := range []string{"pair", "solo", "broken", "island"} {
		rules += fmt.Sprintf(repairRule, unit)
	}
	c.admin.write("/root/rules.hcl", rules, 0o644)
	c.checkTrialOfStoppedUnit(second)
	c.ganglion("apply", "/root/rules.hcl")
	c.awaitCalm()

	// Restarts of the unit that two hosts have also use up the seconds in which a new rule still listens.
	killAndAwaitRestart(first, "pair")
	killAndAwaitRestart(second, "pair")
	second.await(func() error {
		return runScript(second, `ganglion reflex show solo | grep -qE 'inactive for ([3-9]|[0-9]{2,}|[0-9]+m[0-9]+)(\.[0-9]+)?s'`)
	})
	t.Logf("from a kill to the restart on the only host: %v", killAndAwaitRestart(second, "solo"))
	checkActedWithoutListening(second, "solo")
	if state := third.property("pair", "ActiveState"); state != "inactive" {
		t.Errorf("the disabled unit is %s", state)
	}
	if status, _ := c.admin.try("sh", "-c", "ganglion status 2>&1"); strings.Contains(strings.ToLower(status), "reflex") {
		t.Errorf("a host without the unit has raised a trouble:\n%s", status)
	}

	// A repair that fails calls a person, and the rule stays in force.
	second.must("sh", "-ec", "touch /srv/broken.broken; systemctl kill --signal=KILL broken")
	second.await(func() error {
		return runScript(second, `{ ganglion status 2>&1 || true; } | grep -q 'restart() failed'`)
	})
	if err := poll(func() error { return c.expectMessageAbout("broken") }); err != nil {
		t.Error(err)
	}
	second.must("sh", "-ec", "rm /srv/broken.broken; ganglion reflex reset broken")
	second.await(func() error { return runScript(second, "systemctl is-active broken") })

	c.cutOff(second)
	t.Logf("from a kill to the restart on a host that is cut off: %v", killAndAwaitRestart(second, "island"))
	checkActedWithoutListening(second, "island")
}

// checkTrialOfStoppedUnit stops a unit, and checks that reflex try and plan announce its restart without performing it.
func (c *clinic) checkTrialOfStoppedUnit(h *host) {
	h.must("systemctl", "stop", "solo")
	defer h.must("systemctl", "start", "solo")

	for command, lines := range map[string][]string{
		"reflex try": {
			"d2 unit:solo.service: would restart() now", `unit.state = "inactive"`,
			"d1 unit:solo.service: nothing to act on: solo.service is not installed",
			"d1 unit:pair.service: would not act", "d3 unit:pair.service: nothing to act on: pair.service is disabled and has not run",
		},
		"plan": {"reflex solo: its condition holds now on " + h.Name},
	} {
		c.admin.await(func() error { // a loaded host may answer too late
			out, _ := c.admin.try("sh", "-c", "ganglion "+command+" /root/rules.hcl 2>&1")
			for _, line := range lines {
				if !strings.Contains(out, line) {
					return fmt.Errorf("%s lacks %q:\n%s", command, line, out)
				}
			}
			return nil
		})
	}
	if state := h.property("solo", "ActiveState"); state != "inactive" {
		c.Errorf("after a trial the unit is %s", state)
	}
}

func (c *clinic) expectMessageAbout(rule string) error {
	if c.messagesAbout(rule) == 0 {
		return fmt.Errorf("no message about reflex %s has come", rule)
	}
	return nil
}

// killAndAwaitRestart kills a unit, and returns how long systemd saw it down.
func killAndAwaitRestart(h *host, unit string) time.Duration {
	killed := h.property(unit, "MainPID")
	h.must("systemctl", "kill", "--signal=KILL", unit)
	h.await(func() error {
		if pid := h.property(unit, "MainPID"); pid == killed || pid == "0" || h.property(unit, "ActiveState") != "active" {
			return fmt.Errorf("%s does not run again on %s", unit, h.Name)
		}
		return nil
	})

	microseconds := func(property string) time.Duration {
		n, err := strconv.ParseInt(h.property(unit, property), 10, 64)
		if err != nil {
			h.t.Fatal(err)
		}
		return time.Duration(n) * time.Microsecond
	}
	return microseconds("ActiveEnterTimestampMonotonic") - microseconds("ActiveExitTimestampMonotonic")
}

// checkActedWithoutListening checks that a rule has not waited the 2 s in which a host listens for others.
func checkActedWithoutListening(h *host, rule string) {
	var fired struct{ Data events.ReflexFired }
	h.await(func() error {
		out, _ := h.try("sh", "-c", "ganglion events -o json reflex.$0.$1.fired 2>/dev/null", rule, h.Name)
		return json.NewDecoder(strings.NewReader(out)).Decode(&fired)
	})
	if waited := time.Duration(fired.Data.SensedToActedUS) * time.Microsecond; waited >= 2*time.Second {
		h.t.Errorf("reflex %s has waited %v before it acted", rule, waited)
	}
}
