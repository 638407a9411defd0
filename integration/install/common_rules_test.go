//go:build linux

package install

import (
	"strings"
	"testing"
)

// Rules that operators run with monit, Salt, pm2 and scripts work as they would write them here. The services are only on
// the second host, and the other two must stay silent.
func TestTypicalMonitSaltAndPM2RulesWorkAsReflexes(t *testing.T) {
	if !*allSymptoms {
		t.Skip("takes minutes: asked for by -symptoms")
	}
	rules := commonRules()
	for i := range rules {
		rules[i].setup = `[[ $(hostname) = *2 ]] || exit 0; ` + rules[i].setup
	}
	c := openClinic(t, "common", rules...)
	c.treat("on one host", rules, c.hosts[1:2])

	status, _ := c.admin.try("sh", "-c", "ganglion status 2>&1")
	for line := range strings.Lines(status) {
		if strings.Contains(strings.ToLower(line), "reflex") && (strings.Contains(line, "common1") || strings.Contains(line, "common3")) {
			t.Errorf("a host without the services has a trouble: %s", line)
		}
	}
}

// unitRule returns a local repair of the service that has the rule's name, after the senses that it reads.
func unitRule(name, when, act, senses string) string {
	return senses + "\nreflex \"" + name + "\" {\n scope = \"unit:" + name + ".service\"\n when = \"" + when + "\"\n act = " + act + "\n local_repair = true\n}\n"
}

func shellSense(name, script, more string) string {
	return "sense \"" + name + "\" {\n command = [\"/bin/sh\", \"-c\", \"" + script + "\"]\n every = \"2s\"\n " + more + "\n}\n"
}

