//go:build linux

package nspawn

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// startSandboxedMesh boots a mesh of one host whose agent has the packaged sandbox, and may run commands.
func startSandboxedMesh(t *testing.T, release Debian) agent {
	a := agent{Host: Boot(t, Options{Debian: release}), t: t}
	a.must("mkdir", "-p", "/usr/lib/modules")
	startPackagedAgent(t, a.Host, "--allow-run", "--local-repairs", "/usr/local/bin/repair")
	a.must("ganglion", "mesh", "set", "reflex_stage=off")
	return a
}

func (a agent) writeFile(path, text string, mode os.FileMode) {
	a.t.Helper()
	if err := os.WriteFile(a.Path(path), []byte(text), mode); err != nil {
		a.t.Fatal(err)
	}
}

// variable returns the value that a rule would read, as conditions write it; "" if it is unknown.
func (a agent) variable(target, name string) string {
	a.t.Helper()
	var vars []api.ReflexVar
	if err := json.Unmarshal([]byte(a.must("ganglion", "reflex", "vars", name, "-o", "json")), &vars); err != nil {
		a.t.Fatal(err)
	}
	for _, v := range vars {
		for _, fact := range v.Values {
			if v.Name == name && fact.Target == target && fact.Value.Known() {
				return fact.Value.String()
			}
		}
	}
	return ""
}

func (a agent) awaitVariable(target, name, want string) {
	a.t.Helper()
	a.await(name+" of "+target, func() error {
		if got := a.variable(target, name); got != want {
			return fmt.Errorf("it is %s, want %s", got, want)
		}
		return nil
	})
}

func (a agent) awaitSuccess(what string, argv ...string) {
	a.t.Helper()
	a.await(what, func() error {
		_, err := a.try(argv...)
		return err
	})
}

// commandSense declares a sense that runs each second, and a rule that keeps it running.
func commandSense(name, fields string, argv ...string) string {
	command, _ := json.Marshal(argv)
	return fmt.Sprintf("sense %q {\n  command = %s\n  every = \"1s\"\n  %s\n}\n", name, command, fields) +
		fmt.Sprintf("reflex %q {\n  scope = \"sense:%[1]s\"\n  when = \"sense.status == 99\"\n  act = [emit(\"never\")]\n}\n", name)
}

// TestRuleCommandsRunOutsideTheAgentsSandbox: the commands of rules and senses run outside the agent's sandbox, and keep their own limits.
func TestRuleCommandsRunOutsideTheAgentsSandbox(t *testing.T) {
	for name, release := range map[string]Debian{"Debian12": Debian12, "Debian13": Debian13} {
		t.Run(name, func(t *testing.T) {
			a := startSandboxedMesh(t, release)
			checkRepairReachesTheHost(t, a)
			checkHiddenPathIsWatched(a)
			checkCommandIsConfined(t, a)
			checkSensesLeaveNoTrace(t, a)
			checkRunnerIsReplaced(t, a)
			checkLateRunnerReportsNoTimeout(a)
			checkCommandsEnd(t, a)
		})
	}
}

func checkRepairReachesTheHost(t *testing.T, a agent) {
	a.must("mkdir", "/mnt/share")
	a.writeFile("/usr/local/bin/repair", "#!/bin/sh\nmount -t tmpfs share /mnt/share && cp /etc/passwd /etc/restored\n", 0o755)
	a.apply(`
sense "share" {
  command = ["/usr/bin/mountpoint", "/mnt/share"]
  every   = "1s"
  timeout = "30s"
}
reflex "remount" {
  scope    = "sense:share"
  when     = "!sense.ok"
  act      = [run("/usr/local/bin/repair", { user = "root" })]
  cooldown = "1m"
  limit    = "6/1h"
}`)

	var fired []string
	a.await("the repair", func() error {
		if fired = a.told("reflex.remount.>", "fired"); len(fired) == 0 {
			return fmt.Errorf("suppressed: %v", a.told("reflex.remount.>", "suppressed"))
		}
		return nil
	})
	if !strings.Contains(fired[0], `"result":"ok"`) {
		t.Errorf("the repair has failed: %s", fired[0])
	}

	a.must("mountpoint", "/mnt/share")
	a.must("cmp", "/etc/passwd", "/etc/restored")
	a.awaitVariable("sense:share", "sense.ok", "true")
}

