//go:build linux

package install

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

var missTimers = flag.Bool("miss-timers", false, "keep the host of TestConvertedUnitsLiveLikeTheOriginals off while timers are due, for up to three minutes")

// lifeProgram takes the name of its unit and a task, and writes what happens to the unit's log.
const lifeProgram = `#!/bin/sh
exec >>/var/log/life/$1
case $2 in
say) echo $3; exit ${4:-0};;
die) kill -KILL $$;;
signals)
	sleep 1000 & # before the traps, or it could lose a signal between its fork and its exec
	trap 'echo QUIT' QUIT; trap 'echo TERM; exit' TERM; trap 'echo USR1; exit' USR1
	sh -c 'sleep 1000 & trap "echo child-TERM; exit" TERM; echo child; while :; do wait; done' &
	echo up
	while :; do wait; done;;
gate) test -e /run/gate && echo open || echo closed; exec sleep 1000;;
mount)
	look() { mountpoint -q $1 && echo mounted || echo unmounted; }
	sleep 1000 &
	trap "sleep 1; look $3; exit" TERM
	look $3
	while :; do wait; done;;
esac
`

// lifeHost sets up a gate, which holds up a mount and some targets. At the next boot, the gate opens only after the agent has
// started an app that needs none of them, and status has named the wait of each app in /root/waiting.
const lifeHost = `
mkdir -p /var/log/life /mnt/late /mnt/dead /opt/venv
printf '#!/bin/sh\nexit 1\n' >/opt/venv/true; chmod +x /opt/venv/true
cat >/usr/local/bin/gate <<'END'
#!/bin/sh
for app in $(cat /root/waiting); do
	until ganglion status $app | grep 'waits for' >>/root/waits; do sleep 0.2; done
done
until [ ! -s /root/waiting ] || pgrep -f '^sleep 2000'; do sleep 0.2; done
touch /run/gate
END
chmod +x /usr/local/bin/gate; touch /root/waiting
cd /etc/systemd/system
targets='site.target time-sync.target nss-lookup.target nss-user-lookup.target'
printf '%s\n' '[Unit]' "Wants=$targets" "Before=$targets" '[Service]' Type=oneshot RemainAfterExit=yes TimeoutStartSec=45 \
	ExecStart=/usr/local/bin/gate '[Install]' WantedBy=multi-user.target >gate.service
printf '%s\n' '[Unit]' >site.target
printf '%s\n' '[Unit]' After=gate.service '[Mount]' What=tmpfs Where=/mnt/late Type=tmpfs Options=_netdev '[Install]' WantedBy=remote-fs.target >mnt-late.mount
printf '%s\n' '[Mount]' What=/none Where=/mnt/dead Type=ext4 Options=_netdev,nofail '[Install]' WantedBy=multi-user.target >mnt-dead.mount
systemctl enable --now gate.service mnt-late.mount remote-fs.target
systemctl enable mnt-dead.mount
dpkg --install /root/ganglion.deb; systemctl enable --now ganglion; ganglion init
printf '%s\n' 'app "bystander" {' 'run { command = ["sleep", "2000"] }' '}' >/root/bystander.hcl
ganglion apply --detach /root/bystander.hcl
`

// lifeCase is a unit, and the sorted lines of its log. In the unit's lines, @ stands for lifeProgram with the unit's name.
type lifeCase struct{ lines, want string }

const atBoot = "\n[Install]\nWantedBy=multi-user.target"

