//go:build linux

package install

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// The texts of these tables may have placeholders: $N is the name of the case, $D its directory on the hosts, $SICK the
// name of the host that gets the fault, and $PEER that of the next host. Scripts also have the functions of subjectShell, and
// in $PID the process of the rule's own copy or unit.

// targetKind is a kind of object that the test creates for a case. Each is on the sick host, and missing on the third. On the
// second, a unit is installed but not in use, and the others are healthy.
type targetKind int

const (
	noTarget targetKind = iota
	appTarget
	unitTarget
	linkTarget
	diskTarget // on the third host the path is on another file system
)

type scopeRow struct {
	kind   reflexes.Scope
	scope  string
	target targetKind
	once   bool // the leader is the sick host; left to make language, because a loaded mesh changes its leader
}

var scopeRows = []scopeRow{
	{kind: reflexes.ScopeHost, scope: "host"},
	{kind: reflexes.ScopeApp, scope: "app:$N-own", target: appTarget},
	{kind: reflexes.ScopeCopy, scope: "copy:$N-own", target: appTarget},
	{kind: reflexes.ScopeLink, scope: "link:$N", target: linkTarget},
	{kind: reflexes.ScopeDisk, scope: "disk:$D/disk", target: diskTarget},
	{kind: reflexes.ScopeUnit, scope: "unit:$N-own.service", target: unitTarget},
	{kind: reflexes.ScopeUnit, scope: "unit:$N-o*.service", target: unitTarget},
	{kind: reflexes.ScopePeer, scope: "peer:$PEER"},
	{kind: reflexes.ScopePeer, scope: "peer:$PEER", once: true},
	{kind: reflexes.ScopeSense, scope: "sense:$N"},
}

// forms are the ways to say how long a condition must hold.
var forms = []string{"", "", `for = "2s"`, "for_checks = \"2/3\"\n every = \"1s\""}

// unusedUnitForms are the ways in which a unit is installed but not in use; see subjectShell.
var unusedUnitForms = []string{"disabled", "alias", "linked", "static", "masked"}

// The hosts are Debian 12 twice, and Debian 13. The first two can limit CPU time, and the third can measure that of a unit.
var (
	onDebian12 = []int{0, 1}
	onDebian13 = []int{2}
	onLeader   = []int{0}
	onFollower = []int{2} // its $PEER is the leader
)

type actionRow struct {
	op, call string
	aim      targetKind // the kind of $N-aim, which the call names; noTarget: it names none
	// isDone reports whether the action has taken place on a host. It asks no agent.
	isDone    func(*ruleCase, *host) bool
	on        []int // the hosts that can be the sick one; nil: all
	byLeader  bool  // it cannot be a local repair
	movesApps bool  // it needs a mesh with no other case
}

var actionRows = []actionRow{
	{op: "restart", call: "restart()", isDone: hasNewProcess},
	{op: "restart", call: `restart("$N-aim")`, aim: appTarget, isDone: hasNewProcess},
	{op: "restart", call: `restart("unit:$N-aim.service")`, aim: unitTarget, isDone: hasNewProcess},
	{op: "stop", call: "stop()", isDone: hasLostProcess},
	{op: "stop", call: `stop("$N-aim")`, aim: appTarget, isDone: hasLostProcess},
	{op: "stop", call: `stop("unit:$N-aim.service")`, aim: unitTarget, isDone: hasLostProcess},
	{op: "signal", call: `signal({ signal = "SIGUSR1" })`, isDone: hasGotSignal},
	{op: "signal", call: `signal("$N-aim", "SIGUSR1")`, aim: appTarget, isDone: hasGotSignal},
	{op: "signal", call: `signal("unit:$N-aim.service", "SIGUSR1")`, aim: unitTarget, isDone: hasGotSignal},
	{op: "throttle", call: `throttle({ cpu = "7%" })`, isDone: isThrottled, on: onDebian12},
	{op: "throttle", call: `throttle("$N-aim", { cpu = "7%" })`, aim: appTarget, isDone: isThrottled, on: onDebian12},
	{op: "throttle", call: `throttle("unit:$N-aim.service", { cpu = "7%" })`, aim: unitTarget, isDone: isThrottled, on: onDebian12},
	{op: "run", call: `run("/usr/bin/touch", "$D/ran")`, isDone: hasRunCommand},
	{op: "run", call: `run("/usr/bin/touch", "$D/ran", { user = "root" })`, isDone: hasRunCommand},
	{op: "emit", call: `emit("$N", "critical")`, isDone: isNamedInNotification}, // notify sends no second warning about a rule
	postAction,
	{op: "claim", call: `claim("$ADDRESS/24")`, isDone: hasAddress, byLeader: true},
	{op: "evict", call: "evict()", isDone: hasLostProcess, byLeader: true, movesApps: true},
	{op: "evict", call: `evict("$N-aim")`, aim: appTarget, isDone: hasLostProcess, byLeader: true, movesApps: true},
	{op: "drain_self", call: "drain_self()", isDone: hasLostProcess, byLeader: true, movesApps: true},
	{op: "cordon", call: "cordon()", isDone: hasLostProcess, movesApps: true},
}

