//go:build linux

package install

// symptom is a rule of examples/symptoms with the condition that it answers. Its scripts run on a host,
// with the functions of symptomShell.
type symptom struct {
	rule string
	text string // the rule's declarations, if it is not from the library
	// edits are pairs of a text in the rule and its replacement: the names, sizes and times of the test.
	edits []string
	port  int    // of an app that has the rule's name, unless app is set; 0: it needs none
	app   string // in place of the rule's name
	extra string // more blocks of that app

	setup   string
	provoke string
	healed  string // succeeds once the rule has done its work
	cure    string // ends a condition that the rule only reports; empty: the rule heals it

	kernel    func(*clinic, *host) // provokes with the rights of this machine, before provoke
	everyHost bool                 // the condition always holds on all hosts
	onlyOnce  bool                 // the rule clears after ten minutes
}

const symptomShell = `
ill() { curl --silent --max-time 2 "http://127.0.0.1:$1/get/$2" >/dev/null || true; }
well() { curl --silent --max-time 2 "http://127.0.0.1:$1/" | grep -q 'ill=;'; }
small() { mkdir -p "$1"; mount -t tmpfs -o size=8m,nr_inodes=100 tmpfs "$1"; }
serve() {
	printf '[Service]\nExecStart=/usr/bin/python3 /opt/patient.py %s\nTimeoutStopSec=2\n' "$2" >"/etc/systemd/system/$1.service"
	systemctl daemon-reload; systemctl start "$1"
}
`

// appSymptoms are faults of copies.
var appSymptoms = []symptom{
	{
		rule: "leak", app: "web", port: 9001, edits: []string{"2GiB", "64MiB"},
		provoke: "ill 9001 leak", healed: "well 9001",
	},
	{
		rule: "hung-server", port: 9002, extra: "check \"http\" {\n live = false\n every = \"2s\"\n}",
		provoke: "ill 9002 hang", healed: "well 9002",
	},
	{
		rule: "high-cpu", port: 9003, edits: []string{"0.9", "0.05", `"5m"`, `"5s"`},
		provoke: "ill 9003 spin", healed: "well 9003",
	},
	{rule: "log-line", port: 9004, provoke: "ill 9004 complain", healed: "well 9004"},
	{
		rule: "failed-requests", port: 9005, extra: "route \"shop.test\" {\n tls = \"off\"\n}",
		setup: `systemd-run python3 -c '
import http.client, time
while True:
    time.sleep(0.3)
    try:
        c = http.client.HTTPConnection("127.0.0.1", timeout=2); c.request("GET", "/work", headers={"Host": "shop.test"}); c.getresponse().read()
    except OSError: pass'`,
		provoke: "ill 9005 errors", healed: "well 9005",
	},
	{
		rule: "thrashing", port: 9006, edits: []string{"0.2", "0.002"}, kernel: (*clinic).limitMemory,
		provoke: "ill 9006 thrash", healed: "well 9006",
	},
}

// hostSymptoms are faults of hosts, and events that copies have to follow.
var hostSymptoms = []symptom{
	{
		rule: "changed-file", port: 9007, setup: "mkdir -p /etc/web; echo 0 >/etc/web/web.conf",
		provoke: "date +%s%N >/etc/web/web.conf", healed: `curl --silent http://127.0.0.1:9007/ | grep -q "config=$(cat /etc/web/web.conf);"`,
	},
	{
		rule: "dependants", port: 9008, everyHost: true,
		provoke: "ill 9008 stale; pkill -f 'sleep 8642[3]' || true", healed: "well 9008",
	},
	{
		rule: "cleanup", setup: "small /var/tmp",
		provoke: "head -c 7500000 /dev/zero >/var/tmp/new; touch -d '10 days ago' /var/tmp/new; mv /var/tmp/new /var/tmp/old", healed: "! test -e /var/tmp/old",
	},
	{
		rule: "dead-mount", // the share is a directory of the host
		setup: `mkdir -p /srv/share /mnt/share; touch /srv/share/.alive
			printf '[Mount]\nWhat=/srv/share\nWhere=/mnt/share\nOptions=bind\n' >/etc/systemd/system/mnt-share.mount
			systemctl daemon-reload; systemctl start mnt-share.mount`,
		provoke: "umount --lazy /mnt/share", healed: "test -e /mnt/share/.alive",
	},
	{
		rule: "unit-probe", setup: "serve nginx 8080",
		provoke: "ill 8080 hang", healed: "well 8080",
	},
	{
		rule: "failed-unit", edits: []string{"nginx.service", "failing.service"}, setup: "serve failing 8081",
		provoke: "ill 8081 killed; systemctl kill --signal=KILL failing", healed: "well 8081",
	},
}