var (
	// The logs of these jobs also get their outcome.
	lifeJobs = map[string]lifeCase{
		"post":        {"ExecStart=@ say 1\nExecStart=-@ say 2 1\nExecStartPost=@ say 3\nExecStartPost=-@ say 4 1", "1 2 3 4 done"},
		"post-spared": {"ExecStart=@ say 1 1\nExecStartPost=@ say 2", "1 failed"},
		"if-true":     {"ExecCondition=@ say 1\nExecStartPre=@ say 2\nExecStart=@ say 3", "1 2 3 done"},
		"if-137":      {"ExecCondition=@ say 1 137\nExecStartPre=@ say 2\nExecStart=@ say 3", "1 done"},
		"if-255":      {"ExecCondition=@ say 1 255\nExecStart=@ say 2", "1 failed"},
		"if-killed":   {"ExecCondition=@ die\nExecStart=@ say 2", "failed"},
		"path":        {"Environment=PATH=/opt/venv\nExecStartPre=true\nExecStart=@ say 1", "1 done"},
	}
	lifeStops = map[string]lifeCase{
		"stop-all":     {"ExecStart=@ signals\nExecStop=/bin/kill -s QUIT $MAINPID\nRestart=always", "QUIT TERM child child child-TERM up up"},
		"stop-mixed":   {"ExecStart=@ signals\nExecStop=/bin/kill -s QUIT $MAINPID\nKillMode=mixed", "QUIT TERM child up"},
		"stop-process": {"ExecStart=@ signals\nKillMode=process", "TERM child up"},
	}
	// These run once before the reboot.
	lifeEnds = map[string]lifeCase{
		"ends-well":  {"ExecStart=@ say run" + atBoot, "run run"},
		"ends-badly": {"ExecStart=@ say run 3" + atBoot, "run run"},
		"by-hand":    {"ExecStart=@ say run 3", "run"},
	}
	// These wait at the boot. Those with a mount also look at it when the host shuts down.
	lifeWaits = map[string]lifeCase{
		"remote-fs":  {"ExecStart=@ mount /mnt/late\n[Unit]\nAfter=network.target remote-fs.target" + atBoot, "mounted mounted mounted"},
		"mount-unit": {"ExecStart=@ mount /mnt/late\n[Unit]\nAfter=mnt-late.mount" + atBoot, "mounted mounted mounted"},
		"mounts-for": {"ExecStart=@ mount /mnt/late\nRestart=always\n[Unit]\nRequiresMountsFor=/mnt/late/a/b" + atBoot, "mounted mounted mounted"},
		"directory":  {"ExecStart=@ mount /mnt/late\nWorkingDirectory=/mnt/late" + atBoot, "mounted mounted mounted"},
		"time":       {"ExecStart=@ gate\n[Unit]\nAfter=time-sync.target" + atBoot, "open open"},
		"names":      {"ExecStart=@ gate\n[Unit]\nAfter=nss-lookup.target nss-user-lookup.target" + atBoot, "open open"},
		"site":       {"ExecStart=@ gate\n[Unit]\nAfter=site.target none.target" + atBoot, "open open"},
	}
	lifeShutdown = map[string]lifeCase{
		"shutdown": {"ExecStart=@ signals\nExecStop=/bin/kill -QUIT $MAINPID\nKillSignal=USR1\nKillMode=mixed" + atBoot, "QUIT USR1 child child up up"},
	}
)

// Each case runs on one host as the unit NAME-unit, and as the app NAME.
func TestConvertedUnitsLiveLikeTheOriginals(t *testing.T) {
	t.Parallel()
	h := boot(t, "life", "10.88.19.1")
	lonely(t, h)
	h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
	h.write("/usr/local/bin/life", lifeProgram, 0o755)
	h.must("sh", "-ec", lifeHost)

	checkJobsAlike(h)
	checkStopsAlike(h)

	rebooted := map[string]lifeCase{}
	for _, cases := range []map[string]lifeCase{lifeEnds, lifeWaits, lifeShutdown} {
		maps.Copy(rebooted, cases)
	}
	startBothWays(h, rebooted, "")
	for name := range rebooted {
		awaitLogLines(h, name, 1)
	}
	awaitLogLines(h, "shutdown", 2)
	for name := range lifeEnds {
		awaitApp(h, name, hasEnded)
	}
	startBothWays(h, map[string]lifeCase{"dead": {lines: "ExecStart=@ mount /mnt/dead\n[Unit]\nRequiresMountsFor=/mnt/dead" + atBoot}}, "")

	h.write("/root/waiting", strings.Join(slices.Collect(maps.Keys(lifeWaits)), " "), 0o644)
	offUntil := time.Now()
	if *missTimers {
		offUntil = startTimers(h)
	}
	if err := h.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Until(offUntil))
	h.PowerOn(t)

	if waits, _ := h.try("cat", "/root/waits"); h.property("gate.service", "Result") != "success" ||
		!strings.Contains(waits, "waits for /mnt/late to be mounted") || !strings.Contains(waits, "waits for site.target to start") {
		t.Errorf("an app has not waited, or the bystander has; status said:\n%s", waits)
	}
	for name := range lifeEnds {
		awaitApp(h, name, hasEnded)
	}
	compareLogs(h, rebooted)
	checkDeadMount(h)
	if *missTimers {
		checkMissedTimers(h)
	}
}

func checkJobsAlike(h *host) {
	startBothWays(h, lifeJobs, "Type=oneshot\n")
	for name := range lifeJobs {
		st := awaitApp(h, name, func(st topology.AppStatus) bool { return st.Last != nil })
		h.must("sh", "-c", `echo $1 >>/var/log/life/$0; { systemctl is-failed -q $0-unit && echo failed || echo done; } >>/var/log/life/$0-unit`,
			name, string(st.Last.Outcome))
	}
	compareLogs(h, lifeJobs)
}

func checkStopsAlike(h *host) {
	startBothWays(h, lifeStops, "TimeoutStopSec=20\n")
	for name := range lifeStops {
		awaitLogLines(h, name, 2)
	}

	// PID 1 still restarts a copy that has a first signal.
	for _, unit := range append(slices.Collect(maps.Keys(h.units("stop-all"))), "stop-all-unit") {
		h.must("sh", "-c", "kill -KILL -$0", h.property(unit, "MainPID")) // with its process group
	}
	awaitLogLines(h, "stop-all", 4)

	h.must("systemctl", "daemon-reload") // PID 1 then has the units of the copies from their files
	for name := range lifeStops {
		h.must("sh", "-ec", "systemctl stop $0-unit; ganglion stop $0", name)
	}
	compareLogs(h, lifeStops)
}