var postAction = actionRow{op: "webhook", call: `webhook("http://127.0.0.1:8099/", { text = "post of $N;" })`, isDone: hasPosted}

func hasNewProcess(c *ruleCase, h *host) bool {
	now := findSubject(h, c.actedOn())
	return now.pid != "" && now.pid != c.pids[subjectKey{h, c.actedOn()}]
}

func hasLostProcess(c *ruleCase, h *host) bool {
	return c.pids[subjectKey{h, c.actedOn()}] != "" && findSubject(h, c.actedOn()).pid == ""
}

func hasGotSignal(c *ruleCase, h *host) bool { return findSubject(h, c.actedOn()).isSignalled }

var cpuGroup = regexp.MustCompile(`(?m)^\d+:(cpu|cpu,cpuacct|):(.*)$`)

func isThrottled(c *ruleCase, h *host) bool {
	// The paths of the groups are those of this machine, because it reads them.
	for _, group := range cpuGroup.FindAllStringSubmatch(h.read("/proc/"+findSubject(h, c.actedOn()).pid+"/cgroup"), -1) {
		for _, file := range []string{"cpu.cfs_quota_us", "cpu.max"} {
			limit, _ := os.ReadFile("/sys/fs/cgroup/" + group[1] + group[2] + "/" + file)
			if words := strings.Fields(string(limit)); len(words) > 0 && words[0] == "7000" {
				return true
			}
		}
	}
	return false
}

func hasRunCommand(c *ruleCase, h *host) bool {
	_, err := os.Stat(h.Path(c.expand("$D/ran")))
	return err == nil
}

func hasPosted(c *ruleCase, h *host) bool {
	return strings.Contains(h.read("/srv/messages"), "post of "+c.name+";")
}

func isNamedInNotification(c *ruleCase, h *host) bool {
	var messages string
	for _, receiver := range c.hosts {
		messages += receiver.read("/srv/messages")
	}
	return regexp.MustCompile("Reflex " + c.name + " reports a critical incident on [^.]*" + h.Name).MatchString(messages)
}

func hasAddress(c *ruleCase, h *host) bool {
	return strings.Contains(h.read("/proc/1/net/fib_trie"), c.expand("$ADDRESS\n"))
}

// processChange is what a fault does to the process of the rule's own copy or unit.
type processChange int

const (
	processStays processChange = iota
	processEnds
	processIsReplaced
)

type variableRow struct {
	id   reflexes.VarID
	when string // false on a healthy host
	// fault is a script that makes the condition true on one host. machineFault does so with the rights of this machine, and all
	// hosts see it. A row with neither tests only that the rule does not act.
	fault        string
	machineFault func(*clinic, *host)
	process      processChange
	// harmless is a script that replaces the rule's own process, and must not make the condition true.
	harmless string

	setup  string // runs on the first two hosts
	probe  string // the shell script that is the command of the sense $N; the third host lacks it
	sense  string // the fields of the sense $N, if it has no probe
	app    string // more fields of the app $N-own; with a port, it serves HTTP
	output string // the rule's field of that name

	on          []int // the hosts that can be the sick one; nil: all
	needsRepair bool  // without local_repair, the condition also holds for a unit that is not in use
	inEachDraw  bool  // a release has failed at it
	// apart marks a row that needs an idle machine, or disturbs other cases. Such rows are left to make language, on one mesh.
	apart bool
}

