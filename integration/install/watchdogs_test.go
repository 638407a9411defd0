//go:build linux

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// gameAge replaces the day after which the rule max-age restarts its unit.
const gameAge = 70 * time.Second

// watchdogUnits are enabled on one host, disabled on the next, and missing on the third.
var watchdogUnits = []string{"logd", "search", "site-a", "site-b", "site-c", "nginx", "game"}

const (
	// watchdogScripts are the programs that the rules run. They have no logic of the rules.
	watchdogScripts = `
script() { printf '#!/bin/sh -e\n%s\n' "$2" >/usr/local/bin/$1; chmod 755 /usr/local/bin/$1; }
script deploy 'cp /srv/site/main.yml /srv/deployed'
script write-upstreams 'ganglion status back -o json >/srv/status; grep -o "\"pid\": [0-9]*" /srv/status | cut -d" " -f2 | sort >/srv/upstreams'
script host-gone 'echo "$GANGLION_PEER" >>/srv/gone'
mkdir /srv/site /etc/systemd/system/nginx.service.d
printf '[Service]\nExecReload=/usr/bin/cp /srv/upstreams /srv/loaded\n' >/etc/systemd/system/nginx.service.d/reload.conf
echo 0 >/srv/site/main.yml
echo 'an old OutOfMemoryError' >/var/log/search.log
`
	// The mesh would move a copy of bot that stays down for longer than its deadline.
	watchdogApps = `app "back" {
  per_host = true
  run { command = ["/usr/bin/python3", "-IS", "/opt/subject.py", "back"] }
  update { healthy_for = "200ms" }
}
app "bot" {
  run { command = ["/usr/bin/python3", "-IS", "/opt/subject.py", "bot"] }
  update {
    healthy_for = "200ms"
    deadline    = "30s"
  }
}
`
)

// Each rule of examples/watchdogs does what its original does: nothing on healthy hosts, and the whole repair after the fault.
func TestWatchdogRulesOfOtherToolsWorkWhole(t *testing.T) {
	t.Parallel()
	w := openWatchdogs(t)
	w.disturbHarmlessly()

	w.order(w.botHost(), "bot", "os._exit(78)")
	w.order(w.server, "logd", "start(swell)")
	w.server.must("sh", "-ec", "mv /var/log/search.log /var/log/search.log.1; echo 'java.lang.OutOfMemoryError: heap' >/var/log/search.log")
	w.server.must("systemctl", "stop", "site-a")

	// More reactions than a host allows repairs. A failed unit is repaired all the same.
	w.changeManifest(25)
	w.order(w.server, "site-b", "os._exit(1)")
	w.replaceBackends(8)
	for _, unit := range []string{"logd", "search", "site-a", "site-b"} {
		w.awaitNewProcess(w.server, unit)
	}
	w.checkAgeAtRestart()

	w.awaitMark()
	w.checkUntouched("site-c", "nginx")
	for _, h := range w.hosts {
		if findSubject(h, "bot").pid != "" {
			t.Errorf("bot runs on %s after its exit with 78", h.Name)
		}
		if h != w.server && h.read("/srv/deployed")+h.read("/srv/upstreams") != "" {
			t.Errorf("%s has no change and no balancer, but has run a script", h.Name)
		}
	}
	w.loseHost()
}

// watchdogLab is a lab with the rules of examples/watchdogs.
type watchdogLab struct {
	ruleLab
	server      *host // has the units in use
	pids        map[subjectKey]string
	gameStarted time.Duration // on the server's monotonic clock
}

func openWatchdogs(t *testing.T) *watchdogLab {
	w := &watchdogLab{ruleLab: openRuleLab(t, "e"), pids: map[subjectKey]string{}}
	w.server = w.hosts[2]
	w.apply("apps", watchdogApps)
	units := strings.Join(watchdogUnits, " ")
	for i, script := range []string{"for u in " + units + "; do disabled $u; done", "", "disabled site-off; for u in " + units + "; do enabled $u; done"} {
		w.hosts[i].must("bash", "-ec", subjectShell+watchdogScripts+script+"\nsystemctl daemon-reload")
	}
	for _, unit := range watchdogUnits {
		w.awaitNewProcess(w.server, unit)
	}
	w.gameStarted = w.startOfGame()

	var rules string
	files, _ := filepath.Glob(repo + "/examples/watchdogs/*.hcl")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		rules += strings.Replace(string(text), "86400", fmt.Sprint(gameAge.Seconds()), 1)
	}
	w.apply("rules", rules)
	w.awaitRules()
	w.awaitMark()
	return w
}

func (w *watchdogLab) awaitNewProcess(h *host, name string) {
	key := subjectKey{h, name}
	w.pids[key] = awaitSubject(w.T, key, w.pids[key])
}

// order makes the process of an app or unit run Python code.
func (w *watchdogLab) order(h *host, name, code string) {
	h.write("/srv/cases/"+name+".order", code, 0o644)
	h.must("kill", "-USR2", findSubject(h, name).pid)
}