// checkHiddenPathIsWatched watches the directory that ProtectKernelModules= hides from the agent.
func checkHiddenPathIsWatched(a agent) {
	a.must("mkdir", "/usr/lib/modules/new")
	a.apply(`
sense "kernels" {
  files = ["/usr/lib/modules"]
  tree  = true
}
reflex "new-kernel" {
  scope = "sense:kernels"
  when  = "sense.subject == '/usr/lib/modules/new/modules.dep'"
  act   = [emit("new-kernel")]
}`)
	a.await("the change to be noticed", func() error {
		a.writeFile("/usr/lib/modules/new/modules.dep", "x", 0o644)
		if len(a.told("reflex.new-kernel.>", "fired")) == 0 {
			return errors.New("the rule has not fired")
		}
		return nil
	})
}

func checkCommandIsConfined(t *testing.T, a agent) {
	const text = `$HOME $$ %h %% ; \n`
	a.must("systemctl", "set-environment", "OF_PID1=1")
	a.apply(commandSense("text", "", "/usr/bin/printf", "%s", text) +
		commandSense("env", "", "/bin/sh", "-c", `tr '\0' '\n' </proc/$$/environ | cut -d= -f1 | sort | xargs`) +
		commandSense("rights", "", "/bin/sh", "-c", `echo $(id -u) $(id -G) $(pwd) $(grep -E '^(CapEff|CapPrm|NoNewPrivs)' /proc/self/status | cut -f2)`) +
		commandSense("account", "", "/bin/sh", "-c", `systemctl is-active --quiet ganglion.service && stat -c '%n %U %a' $HOME`) +
		commandSense("misspelt", "", "/usr/bin/crul"))
	a.awaitVariable("sense:account", "sense.text", `"/var/lib/ganglion-run ganglion-run 700"`) // no package has created it
	a.awaitVariable("sense:text", "sense.text", strconv.Quote(text))
	a.awaitVariable("sense:env", "sense.text", `"GANGLION_HOST GANGLION_SENSE HOME LOGNAME PATH USER"`)
	a.awaitVariable("sense:rights", "sense.text", `"799999 799999 / 0000000000000000 0000000000000000 1"`)
	a.awaitVariable("sense:misspelt", "sense.error", `"fork/exec /usr/bin/crul: no such file or directory"`)
	if ok := a.variable("sense:misspelt", "sense.ok"); ok != "" {
		t.Errorf("sense.ok of a command that did not start is %s", ok)
	}
	for _, name := range []string{"text", "env", "rights", "account", "misspelt"} {
		a.must("ganglion", "delete", "--yes", "sense/"+name)
	}
}

// checkSensesLeaveNoTrace runs a failing sense several times, also across a re-execution of systemd.
func checkSensesLeaveNoTrace(t *testing.T, a agent) {
	a.apply(commandSense("failing", "", "/bin/sh", "-c", "echo >>/tmp/runs; echo broken >&2; exit 3") + `
reflex "any-unit" {
  scope = "unit:ganglion.*"
  when  = "unit.state == 'failed' || unit.state == 'deactivating'"
  act   = [emit("unit")]
}`)
	a.awaitVariable("sense:failing", "sense.status", "3")
	a.awaitVariable("sense:failing", "sense.error", `"broken"`)
	a.must("systemctl", "daemon-reexec")
	a.must("rm", "/tmp/runs")
	a.awaitSuccess("five more runs", "sh", "-c", "test $(wc -l </tmp/runs) -ge 5")

	if failed := a.must("systemctl", "list-units", "--failed", "--no-legend", "ganglion*"); failed != "" {
		t.Errorf("failed units: %s", failed)
	}
	if fired := a.told("reflex.any-unit.>", "fired"); len(fired) > 0 {
		t.Errorf("a rule about units has fired: %v", fired)
	}
	if vars := a.must("ganglion", "reflex", "vars", "unit.*", "-o", "json"); strings.Contains(vars, "ganglion.hook-") {
		t.Errorf("rules see the units of commands: %s", vars)
	}

	// The journal names one unit: that of the repair.
	units := a.must("sh", "-c", `journalctl -o export | grep -ao 'ganglion\.hook-[0-9a-f]*' | sort -u`)
	if len(strings.Fields(units)) != 1 {
		t.Errorf("the journal names these units of commands:\n%s", units)
	}
}