// measured is the row of a variable that the test cannot change on one host alone, mostly because the hosts share a kernel.
// It has no real fault. The condition isActual must be true of the real value, and a file stands in for the fault.
func measured(id reflexes.VarID, isActual string) variableRow {
	return variableRow{id: id, when: fmt.Sprintf("!(%s) || (%[1]s) && sense.$N.exists", isActual), fault: "touch $D/fault"}
}

func measuredBetween(id reflexes.VarID, least, most string) variableRow {
	return measured(id, fmt.Sprintf("%s >= %s && %[1]s <= %[3]s", id, least, most))
}

func measuredRatio(id reflexes.VarID) variableRow { return measuredBetween(id, "0", "1") }

func (r variableRow) onlyOn(hosts []int) variableRow { r.on = hosts; return r }

const (
	withPort      = "port \"http\" {}\n"
	withCheck     = withPort + "check \"http\" {\n live = false\n every = \"1s\"\n timeout = \"1m\"\n grace = \"1m\"\n}"
	withRoute     = withPort + `route "$N.test" { tls = "off" }`
	withResources = "resources {\n cpu = 0.25\n memory = \"100MiB\"\n}"
	neverRestart  = "restart { limit = 0 }"

	leak      = `order 'held = b"x" * (60 << 20)'`
	spin      = `order 'start(spin)'`
	exit      = `order 'os._exit(3)'`
	fail      = `order 'status = 500'`
	failUsers = fail + `; systemd-run python3 -c '
import http.client, time
while True:
    time.sleep(0.5)
    c = http.client.HTTPConnection("127.0.0.1"); c.request("GET", "/", headers={"Host": "$N.test"}); c.getresponse().read()'`
	fillDisk   = "head -c 7900000 /dev/zero >$D/disk/big"
	pauseAgent = `agent=$(systemctl show -p MainPID --value ganglion); kill -STOP $agent; sleep 6; kill -CONT $agent`

	watchesFile    = `files = ["$D/file"]`
	receivesEvents = `events = ["user.$N.>"]`
)

func loseLeader(c *clinic, _ *host) { c.sh("ip -n $0 link set to$1 nomaster", c.lan, c.hosts[0].addr) }

