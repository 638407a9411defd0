//go:build linux

package install

import (
	"fmt"
	"strings"
	"testing"
)

// directoryHostSetup adds the NSS user ann to a host. It also adds units that record their rights in /srv/seen.
const directoryHostSetup = `
sed -i -E 's/^(passwd|group):.*/& extrausers/' /etc/nsswitch.conf
echo ann:x:5000:5000::/home/ann:/bin/sh | tee /root/passwd >/var/lib/extrausers/passwd
printf 'ann:x:5000:\nops:x:5001:ann\n' >/var/lib/extrausers/group
install -d -o ann /home/ann /srv/seen
cp /usr/bin/dash /opt/capable; setcap cap_net_raw+ep /opt/capable
cat >/opt/report <<'END'
while read -r key value; do case $key in CapEff:|CapAmb:) caps="$caps $key$value"; esac; done </proc/$$/status
echo "$(id) $HOME $USER $LOGNAME $PWD$caps" >"$1"
exec sleep 86400
END
unit() { name=$1; shift; printf '%s\n' '[Service]' User=ann Restart=always 'WorkingDirectory=~' "$@" >/etc/systemd/system/$name.service; }
unit plain Group=ann SupplementaryGroups=ops StateDirectory=plain Environment=API_TOKEN=abc 'ExecStart=/bin/sh /opt/report /srv/seen/plain'
unit dynamic DynamicUser=yes Environment=HOME=/srv WorkingDirectory=/ ReadWritePaths=/srv/seen 'ExecStart=/bin/sh /opt/report /srv/seen/dynamic'
unit capable 'ExecStart=/opt/capable /opt/report /srv/seen/capable'
unit chained ExecStartPre=/usr/bin/id UMask=0027 LimitNOFILE=999 'ExecStart=/opt/capable /opt/report /srv/seen/chained'
unit guarded NoNewPrivileges=yes 'ExecStart=/opt/capable /opt/report /srv/seen/guarded'
unit single 'ExecStart=/opt/capable /opt/report /srv/seen/single'
systemctl start plain dynamic capable chained guarded single`

// editConvertedApps makes one app a singleton, and gives another a check that restarts its copy at the first failure.
const editConvertedApps = `sed -i -e '/^app "single"/a singleton = true' \
	-e '/^app "plain"/a check "exec" {\ncommand = ["sh", "-c", "touch /srv/seen/checked"]\nevery = "1s"\ntimeout = "20s"\nfailures = 1\n}' /root/apps.hcl`

const privateCapableApp = `app "private" {
  run { command = ["/opt/capable", "-c", "sleep 86400"] }
}`

// TestUsersOfADirectoryAndFileCapabilitiesWorkAsUnderSystemd runs the same units under systemd and, converted, under each driver.
func TestUsersOfADirectoryAndFileCapabilitiesWorkAsUnderSystemd(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			h := bootWith(t, cronHost, "nss"+driver[:1], "10.88.19.2")
			lonely(t, h)
			h.must("sh", "-ec", directoryHostSetup)
			units := []string{"plain", "capable", "chained", "single"}
			if driver == "systemd" { // the other driver enforces no sandbox
				units = append(units, "dynamic", "guarded")
			}
			want := h.takeReports(units)
			if !strings.Contains(want["plain"], "5001(ops) /home/ann ann") || !strings.Contains(want["capable"], "CapEff:0000000000002000") {
				t.Fatalf("under systemd: %q", want)
			}

			h.installDeb(build(t, oldVersion, "deb"))
			h.write(configFile, fmt.Sprintf("driver = %q\n", driver), 0o640)
			h.must("sh", "-ec", `systemctl start ganglion; ganglion init; echo abc | ganglion secret set plain-api-token
				systemctl cat $0 | ganglion convert - >/root/apps.hcl; systemctl stop plain dynamic capable chained guarded single`, strings.Join(units, " "))
			h.must("sh", "-c", editConvertedApps)
			h.command("apply", "/root/apps.hcl")
			h.must("sh", "-c", "ganglion show single | grep singleton")
			for _, when := range []string{"at the start", "after a crash"} {
				for unit, got := range h.takeReports(units) {
					if got != want[unit] {
						t.Errorf("%s %s:\nas an app: %s\nas a unit: %s", unit, when, got, want[unit])
					}
				}
				if when == "at the start" {
					h.awaitCopiesOfAnn(len(units))
					h.must("pkill", "-KILL", "-u", "5000", "-x", "sleep")
				}
			}
			h.command("apply", "/root/apps.hcl")
			const owners = `echo $(id -G) $HOME $(stat -Lc %U /var/lib/plain "$CREDENTIALS_DIRECTORY"/*) $(grep NoNewPrivs /proc/self/status)`
			if got := h.command("exec", "plain", "--", "sh", "-c", owners); got != "5000 5001 /home/ann ann ann NoNewPrivs: 1" {
				t.Errorf("exec: %s", got)
			}

			h.checkPrivateUserGainsNoCapability()
			h.awaitCopiesOfAnn(len(units) + 1)
			h.checkCopySurvivesItsDirectory()
		})
	}
}