// checkDeadMount checks that an app waits for a mount that has failed, until somebody mounts it.
func checkDeadMount(h *host) {
	awaitApp(h, "dead", func(st topology.AppStatus) bool {
		return len(st.Copies) == 1 && strings.Contains(st.Copies[0].Why, "mnt-dead.mount is failed")
	})
	compareLogs(h, map[string]lifeCase{"dead": {}})
	h.must("sh", "-ec", "mount -t tmpfs tmpfs /mnt/dead; systemctl start dead-unit")
	compareLogs(h, map[string]lifeCase{"dead": {want: "mounted"}})
}

// startTimers starts two timers both ways, and returns a time at which their runs are more than a minute late.
func startTimers(h *host) time.Time {
	due := time.Now().Add(100 * time.Second).Truncate(time.Minute).UTC()
	for name, persistent := range map[string]bool{"missed": false, "persistent": true} {
		for _, unit := range []string{name, name + "-unit"} {
			h.write("/etc/systemd/system/"+unit+".service", "[Service]\nType=oneshot\nExecStart=/usr/local/bin/life %N say run\n", 0o644)
			h.write("/etc/systemd/system/"+unit+".timer",
				fmt.Sprintf("[Timer]\nOnCalendar=%s UTC\nPersistent=%v\n[Install]\nWantedBy=timers.target\n", due.Format("15:04"), persistent), 0o644)
		}
		h.must("sh", "-ec", `touch /var/log/life/$0 /var/log/life/$0-unit; systemctl enable --now $0-unit.timer
			systemctl cat $0.service $0.timer | ganglion convert - >/root/$0.hcl; ganglion apply /root/$0.hcl`, name)
	}
	return due.Add(61 * time.Second)
}

func checkMissedTimers(h *host) {
	// The leader decides on both jobs in one pass.
	awaitApp(h, "persistent", func(st topology.AppStatus) bool { return st.Last != nil })
	if st := awaitApp(h, "missed", func(topology.AppStatus) bool { return true }); st.Last != nil || st.Want != 0 {
		h.t.Errorf("the job has a run: %+v", st)
	}
	compareLogs(h, map[string]lifeCase{"persistent": {want: "run"}, "missed": {}})
}

// startBothWays starts each case as a unit, and converts and applies a twin of that unit. common precedes the lines of each.
func startBothWays(h *host, cases map[string]lifeCase, common string) {
	names := slices.Sorted(maps.Keys(cases))
	for _, name := range names {
		h.write("/etc/systemd/system/"+name+".service", "[Service]\n"+common+strings.ReplaceAll(cases[name].lines, "@", "/usr/local/bin/life %N")+"\n", 0o644)
	}
	h.must(append([]string{"sh", "-ec", `cd /etc/systemd/system
		for name; do cp $name.service $name-unit.service; touch /var/log/life/$name /var/log/life/$name-unit; done
		systemctl daemon-reload
		systemctl cat "$@" | ganglion convert - >/root/apps.hcl
		ganglion apply --detach /root/apps.hcl
		units=$(printf '%s-unit ' "$@")
		systemctl enable $units
		systemctl start $units || true # some are meant to fail`, "sh"}, names...)...)
}

func hasEnded(st topology.AppStatus) bool {
	return len(st.Copies) == 1 && (st.Copies[0].Done || st.Copies[0].GaveUp)
}

func awaitApp(h *host, name string, reached func(topology.AppStatus) bool) (st topology.AppStatus) {
	h.t.Helper()
	h.await(func() (err error) {
		if st, err = h.status(name); err == nil && !reached(st) {
			err = fmt.Errorf("%s has the status %+v", name, st)
		}
		return err
	})
	return st
}

// awaitLogLines waits until the logs of a case's unit and app have at least n lines each, and returns their sorted lines.
func awaitLogLines(h *host, name string, n int) (asUnit, asApp []string) {
	h.t.Helper()
	h.await(func() error {
		asUnit, asApp = strings.Fields(h.must("cat", "/var/log/life/"+name+"-unit")), strings.Fields(h.must("cat", "/var/log/life/"+name))
		if min(len(asUnit), len(asApp)) < n {
			return fmt.Errorf("%s: the unit has logged %q, and the app %q; want %d lines", name, asUnit, asApp, n)
		}
		return nil
	})
	return slices.Sorted(slices.Values(asUnit)), slices.Sorted(slices.Values(asApp))
}

func compareLogs(h *host, cases map[string]lifeCase) {
	h.t.Helper()
	for name, c := range cases {
		want := strings.Fields(c.want)
		if asUnit, asApp := awaitLogLines(h, name, len(want)); !slices.Equal(asUnit, want) || !slices.Equal(asApp, want) {
			h.t.Errorf("%s: the unit has logged %q, and the app %q; want %q", name, asUnit, asApp, want)
		}
	}
}