func commonRules() []symptom {
	const (
		restart   = `[restart(), emit("ill", "critical")]`
		remember  = `systemctl show -p InvocationID $0 >/srv/$0.was; `
		restarted = `systemctl is-active $0 && ! systemctl show -p InvocationID $0 | cmp -s - /srv/$0.was`
	)
	forUnit := func(unit, script string) string { return strings.ReplaceAll(script, "$0", unit) }

	return []symptom{
		{
			rule: "fat-worker", setup: "serve fat-worker 8101",
			text: unitRule("fat-worker", "sense.largest.value > 64MiB", `[run("/usr/bin/pkill", "-QUIT", "-n", "-f", "^python3 -c worker", { user = "root" })]`,
				shellSense("largest", `ps -eo rss=,args= | awk '$4 ~ /^worker/ && $1 > m { m = $1 } END { print m * 1024 }'`, "")),
			provoke: `systemd-run --unit worker -p ExecStartPre=true sh -c 'exec python3 -c "worker = bytes(1) * (90 << 20); import time; time.sleep(900)"'`,
			healed:  "systemctl is-failed worker",
		},
		{
			rule: "soft-limit", port: 9101,
			text: "reflex \"soft-limit\" {\n scope = \"copy:soft-limit\"\n" +
				" when = \"app.mem_bytes > 64MiB\"\n act = [signal(\"soft-limit\", \"SIGUSR2\"), restart()]\n}\n",
			provoke: "ill 9101 leak", healed: "well 9101",
		},
		{
			rule: "silent-log", setup: "serve silent-log 8103; touch /var/log/mail.log",
			text:    unitRule("silent-log", "sense.mail-log.age_seconds > 3600", restart, `sense "mail-log" { files = ["/var/log/mail.log"] }`),
			provoke: forUnit("silent-log", remember) + "touch -d '2 hours ago' /var/log/mail.log",
			healed:  forUnit("silent-log", restarted) + " && touch /var/log/mail.log",
		},
		{
			rule: "banner", setup: "serve banner 8104",
			text:    unitRule("banner", "!sense.banner.ok", restart, shellSense("banner", "curl -fsS -m 1.5 http://127.0.0.1:8104/", "")),
			provoke: "ill 8104 hang", healed: "well 8104",
		},
		{
			rule: "tunnel", setup: "serve tunnel@ %i || systemctl start tunnel@8105",
			text: shellSense("tunnel", "curl -fsS -m 1.5 http://127.0.0.1:8105/", "") +
				"reflex \"tunnel\" {\n scope = \"sense:tunnel\"\n when = \"!sense.ok\"\n" +
				" act = [restart(\"unit:tunnel@8105.service\"), emit(\"ill\", \"critical\")]\n local_repair = true\n}\n",
			provoke: "ill 8105 hang", healed: "well 8105",
		},
		{
			rule: "golden", setup: "serve golden 8106; echo good | tee /srv/golden.conf >/etc/golden.conf",
			text: unitRule("golden", "!sense.golden.ok", `[run("/usr/bin/cp", "/srv/golden.conf", "/etc/golden.conf", { user = "root" })]`,
				shellSense("golden", "cmp /srv/golden.conf /etc/golden.conf", "")),
			provoke: "echo bad >/etc/golden.conf", healed: "grep -q good /etc/golden.conf",
		},
		{
			rule: "stopped", setup: "serve stopped 8107", text: unitRule("stopped", "unit.state == 'inactive'", restart, ""),
			provoke: "systemctl stop stopped", healed: "well 8107",
		},
		{
			rule: "tree", setup: "serve tree 8108; mkdir -p /srv/app/lib",
			text: "sense \"code\" {\n files = [\"/srv/app\"]\n tree = true\n}\n" +
				strings.Replace(unitRule("tree", "sense.code.count > 0", "[restart()]", ""), " act =", " for = \"5s\"\n act =", 1),
			provoke: forUnit("tree", remember) + "mkdir /srv/app/lib/new; for n in $(seq 30); do echo $n >/srv/app/lib/new/$n; sleep 0.1; done",
			healed:  forUnit("tree", restarted) + ` && test "$(ganglion reflex history tree | grep -c action=restart)" = 1`,
		},
		{
			rule: "nightly", port: 9109, everyHost: true,
			text: "sense \"nightly\" { events = [\"user.nightly.>\"] }\nreflex \"nightly\" {\n" +
				" when = \"sense.nightly.count > 0\"\n act = [restart(\"nightly\")]\n}\n",
			provoke: `ill 9109 stale; [[ $(hostname) != *3 ]] || ganglion emit nightly`, healed: "well 9109",
		},
		{
			rule: "body", port: 9110,
			text: shellSense("body", "curl -fsS -m 1.5 http://127.0.0.1:9110/ | grep -q 'ill=;'", "") +
				"reflex \"body\" {\n scope = \"copy:body\"\n when = \"!sense.body.ok\"\n for = \"15s\"\n act = [restart()]\n local_repair = true\n}\n",
			provoke: "ill 9110 wrong", healed: "well 9110",
		},
		{
			rule: "close-wait", setup: "serve close-wait 8111",
			text:    unitRule("close-wait", "sense.close-wait.value > 2", restart, shellSense("close-wait", "ss -Htn state close-wait '( sport = :8111 )' | wc -l", "")),
			provoke: "ill 8111 hang; for n in 1 2 3 4; do ill 8111 more; done", healed: "well 8111",
		},
		{
			rule: "open-files", setup: "serve open-files 8112",
			text: unitRule("open-files", "sense.fds.value > 100", restart,
				shellSense("fds", "ls /proc/$(systemctl show -p MainPID --value open-files)/fd | wc -l", `user = "root"`)),
			provoke: "ill 8112 open", healed: "well 8112",
		},
		{
			rule: "on-failure",
			text: `reflex "on-failure" {
  scope        = "unit:mailer*"
  when         = "unit.state == 'failed'"
  act          = [[run("/bin/sh", "-c", "journalctl -n 20 -u $(echo $GANGLION_TARGET | cut -d: -f2) | curl -fsS --data-binary @- 127.0.0.1:8099", { user = "root" }), emit("failed", "warning")]]
  local_repair = true
}
`,
			provoke: `systemd-run --unit mailer sh -c 'echo last words; sleep 1; exit 1'`,
			healed:  "grep -q 'last words' /srv/messages", cure: "systemctl reset-failed mailer",
		},
		{
			rule: "status-first", setup: "serve status-first 8114",
			text: unitRule("status-first", "!sense.status-first.ok",
				`[[run("/usr/bin/curl", "-sS", "-o", "/srv/status", "http://127.0.0.1:8114/", { user = "root" }), restart()], emit("ill", "critical")]`,
				shellSense("status-first", "curl -fsS -m 1.5 http://127.0.0.1:8114/work", "")),
			provoke: "ill 8114 errors", healed: "well 8114 && grep -q errors /srv/status",
		},
		{
			rule: "conntrack", setup: "echo 10 >/srv/conntrack",
			text: "sense \"conntrack\" {\n command = [\"/usr/bin/awk\", \"{ print $1 / 100 }\", \"/srv/conntrack\"]\n every = \"2s\"\n}\n" +
				"reflex \"conntrack\" {\n when = \"sense.conntrack.ok && sense.conntrack.value > 0.8\"\n" +
				" clear = \"sense.conntrack.value < 0.7\"\n act = [emit(\"full\", \"warning\")]\n local_repair = true\n}\n",
			provoke: "echo 90 >/srv/conntrack", healed: "true", cure: "echo 60 >/srv/conntrack",
		},
		{
			rule: "certificate", setup: "mkdir /etc/tls; echo 1 >/etc/tls/cert1; ln -s cert1 /etc/tls/cert; serve certificate '8117 /etc/tls/cert'",
			text:    unitRule("certificate", "sense.cert.count > 0", `[signal({ signal = "SIGHUP" })]`, `sense "cert" { files = ["/etc/tls/cert"] }`),
			provoke: "echo 2 >/etc/tls/cert2; ln -sfn cert2 /etc/tls/cert", healed: "curl -s 127.0.0.1:8117 | grep -q 'config=2;'",
		},
		{
			rule: "flapping", setup: "serve flapping 8119", onlyOnce: true,
			text:    "reflex \"flapping\" {\n scope = \"unit:flapping.service\"\n when = \"unit.failures_10m >= 3\"\n act = [emit(\"flapping\", \"critical\")]\n}\n",
			provoke: "for n in 1 2 3; do systemctl kill --signal=KILL flapping; until systemctl is-failed flapping; do sleep 0.1; done; systemctl start flapping; done",
			healed:  "true", cure: "true",
		},
		{
			rule: "disable", setup: "serve disable 8120",
			text: unitRule("disable", "sense.orders.subject == 'user.disable.' + host.name + '.emitted'",
				"[stop()]", `sense "orders" { events = ["user.disable.>"] }`),
			provoke: "ganglion emit disable", healed: "! systemctl is-active disable",
		},
	}
}