// commandUnits lists the units that run commands.
func (a agent) commandUnits() []string {
	return strings.Fields(a.must("systemctl", "show", "--property=Id", "--value", "ganglion.hook-*"))
}

func checkRunnerIsReplaced(t *testing.T, a agent) {
	before := a.commandUnits()
	if len(before) != 1 {
		t.Fatalf("the units of commands are %v", before)
	}
	a.must("sh", "-c", "cp /usr/bin/ganglion /usr/bin/ganglion.new && mv /usr/bin/ganglion.new /usr/bin/ganglion")
	a.await("a runner of the new program", func() error {
		if now := a.commandUnits(); len(now) != 1 || now[0] == before[0] {
			return fmt.Errorf("the units of commands are %v", now)
		}
		return nil
	})
}

// checkLateRunnerReportsNoTimeout pauses the runner beyond the timeout of a command that succeeds at once.
func checkLateRunnerReportsNoTimeout(a agent) {
	const script = "kill -STOP $PPID; (sleep 4; kill -CONT $PPID) &"
	a.apply(commandSense("late", "user = \"root\"\n  timeout = \"3s\"", "/bin/sh", "-c", script))
	a.awaitVariable("sense:late", "sense.ok", "true")
	a.must("ganglion", "delete", "--yes", "sense/late")
}

// TestEachCommandUnitTakesOneConnectionToPID1: PID 1 drops a connection whose first message has a descriptor, and a retry
// would hide that.
func TestEachCommandUnitTakesOneConnectionToPID1(t *testing.T) {
	a := startSandboxedMesh(t, Debian13)
	a.apply(commandSense("brief", "user = \"root\"", "/bin/sh", "-c", "echo >>/tmp/runs; kill -KILL $PPID"))
	a.must("systemctl", "log-level", "debug")
	a.must("sh", "-c", ": >/tmp/runs")
	a.awaitSuccess("ten runs", "sh", "-c", "test $(wc -l </tmp/runs) -ge 10")

	journal := a.must("sh", "-c", "journalctl --sync; journalctl -o cat _PID=1")
	if !strings.Contains(journal, "member=StartTransientUnit") {
		t.Fatal("the journal has no debug messages of PID 1")
	}
	if dropped := strings.Count(journal, "AUTHENTICATING → CLOSING"); dropped > 0 {
		t.Errorf("PID 1 has dropped %d connections", dropped)
	}
}

func checkCommandsEnd(t *testing.T, a agent) {
	awaitEnd := func(pidFile string) {
		t.Helper()
		pid := a.must("head", "-n", "1", pidFile)
		waittest.Within(t, 40*time.Second, "the end of the process in "+pidFile, func() error {
			if _, err := os.Stat(a.Path("/proc/" + pid)); err == nil {
				return errors.New("it runs")
			}
			return nil
		})
	}
	const detach = "setsid sleep 1000 & echo $! >>$0; wait"
	a.apply(commandSense("slow", `timeout = "1s"`, "/bin/sh", "-c", detach, "/tmp/slow") +
		commandSense("long", `timeout = "1m"`, "/bin/sh", "-c", detach, "/tmp/long"))
	a.awaitVariable("sense:slow", "sense.ok", "false")
	a.awaitSuccess("both commands to start", "test", "-s", "/tmp/slow", "-a", "-s", "/tmp/long")
	awaitEnd("/tmp/slow")

	// The wait is shorter than the timeout of "long". Only the agent's main process is killed, as in a crash.
	runner := a.commandUnits()[0]
	a.must("kill", "-KILL", a.property("ganglion.service", "MainPID"))
	awaitEnd("/tmp/long")
	a.awaitSuccess("the end of the runner", "sh", "-c", "! systemctl is-active "+runner)
}