// takeReports waits for the report of each unit, and removes the files.
func (h *host) takeReports(units []string) map[string]string {
	reports := map[string]string{}
	for _, unit := range units {
		h.await(func() error { return runScript(h, "test -s /srv/seen/"+unit) })
		reports[unit] = h.must("sh", "-c", `cat "$0"; rm "$0"`, "/srv/seen/"+unit)
	}
	return reports
}

func (h *host) awaitCopiesOfAnn(n int) {
	h.await(func() error { return runScript(h, fmt.Sprintf("test $(pgrep -c -u 5000 -x sleep) = %d", n)) })
}

func (h *host) checkPrivateUserGainsNoCapability() {
	h.write("/root/private.hcl", privateCapableApp, 0o644)
	h.command("apply", "--detach", "/root/private.hcl")
	h.await(func() error {
		status, _ := h.try("ganglion", "status", "private") // it fails for an app that is down
		return errorIf(!strings.Contains(strings.Join(strings.Fields(status), " "), "CAP_NET_RAW, which a private user cannot get; set run.user"), status)
	})
	h.must("sed", "-i", `s/run { \(.*\) }/run {\n\1\nuser = "ann"\n}/`, "/root/private.hcl")
	h.command("apply", "/root/private.hcl")
}

// checkCopySurvivesItsDirectory lets lookups hang. The agent must start and answer meanwhile.
func (h *host) checkCopySurvivesItsDirectory() {
	const copyPID, users = "pgrep -u 5000 -x sleep | sort", "/var/lib/extrausers/passwd"
	before := h.must("sh", "-c", copyPID)

	h.must("sh", "-ec", `rm "$0"; mkfifo "$0"; systemctl restart ganglion`, users)
	lookups := map[string]bool{}
	h.await(func() error { // the second lookup begins after the first check has ended
		pids, _ := h.try("pgrep", "-x", "getent") // it fails if there is none
		for pid := range strings.FieldsSeq(pids) {
			lookups[pid] = true
		}
		return errorIf(len(lookups) < 2, "no check has ended")
	})
	h.await(func() error { return runScript(h, "ganglion status plain") })
	if out, err := h.try("sh", "-c", "ganglion exec plain -- true 2>&1"); err == nil || !strings.Contains(out, "no answer from the user directory") ||
		strings.Contains(out, "create") {
		h.t.Errorf("exec while the directory hangs: %v: %s", err, out)
	}

	h.must("sh", "-ec", `mv /root/passwd "$0"; rm -f /srv/seen/checked`, users)
	h.await(func() error { return runScript(h, "test -e /srv/seen/checked") })
	if after := h.must("sh", "-c", copyPID); after != before {
		h.t.Errorf("copies were restarted: %q, then %q\n%s", before, after, h.command("events", "--since", "1h"))
	}
}
