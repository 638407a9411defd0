//go:build linux

package install

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
)

// cronHost is a Debian 12, whose ping needs a file capability.
var cronHost = nspawn.Options{Packages: []string{"iputils-ping", "openssh-client", "libnss-extrausers"}}

func TestBuildHostsForCommands(t *testing.T) {
	nspawn.Prepare(t, cronHost)
	debOfLastRelease(t)
}

// watchdogs are senses on a healthy host. Each has a rule that restarts shop.service if its command fails.
var watchdogs = []struct{ name, user, script, variable, want string }{
	{"active", "", "systemctl is-active shop.service", "sense.text", `"active"`},
	{"login", "", "echo $HOME $USER $LOGNAME $(id -G) | tee $HOME/seen", "sense.text", `"/var/lib/ganglion-run ganglion-run ganglion-run 799999"`},
	{"ssh", "", "ssh -G localhost | grep '^user '", "sense.text", `"user ganglion-run"`},
	{"ping", "", "ping -c1 127.0.0.1", "sense.ok", "true"},
	{"setcap", "", "/opt/capable CapEff /proc/self/status | cut -f2", "sense.text", `"0000000000000000"`},
	{"setuid", "", "/opt/setuid -u", "sense.value", "799999"},
	{"socket", "", "test -w /run/ganglion/agent.sock || echo closed", "sense.text", `"closed"`},
	{"named-ping", "nobody", "ping -c1 127.0.0.1", "sense.ok", "true"},
	{"nss", "ann", "echo $HOME $USER $(id -G)", "sense.text", `"/home/ann ann 5000 5001"`},
	{"missing", "", "crul -f localhost", "sense.error", `"/bin/sh: 1: crul: not found"`},
	{"pipe", "", "crul localhost | grep -q ok", "sense.error", `"/bin/sh: 1: crul: not found"`},
	{"forbidden", "", "/etc/passwd", "sense.error", `"/bin/sh: 1: /etc/passwd: Permission denied"`},
	{"killed", "", "kill -KILL $$", "sense.error", `"it was ended by a signal: signal: killed"`},
	{"stranger", "bob", "true", "sense.error", `"run as user \"bob\": no such user, or no answer from the user directory (extrausers); ` +
		`check the name and the directory server, and create the user only if the directory lacks it"`},
	{"lost", "", "until test -e /tmp/go; do touch /tmp/waiting; sleep 0.2; done", "sense.ok", "true"},
}

const cronHostSetup = `
setcap cap_net_raw+ep /usr/bin/ping
cp /usr/bin/grep /opt/capable; setcap cap_net_raw+ep /opt/capable
install -m 4755 /usr/bin/id /opt/setuid
sed -i -E 's/^(passwd|group):.*/& extrausers/' /etc/nsswitch.conf
echo ann:x:5000:5000::/home/ann:/bin/sh >/var/lib/extrausers/passwd
printf 'ann:x:5000:\nops:x:5001:ann\n' >/var/lib/extrausers/group
echo 7 >/srv/own; chown 799999 /srv/own; chmod 600 /srv/own
printf '[Service]\nExecStart=/bin/sleep 86420\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/shop.service
systemctl enable --now shop.service
mkdir /etc/ganglion; echo 'allow_host_blocks = true' >/etc/ganglion/agent.hcl
touch /tmp/go`

// TestCommandsOfCronJobsWorkAndRestartNoHealthyUnit upgrades the deb of the last release, and goes back to it at the end.
func TestCommandsOfCronJobsWorkAndRestartNoHealthyUnit(t *testing.T) {
	t.Parallel()
	h := bootWith(t, cronHost, "cron", "10.88.19.1")
	lonely(t, h)
	h.must("sh", "-ec", cronHostSetup)
	started := h.property("shop.service", "InvocationID")

	h.installDeb(debOfLastRelease(t))
	h.must("systemctl", "start", "ganglion.service") // the host's policy-rc.d keeps packages from starting services
	h.command("init")
	h.command("mesh", "set", "reflex_stage=off")
	h.applyText(watchdog("own", "", "cat /srv/own"))
	h.awaitSense("own", "sense.value", "7")

	h.installDeb(build(t, oldVersion, "deb"))
	h.must("sh", "-c", "echo 8 >/srv/own")
	h.awaitSense("own", "sense.value", "8") // the old agent starts the helper of the new program
	h.must("rm", "/usr/sbin/policy-rc.d")
	h.must("systemctl", "restart", "ganglion.service")

	text := ""
	for _, w := range watchdogs {
		text += watchdog(w.name, w.user, w.script)
	}
	h.applyText(text)
	awaitReadings := func() {
		h.awaitSense("own", "sense.value", "8")
		for _, w := range watchdogs {
			h.awaitSense(w.name, w.variable, w.want)
		}
	}
	awaitReadings()
	if out := h.command("reflex", "try", "/root/senses.hcl"); !strings.Contains(out, "crul: not found") {
		t.Errorf("reflex try does not say why a sense is unknown:\n%s", out)
	}

	for _, end := range []string{"stop", "kill", "kill --signal=KILL"} {
		h.must("rm", "-f", "/tmp/go", "/tmp/waiting")
		h.await(func() error { return runScript(h, "test -e /tmp/waiting") })
		h.must("sh", "-c", "systemctl "+end+" 'ganglion.hook-*'")
		h.awaitSense("lost", "sense.error", `"the helper process of the command ended without a result"`)
		h.must("touch", "/tmp/go")
		awaitReadings()
	}
	if now := h.property("shop.service", "InvocationID"); now != started {
		t.Errorf("the healthy unit was restarted:\n%s", h.command("events", "--since", "1h", "reflex.>"))
	}

	h.must("systemctl", "stop", "shop.service")
	h.await(func() error { return runScript(h, "systemctl is-active shop.service") })

	h.installDeb(debOfLastRelease(t))
	h.must("sh", "-c", "echo 9 >/srv/own")
	h.awaitSense("own", "sense.value", "9")
}

// watchdog declares a sense, and a rule that restarts shop.service if the sense fails.
func watchdog(name, user, script string) string {
	if user != "" {
		user = "user = " + strconv.Quote(user)
	}
	return fmt.Sprintf(`
sense %[1]q {
  command = ["/bin/sh", "-c", %[2]q]
  every   = "2s"
  timeout = "1m"
  %[3]s
}
reflex %[1]q {
  scope        = "unit:shop.service"
  when         = "!sense.%[1]s.ok"
  act          = [restart()]
  local_repair = true
}`, name, script, user)
}

func (h *host) applyText(text string) {
	h.t.Helper()
	h.write("/root/senses.hcl", text, 0o644)
	h.command("apply", "--detach", "/root/senses.hcl")
}

// awaitSense waits until a variable of a sense has a value, as conditions write it.
func (h *host) awaitSense(sense, variable, want string) {
	h.t.Helper()
	h.await(func() error {
		out, err := h.try("ganglion", "reflex", "vars", "sense.*", "-o", "json")
		var vars []api.ReflexVar
		if err == nil {
			err = json.Unmarshal([]byte(out), &vars)
		}

		got := map[string]string{}
		for _, v := range vars {
			for _, fact := range v.Values {
				if fact.Target == "sense:"+sense {
					got[v.Name] = fact.Value.String()
				}
			}
		}
		return errorIf(got[variable] != want, fmt.Sprintf("sense %s has %v (%v), want %s = %s", sense, got, err, variable, want))
	})
}
