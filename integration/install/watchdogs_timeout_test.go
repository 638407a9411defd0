//go:build linux

package install

import (
	"os"
	"strings"
	"testing"
)

// timeoutSetup makes a service that logs its starts, and a check that logs whether it has found the service down.
const timeoutSetup = `
printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/sh -c "rm -f /srv/hangs; echo >>/srv/starts"\nExecStart=/bin/sleep 86420\n' >/etc/systemd/system/shop.service
printf '#!/bin/sh\nsystemctl is-active shop.service >>/srv/checks\n! test -e /srv/hangs\n' >/usr/local/bin/check-shop
chmod 755 /usr/local/bin/check-shop
install -m 666 /dev/null /srv/checks; install -m 666 /dev/null /srv/ticks
systemctl start shop.service`

// ticker runs a command each second. Its lines prove that the agent's senses and rules have had time.
const ticker = `
sense "tick" {
  command = ["/bin/sh", "-c", "echo >>/srv/ticks"]
  every   = "1s"
}
reflex "tick" {
  when         = "!sense.tick.ok"
  act          = [emit("tick")]
  local_repair = true
}`

func TestRulesLeaveAUnitAloneAfterThreeRestarts(t *testing.T) {
	t.Parallel()
	h := bootWith(t, cronHost, "timeout", "10.88.19.2")
	lonely(t, h)
	h.installDeb(build(t, oldVersion, "deb"))
	h.must("sh", "-ec", timeoutSetup+"; systemctl start ganglion.service")
	h.command("init")
	rules, err := os.ReadFile(repo + "/examples/watchdogs/timeout.hcl")
	if err != nil {
		t.Fatal(err)
	}
	h.applyText(strings.ReplaceAll(string(rules), `"30s"`, `"1s"`) + ticker)

	lines := func(file string) int { return strings.Count(h.read(file), "\n") }
	awaitLines := func(file string, n int) {
		h.await(func() error { return errorIf(lines(file) < n, "too few lines in "+file) })
	}
	afterStart := func(script string) {
		starts := lines("/srv/starts")
		h.must("sh", "-ec", script)
		awaitLines("/srv/starts", starts+1)
		awaitLines("/srv/checks", lines("/srv/checks")+2)
	}
	const kill = "systemctl kill --signal=KILL shop.service"

	for range 3 { // an administrator's restarts do not count
		afterStart("systemctl restart shop.service")
	}
	for _, fault := range []string{kill, "touch /srv/hangs", kill} {
		afterStart(fault)
	}

	h.must("sh", "-ec", kill)
	awaitLines("/srv/ticks", lines("/srv/ticks")+2)
	checks := lines("/srv/checks")
	for _, event := range []string{"true", "systemctl restart ganglion.service"} {
		h.must("sh", "-ec", event)
		awaitLines("/srv/ticks", lines("/srv/ticks")+12) // longer than the back-off after three restarts
		if lines("/srv/starts") != 7 || lines("/srv/checks") != checks {
			t.Fatalf("after %q: %d starts, and %d checks of a unit that is down\n%s", event, lines("/srv/starts"), lines("/srv/checks")-checks, h.command("reflex", "history"))
		}
		h.await(func() error {
			status, _ := h.try("sh", "-c", "ganglion status 2>&1")
			return errorIf(!strings.Contains(status, "Reflex shop-timeout reports a critical incident"), status)
		})
	}

	afterStart("ganglion reflex reset shop-timeout")
	afterStart(kill)
}