var variableRows = []variableRow{
	measured(reflexes.HostName, "host.name.startsWith('gt')"),
	measured(reflexes.HostLabels, "host.labels['called'] == host.name"),
	measuredRatio(reflexes.HostCPUBusy),
	measuredBetween(reflexes.HostCPUCount, "1", "4096"),
	measuredBetween(reflexes.HostLoad, "0", "1000"),
	measuredBetween(reflexes.HostMemAvail, "0.001", "0.9999"),
	measuredBetween(reflexes.HostMemAvailBytes, "10MB", "10000GB"),
	measuredRatio(reflexes.HostSwapUsed),
	measuredRatio(reflexes.HostPSICPUSome1s),
	measuredRatio(reflexes.HostPSICPUSome10s),
	measuredRatio(reflexes.HostPSIMemorySome1s),
	measuredRatio(reflexes.HostPSIMemorySome10s),
	measuredRatio(reflexes.HostPSIMemoryFull1s),
	measuredRatio(reflexes.HostPSIMemoryFull10s),
	measuredRatio(reflexes.HostPSIIOSome1s),
	measuredRatio(reflexes.HostPSIIOSome10s),
	measuredRatio(reflexes.HostPSIIOFull1s),
	measuredRatio(reflexes.HostPSIIOFull10s),
	measuredBetween(reflexes.HostPids, "0.000001", "0.99"),
	measuredBetween(reflexes.HostFiles, "0", "0.99"),
	measuredBetween(reflexes.HostUptime, "1", "1000000000"),
	{id: reflexes.HostOOMCount, when: "host.oom.count > 0", machineFault: (*clinic).killForMemory, apart: true},
	{id: reflexes.HostOOM10m, when: "host.oom.count_10m > 0", machineFault: (*clinic).killForMemory, apart: true},
	{id: reflexes.ClockGapSeconds, when: "clock.gap_seconds > 5", fault: pauseAgent, on: []int{1}, apart: true},
	{id: reflexes.ClockGaps, when: "clock.gaps > 0", fault: pauseAgent, on: []int{1}, apart: true},
	{id: reflexes.ClockStepSeconds, when: "clock.step_seconds > 60", apart: true}, // the clock is that of this machine
	{id: reflexes.ClockSteps, when: "clock.steps > 0", apart: true},

	measuredBetween(reflexes.PeersAlive, "1", "3"),
	measuredBetween(reflexes.LeaderSilent, "0", "600"),
	{id: reflexes.PeersAlive, when: "peers.alive == 2", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.PeersFailed, when: "peers.failed == 1", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.PeersSick, when: "peers.sick_ratio > 0.3", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.LeaderKnown, when: "!leader.known", machineFault: loseLeader, on: onLeader, apart: true},
	{id: reflexes.LeaderSelf, when: "!leader.self", machineFault: loseLeader, on: onLeader, apart: true},
	{id: reflexes.LeaderSilent, when: "leader.silent_seconds > 10", machineFault: loseLeader, on: onLeader, apart: true},
	{id: reflexes.LeaderChanges, when: "leader.changes > 0", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.LeaderChanges10m, when: "leader.changes_10m > 0", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.PeerState, when: "peer.state == 'failed'", machineFault: loseLeader, on: onFollower, apart: true},
	{id: reflexes.PeerFailures, when: "peer.failures > 0", machineFault: loseLeader, on: onFollower, apart: true},
	measured(reflexes.PeerState, "peer.state != 'left'"),
	measuredRatio(reflexes.PeerCPU),
	measuredRatio(reflexes.PeerMemory),
	measuredRatio(reflexes.PeerDisk),
	measuredRatio(reflexes.PeerPressure),
	measuredBetween(reflexes.PeerRTT, "0", "60"),

	measuredBetween(reflexes.AppCopies, "1", "2"),
	{id: reflexes.AppReadyRatio, when: "app.ready_ratio < 1", app: withCheck, fault: fail},
	{id: reflexes.AppRunning, when: "!app.running", app: neverRestart, fault: exit, process: processEnds, inEachDraw: true},
	{id: reflexes.AppReady, when: "!app.ready", app: withCheck, fault: fail},
	{id: reflexes.AppRestarts, when: "app.restarts > 0", fault: exit, process: processIsReplaced},
	measuredBetween(reflexes.AppUptime, "0", "3600"),
	{id: reflexes.AppMemBytes, when: "app.mem_bytes > 50MiB", fault: leak},
	{id: reflexes.AppMemRatio, when: "app.mem_ratio > 0.5", app: withResources, fault: leak},
	{id: reflexes.AppCPUCores, when: "app.cpu_cores > 0.02", fault: spin},
	{id: reflexes.AppCPURatio, when: "app.cpu_ratio > 0.08", app: withResources, fault: spin},
	{id: reflexes.AppPids, when: "app.pids > 20", fault: `order 'for _ in range(30): start(threading.Event().wait)'`},
	{id: reflexes.AppFiles, when: "app.files > 100", fault: `order 'held = [open(os.devnull) for _ in range(200)]'`},
	measuredRatio(reflexes.AppPSICPUSome10s).onlyOn(onDebian13),
	measuredRatio(reflexes.AppPSIMemoryFull10s).onlyOn(onDebian13),
	measuredRatio(reflexes.AppPSIIOFull10s).onlyOn(onDebian13),
	{id: reflexes.ExitCode, when: "exit.code == 3", app: neverRestart, fault: exit, process: processEnds},
	{id: reflexes.ExitSignal, when: "exit.signal == 'SIGKILL'", app: neverRestart, fault: "kill -KILL $PID", process: processEnds},
	{id: reflexes.ExitRan, when: "exit.ran_seconds > 1", app: neverRestart, fault: exit, process: processEnds},
	{id: reflexes.ExitCount, when: "exit.count > 0", app: neverRestart, fault: exit, process: processEnds},
	{id: reflexes.ExitCount1m, when: "exit.count_1m > 0", fault: exit, process: processIsReplaced, apart: true}, // a loaded machine outlasts the minute
	{id: reflexes.ExitCount10m, when: "exit.count_10m > 0", fault: exit, process: processIsReplaced},
	// The hosts have no memory controller, so the kernel kills no copy.
	{id: reflexes.ExitOOM, when: "!exit.oom", app: neverRestart, fault: "kill -KILL $PID", process: processEnds},
	{id: reflexes.OOMCount, when: "oom.count > 0", apart: true},
	{id: reflexes.OOMCount10m, when: "oom.count_10m > 0", apart: true},
	{id: reflexes.CheckFailures, when: "check.failures >= 2", app: withCheck, fault: fail},
	{id: reflexes.CheckTimeouts, when: "check.timeouts >= 2", app: strings.Replace(withCheck, "1m", "1s", 1), fault: "kill -STOP $PID", apart: true},
	{id: reflexes.OutputMatches, when: "output.matches_1m > 0", output: "out of luck", fault: `order 'start(complain)'`},
	{id: reflexes.RequestsFailed, when: "requests.failed_1m > 0", app: withRoute, fault: failUsers},
	{id: reflexes.RequestsFailedRatio, when: "requests.failed_ratio > 0.2", app: withRoute, fault: failUsers},

	{id: reflexes.LinkUp, when: "!link.up", fault: "ip link set $N-end down"},
	{id: reflexes.LinkAddresses, when: "link.addresses == 0", fault: "ip address flush dev $N"},
	{id: reflexes.LinkDefault, when: "link.default_route", fault: "ip route append default dev $N"},
	{id: reflexes.LinkDowns, when: "link.downs > 0", fault: "ip link set $N down"},
	{id: reflexes.LinkDowns10m, when: "link.downs_10m > 0", fault: "ip link set $N down"},
	measuredBetween(reflexes.LinkErrors, "0", "100"),

	{id: reflexes.DiskFree, when: "disk.free_ratio < 0.1", fault: fillDisk},
	{id: reflexes.DiskFreeBytes, when: "disk.free_bytes < 1MB", fault: fillDisk},
	{id: reflexes.DiskInodes, when: "disk.inodes_free_ratio < 0.1", fault: "cd $D/disk; touch $(seq 95)"},
	{id: reflexes.DiskFullIn, when: "disk.full_in_seconds < 600", fault: fillDisk, apart: true}, // it is unknown for 30 s
	{id: reflexes.DiskReadOnly, when: "disk.read_only", fault: "mount -o remount,ro $D/disk"},
	{
		id: reflexes.DiskBusy, when: "disk.busy_ratio >= 0 && sense.$N.exists", fault: "touch $D/fault", // the device is that of this machine
		setup: "mount --bind /srv/device $D/disk", apart: true,
	},

	{id: reflexes.UnitState, when: "unit.state == 'failed'", fault: exit, process: processEnds},
	{
		id: reflexes.UnitState, when: "unit.state == 'failed'", fault: exit, process: processEnds,
		harmless: "kill -KILL $PID", on: onDebian13, inEachDraw: true, // its systemd passes through "failed" before it restarts a unit
	},
	{id: reflexes.UnitState, when: "unit.state == 'inactive'", fault: "systemctl stop $N-own", process: processEnds, needsRepair: true, inEachDraw: true},
	{id: reflexes.UnitSub, when: "unit.sub == 'failed'", fault: exit, process: processEnds},
	{id: reflexes.UnitInUse, when: "!unit.in_use || sense.$N.exists", fault: "touch $D/fault", needsRepair: true},
	{id: reflexes.UnitFailures, when: "unit.failures > 0", fault: exit, process: processEnds, harmless: "kill -KILL $PID"},
	{id: reflexes.UnitFailures10m, when: "unit.failures_10m > 0", fault: "kill -KILL $PID", process: processIsReplaced},
	{id: reflexes.UnitAutoRestarts, when: "unit.auto_restarts > 0", fault: "kill -KILL $PID", process: processIsReplaced},
	{id: reflexes.UnitRestarts10m, when: "unit.restarts_10m > 0", harmless: "systemctl restart $N-own"},
	measuredBetween(reflexes.UnitUptime, "0", "3600"),
	{id: reflexes.UnitMemBytes, when: "unit.mem_bytes > 50MiB", fault: leak},
	{id: reflexes.UnitMemRatio, when: "unit.mem_ratio > 0.5", fault: leak},
	{id: reflexes.UnitCPUCores, when: "unit.cpu_cores > 0.02", fault: spin, on: onDebian13},
	{id: reflexes.UnitCPURatio, when: "unit.cpu_ratio > 0.08", fault: spin, on: onDebian13},

	{id: reflexes.SenseValue, when: "sense.$N.value > 5", probe: "test -e $D/fault && echo 9 || echo 1", fault: "touch $D/fault"},
	{id: reflexes.SenseText, when: "sense.$N.text != 'good'", probe: "test -e $D/fault && echo bad || echo good", fault: "touch $D/fault"},
	{id: reflexes.SenseOK, when: "!sense.$N.ok", probe: "! test -e $D/fault", fault: "touch $D/fault"},
	{
		id: reflexes.SenseOK, when: "!sense.$N.ok", probe: "systemctl is-active $N-other", inEachDraw: true,
		setup: "systemd-run --unit $N-other sleep infinity", fault: "systemctl stop $N-other",
	},
	{
		id: reflexes.SenseOK, when: "!sense.$N.ok", probe: "$D/test ! -e $D/fault", inEachDraw: true,
		setup: "cp /usr/bin/test $D; setcap cap_net_raw+ep $D/test", fault: "touch $D/fault",
	},
	{id: reflexes.SenseStatus, when: "sense.$N.status != 0", probe: "! test -e $D/fault || exit 3", fault: "touch $D/fault"},
	{id: reflexes.SenseError, when: "sense.$N.error == 'bad'", probe: "! test -e $D/fault || echo bad >&2", fault: "touch $D/fault"},
	{id: reflexes.SenseSubject, when: "sense.$N.subject == '$D/file'", sense: watchesFile, setup: "touch $D/file", fault: "date >$D/file"},
	{id: reflexes.SenseSubject, when: "sense.$N.subject == 'user.$N.$SICK.emitted'", sense: receivesEvents, fault: "ganglion emit $N"},
	{id: reflexes.SenseCount, when: "sense.$N.count > 0", sense: watchesFile, setup: "touch $D/file", fault: "date >$D/file"},
	{id: reflexes.SenseCount, when: "sense.$N.count > 0", sense: receivesEvents, fault: "ganglion emit $N", inEachDraw: true},
	{
		id: reflexes.SenseCount, when: "sense.$N.count > 0", sense: watchesFile + "\n match = \"^bad\"",
		setup: "echo bad long ago >$D/file", fault: "echo bad >>$D/file", inEachDraw: true,
	},
	{id: reflexes.SenseCount1m, when: "sense.$N.count_1m > 0", sense: watchesFile, setup: "touch $D/file", fault: "date >$D/file", apart: true},
	{id: reflexes.SenseAge, when: "sense.$N.age_seconds > 3600", sense: watchesFile, setup: "touch $D/file", fault: "touch -d '2 hours ago' $D/file"},
	{id: reflexes.SenseExists, when: "sense.$N.exists", fault: "touch $D/fault"},
}