// botHost waits until bot has a new process, and returns its host.
func (w *watchdogLab) botHost() (found *host) {
	waittest.Until(w, "a new process of bot", func() bool {
		for _, h := range w.hosts {
			if key, pid := (subjectKey{h, "bot"}), findSubject(h, "bot").pid; pid != "" && pid != w.pids[key] {
				w.pids[key], found = pid, h
			}
		}
		return found != nil
	})
	return found
}

// disturbHarmlessly does what comes close to each fault, and checks that no rule acts.
func (w *watchdogLab) disturbHarmlessly() {
	w.order(w.server, "logd", "swell(times=1)")
	w.server.must("sh", "-ec", "echo 'all is well' >>/var/log/search.log; touch /srv/site/other.yml; systemctl restart site-c")
	w.awaitNewProcess(w.server, "site-c")
	w.order(w.botHost(), "bot", "os._exit(1)")
	w.hosts[0].must("sh", "-ec", "echo OutOfMemoryError >>/var/log/search.log") // its unit is disabled

	for range 2 { // as long as the rule keep-up waits
		w.awaitMark()
	}
	w.checkUntouched("logd", "search", "site-a", "site-b", "site-c", "nginx")
	for _, h := range w.hosts {
		if files := h.read("/srv/deployed") + h.read("/srv/gone"); files != "" {
			w.Errorf("%s has run a script without a reason: %q", h.Name, files)
		}
	}
}

// checkUntouched checks that some units of the server have kept their processes, and that no disabled unit has been started.
func (w *watchdogLab) checkUntouched(units ...string) {
	for _, unit := range units {
		if now, before := findSubject(w.server, unit).pid, w.pids[subjectKey{w.server, unit}]; now != before {
			w.Errorf("the healthy unit %s had the process %s, and has %q", unit, before, now)
		}
	}
	for h, disabled := range map[*host][]string{w.hosts[0]: watchdogUnits, w.server: {"site-off"}} {
		for _, unit := range disabled {
			if findSubject(h, unit).pid != "" {
				w.Errorf("the disabled unit %s runs on %s", unit, h.Name)
			}
		}
	}
}

// changeManifest waits for a deploy after each of n changes, and after the last of a burst.
func (w *watchdogLab) changeManifest(n int) {
	for version := range n + 1 {
		script := fmt.Sprint("echo version ", version, " >/srv/site/main.yml")
		if version == n {
			script = "for i in $(seq 30); do echo $i >/srv/site/main.yml; sleep 0.1; done; " + script
		}
		w.server.must("sh", "-ec", script)
		waittest.Until(w, fmt.Sprint("the deploy of version ", version), func() bool { return w.server.read("/srv/deployed") == fmt.Sprintln("version", version) })
	}
}

// replaceBackends restarts n copies of back in turn, and waits each time until the balancer has loaded the present list.
func (w *watchdogLab) replaceBackends(n int) {
	for _, h := range w.hosts {
		w.awaitNewProcess(h, "back")
	}
	for i := range n {
		h := w.hosts[i%len(w.hosts)]
		w.order(h, "back", "os._exit(0)")
		w.awaitNewProcess(h, "back")

		var want []string
		for _, h := range w.hosts {
			want = append(want, w.pids[subjectKey{h, "back"}])
		}
		slices.Sort(want)
		w.server.await(func() error {
			if got := strings.Fields(w.server.read("/srv/loaded")); !slices.Equal(got, want) {
				return fmt.Errorf("after change %d the balancer has the processes %q, want %q", i+1, got, want)
			}
			return nil
		})
	}
}

func (w *watchdogLab) startOfGame() time.Duration {
	microseconds, err := strconv.ParseInt(w.server.property("game", "ActiveEnterTimestampMonotonic"), 10, 64)
	if err != nil {
		w.Fatal(err)
	}
	return time.Duration(microseconds) * time.Microsecond
}

// checkAgeAtRestart waits for the restart of game. The journal has each start, so a second restart cannot hide an early one.
func (w *watchdogLab) checkAgeAtRestart() {
	w.awaitNewProcess(w.server, "game")
	var starts int
	waittest.Until(w, "the restart of game in the journal", func() bool {
		starts = strings.Count(w.server.must("journalctl", "--unit", "game"), "Started game")
		return starts >= 2
	})
	if lived := w.startOfGame() - w.gameStarted; lived < time.Duration(starts-1)*gameAge {
		w.Errorf("game has been started %d times within %v, want one restart for each %v", starts, lived, gameAge)
	}
}

// loseHost cuts a host off, and checks that one of the others runs the script host-gone, one time.
func (w *watchdogLab) loseHost() {
	lost := w.hosts[1]
	w.sh("ip -n $0 link set to$1 nomaster", w.lan, lost.addr)
	runs := func() (names string) {
		for _, h := range w.hosts {
			names += h.read("/srv/gone")
		}
		return names
	}
	waittest.Within(w, symptomLimit, "the script host-gone", waittest.True(func() bool { return runs() != "" }))
	if w.awaitMark(); runs() != lost.Name+"\n" {
		w.Errorf("the script host-gone has run for %q, want once for %s", runs(), lost.Name)
	}
}