// reportedSymptoms are mostly those that only call a person.
var reportedSymptoms = []symptom{
	{
		rule: "unit-memory", edits: []string{"2GiB", "64MiB"}, setup: "serve nginx 8080",
		provoke: "ill 8080 leak", healed: "well 8080",
	},
	{
		rule: "crash-loop", port: 9009,
		provoke: "ill 9009 crash", healed: "ganglion status --local | grep crash-loop/ | grep -q stopped",
		cure: `find /var/lib -name crashes -delete
			ganglion restart --local "$(ganglion status --local | grep -o 'crash-loop/[0-9]*' | head -n 1)"`,
	},
	{
		rule: "disk-filling", edits: []string{"disk:/var", "disk:/srv/full", `"1m"`, `"5s"`}, setup: "small /srv/full",
		provoke: "head -c 7900000 /dev/zero >/srv/full/big", cure: "rm /srv/full/big",
	},
	{
		rule: "inodes", edits: []string{"disk:/var", "disk:/srv/many"}, setup: "small /srv/many",
		provoke: "cd /srv/many; touch $(seq 95)", cure: "rm /srv/many/*",
	},
	{
		rule: "read-only-disk", edits: []string{"disk:/var", "disk:/srv/sick"}, setup: "small /srv/sick", // package senses has a failing ext4
		provoke: "mount -o remount,ro /srv/sick", cure: "mount -o remount,rw /srv/sick",
	},
	{rule: "oom-kill", kernel: (*clinic).killForMemory, provoke: "true", cure: "true", everyHost: true, onlyOnce: true},

	// The hosts share one kernel, so files stand in for its swap, its log and its arrays.
	{
		rule: "swap", edits: []string{`"2m"`, `"5s"`},
		setup: `{ echo 'SwapTotal: 1000 kB'; echo 'SwapFree: 999 kB'; grep -v ^Swap /proc/meminfo; } >/srv/meminfo
			mkdir /etc/systemd/system/ganglion.service.d
			printf '[Service]\nBindReadOnlyPaths=/srv/meminfo:/proc/meminfo\n' >/etc/systemd/system/ganglion.service.d/swap.conf`,
		provoke: `printf 'SwapTotal: 1000 kB\nSwapFree: 100 kB\n' 1<>/srv/meminfo`, cure: `printf 'SwapTotal: 1000 kB\nSwapFree: 999 kB\n' 1<>/srv/meminfo`,
	},
	{
		rule: "kernel-message", edits: []string{"dmesg --since '10 min ago'", "cat /srv/kmsg"}, setup: "echo 'eth0: link up' >/srv/kmsg",
		provoke: "echo 'I/O error, dev sda, sector 2048 op 0x0:(READ)' >>/srv/kmsg", cure: ": >/srv/kmsg",
	},
	{
		rule: "raid", edits: []string{"/proc/mdstat", "/srv/mdstat"}, setup: "echo '976630464 blocks super 1.2 [2/2] [UU]' >/srv/mdstat",
		provoke: "sed -i 's/.2.2. .UU./[2\\/1] [U_]/' /srv/mdstat", cure: "sed -i 's/.2.1. .U_./[2\\/2] [UU]/' /srv/mdstat",
	},
}

// linkSymptom has hosts of its own, because it cuts them off.
var linkSymptom = symptom{
	rule: "link-down", provoke: "ip link set eth0 down", healed: "ip link show eth0 | grep -q LOWER_UP",
}