// subjectShell has the functions that create targets and harm them.
const subjectShell = `
order() { echo "$1" >/srv/cases/$N-own.order; kill -USR2 "$PID"; }
unit_file() {
	printf '[Service]\nExecStart=/usr/bin/python3 -IS /opt/subject.py %s\nRestart=on-abort\n' "$1" >"$2"
	printf 'CPUQuota=25%%\nMemoryMax=100M\n[Install]\nWantedBy=multi-user.target\n' >>"$2"
}
enabled()  { disabled $1; systemctl enable --no-reload $1; systemctl start $1; }
disabled() { unit_file $1 /usr/lib/systemd/system/$1.service; }
alias()    { unit_file $1 /usr/lib/systemd/system/real-$1.service; ln -s real-$1.service /usr/lib/systemd/system/$1.service; }
linked()   { unit_file $1 /opt/$1.service; systemctl link --no-reload /opt/$1.service; }
static()   { disabled $1; sed -i '/Install/,$d' /usr/lib/systemd/system/$1.service; }
masked()   { disabled $1; systemctl mask --no-reload $1; }
link() {
	ip link add $1 up type veth peer name $1-end; ip link set $1-end up; ip address add 192.0.2.1/32 dev $1
	until ip link show $1 | grep -q 'state UP'; do sleep 0.1; done
}
`
