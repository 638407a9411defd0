//go:build linux

package qemu

import (
	"encoding/json"
	"flag"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var emulate = flag.Bool("qemu", false, "boot guests")

// TestResourceLimitsHoldOnACgroupV2Kernel installs the deb on a kernel with cgroup version 2 alone, and checks the limits of
// copies under both drivers.
func TestResourceLimitsHoldOnACgroupV2Kernel(t *testing.T) {
	if !*emulate {
		t.Skip("takes minutes of emulation: make qemu runs it")
	}
	g := install(t)
	defer host{g, t}.logJournalIfFailed()
	t.Run("systemd", func(t *testing.T) {
		h := host{g, t}
		h.checkLimits()
		h.checkProcessLimit()
	})
	t.Run("process without limits", func(t *testing.T) {
		h := host{g, t}
		h.restartAgent("Environment=GANGLION_DRIVER=process")
		h.apply(app("plain", "", shell("exec sleep 86400")))
		h.ready("plain")
		h.must("ganglion", "delete", "--yes", "plain")
	})
	t.Run("process", func(t *testing.T) {
		h := host{g, t}
		h.restartAgent("Environment=GANGLION_DRIVER=process\nDelegateSubgroup=agent")
		h.checkLimits()
	})
}

// install boots a guest, and makes it a mesh of one host.
func install(t *testing.T) *Guest {
	dist := tiertest.Built(t, "deb", func(dir string) error {
		return tiertest.Run("../..", "env", "DIST="+dir, "make", "package", "VERSION=v1.0.0")
	})
	image := images.Archive(t, "redis")
	h := host{Boot(t, Options{}), t}
	defer h.logJournalIfFailed()
	t.Log(h.must("sh", "-c", "uname -r; systemctl --version | head -1"))
	if got := h.must("findmnt", "-n", "-o", "FSTYPE", "-t", "ext4,cgroup,cgroup2", "--list"); got != "ext4\ncgroup2" {
		t.Fatalf("the guest has mounted %q, want ext4 and cgroup2", got)
	}
	h.CopyIn(t, filepath.Join(dist, "ganglion_1.0.0_amd64.deb"), "/root/ganglion.deb")
	h.CopyIn(t, image, "/root/image.tar")
	h.must("sh", "-ec", `
		ip link add eth0 type veth peer name eth1
		ip addr add 10.88.0.1/24 dev eth0
		ip link set eth0 up
		ip link set eth1 up
		rm /usr/sbin/policy-rc.d
		dpkg -i /root/ganglion.deb
		ganglion init`)
	return h.Guest
}

// logJournalIfFailed logs the whole journal of the agents, because the cause of a crash precedes many lines of stacks.
// Defer it: the guest has ended when the cleanups of a test run.
func (h host) logJournalIfFailed() {
	if h.t.Failed() {
		out, err := h.Run(h.t.Context(), "sh", "-c", "journalctl --sync; journalctl --no-pager -u ganglion -u h2")
		h.t.Logf("the journal (%v):\n%s", err, out)
	}
}

// eat needs 256 MiB.
const eat = "dd if=/dev/zero of=/dev/null bs=256M count=1"

// checkLimits runs one app at a time, because the guest has one slow CPU.
func (h host) checkLimits() {
	const (
		onRequest = `until rm $STATE_DIR/eat 2>/dev/null; do sleep 1; done; `
		once      = `[ -e $STATE_DIR/ate ] && exec sleep 86400; touch $STATE_DIR/ate; sleep 1; `
	)
	for _, c := range []struct{ name, fields, run string }{
		{"program", "", shell(once + "exec " + eat)},
		{"child", "", shell(once + eat + "; exit $?")},
		{"singleton", "singleton = true", shell(once + "exec " + eat)},
		{"image", "", shell(once+"exec "+eat) + "\nimage = \"./image.tar\"\nnetwork = \"host\""},
		{"job", "once = true\nrestart { limit = 0 }", shell("exec " + eat)},
	} {
		h.apply(app(c.name, c.fields, c.run))
		h.awaitCopy(c.name, "a kill for memory", func(c topology.CopyStatus) bool { return c.OutOfMemory && c.MemoryLimit == 64<<20 })
		if why, _ := h.Run(h.t.Context(), "ganglion", "why", c.name+"/0"); !strings.Contains(string(why), "out of memory, limit 64MiB") {
			h.t.Errorf("why %s does not name the limit:\n%s", c.name, why)
		}
		h.must("ganglion", "delete", "--yes", c.name)
	}

	h.apply(app("pool", "", shell(onRequest+eat+"; echo worker ended with $?; exec sleep 86400")))
	pool := h.ready("pool")
	h.must("ganglion", "exec", "pool", "--", "sh", "-c", "touch $STATE_DIR/eat")
	h.await("the worker's end", func() bool { return strings.Contains(h.must("ganglion", "logs", "pool"), "worker ended with 137") })
	if now := h.ready("pool"); now.Pid != pool.Pid || h.counter(pool.Pid, "memory.events", "oom_kill") != 1 {
		h.t.Errorf("the service did not outlive its worker: it was %+v and is %+v", pool, now)
	}
	h.must("sh", "-c", "kill -9 "+strconv.Itoa(pool.Pid))
	if now := h.awaitCopy("pool", "a restart", func(c topology.CopyStatus) bool { return c.Restarts == 1 }); now.OutOfMemory {
		h.t.Errorf("kill -9 counts as a kill for memory: %+v", now)
	}
	h.must("ganglion", "delete", "--yes", "pool")

	h.apply(app("spin", "", shell("while :; do :; done")))
	h.checkShare(h.ready("spin").Pid)
	h.must("ganglion", "delete", "--yes", "spin")
}

// share is the CPU limit of all apps.
const share = 0.25

// checkShare measures the CPU time of a process that never waits, by the guest's clock.
func (h host) checkShare(pid int) {
	var ticks, up [2]float64
	out := h.must("sh", "-c", fmt.Sprintf(`now() { awk '{print $14 + $15}' /proc/%d/stat; cut -d' ' -f1 /proc/uptime; }; now; sleep 10; now`, pid))
	if _, err := fmt.Sscan(out, &ticks[0], &up[0], &ticks[1], &up[1]); err != nil {
		h.t.Fatalf("read %q: %v", out, err)
	}
	used := (ticks[1] - ticks[0]) / 100 / (up[1] - up[0])
	h.t.Logf("a loop under cpu = %v uses %.3f cores", share, used)
	if used > share*1.2 || h.counter(pid, "cpu.stat", "nr_throttled") == 0 {
		h.t.Error("the CPU limit does not hold")
	}
}

// checkProcessLimit sets the limit as docs/apps.md describes it.
func (h host) checkProcessLimit() {
	const limit = 10
	h.WriteFile(h.t, "/etc/systemd/system/ganglion-forks-.service.d/tasks.conf", fmt.Appendf(nil, "[Service]\nTasksMax=%d\n", limit))
	h.must("systemctl", "daemon-reload")
	h.apply(app("forks", "", shell("(for i in $(seq 30); do sleep 86401 & done); exec sleep 86400")))
	pid := h.ready("forks").Pid
	h.await("the end of the loop", func() bool { return h.must("cat", fmt.Sprintf("/proc/%d/comm", pid)) == "sleep" })
	children, _ := strconv.Atoi(h.must("pgrep", "-c", "-f", "^sleep 86401"))
	if children >= limit || h.counter(pid, "pids.events", "max") == 0 {
		h.t.Errorf("%d children run under a limit of %d processes", children, limit)
	}
	h.must("ganglion", "delete", "--yes", "forks")
}

func shell(script string) string { return fmt.Sprintf(`command = ["/bin/sh", "-c", %q]`, script) }

func app(name, fields, run string) string {
	return fmt.Sprintf("app %q {\n%s\nrun {\n%s\n}\nresources {\ncpu = %v\nmemory = \"64MiB\"\n}\n}\n", name, fields, run, share)
}

// host is a guest with the package, in the hands of one test.
type host struct {
	*Guest
	t *testing.T
}

func (h host) must(argv ...string) string {
	h.t.Helper()
	return h.MustRun(h.t, argv...)
}

func (h host) await(what string, cond func() bool) {
	h.t.Helper()
	waittest.For(h.t, what, waittest.True(cond))
}

// apply declares apps. Each driver's test uses the same names, and wants none of the earlier files.
func (h host) apply(text string) {
	h.t.Helper()
	h.WriteFile(h.t, "/root/app.hcl", []byte(text))
	h.must("ganglion", "apply", "--detach", "--accept", "empty-start", "/root/app.hcl")
}

// restartAgent restarts the agent with more lines in the section [Service] of its unit.
func (h host) restartAgent(lines string) {
	h.t.Helper()
	h.WriteFile(h.t, "/etc/systemd/system/ganglion.service.d/test.conf", []byte("[Service]\n"+lines+"\n"))
	h.must("sh", "-ec", "systemctl daemon-reload; systemctl restart ganglion")
	h.await("a leader", func() bool {
		_, err := h.Run(h.t.Context(), "ganglion", "hosts")
		return err == nil
	})
}

// awaitCopy returns the only copy of an app, once it meets cond.
func (h host) awaitCopy(name, what string, cond func(topology.CopyStatus) bool) topology.CopyStatus {
	h.t.Helper()
	var st topology.AppStatus
	waittest.Within(h.t, Patience/2, name+": "+what, func() error {
		out, err := h.Run(h.t.Context(), "ganglion", "status", name, "-o", "json")
		if st = (topology.AppStatus{}); json.Unmarshal(out, &st) != nil || len(st.Copies) != 1 || !cond(st.Copies[0]) {
			return fmt.Errorf("status %s, error %v", out, err)
		}
		return nil
	})
	return st.Copies[0]
}

func (h host) ready(name string) topology.CopyStatus {
	h.t.Helper()
	return h.awaitCopy(name, "a ready copy", func(c topology.CopyStatus) bool { return c.Ready })
}

// counter reads a number of the control group of a process.
func (h host) counter(pid int, file, key string) int {
	h.t.Helper()
	out := h.must("sh", "-c", fmt.Sprintf(`sed -n 's/^%s //p' "/sys/fs/cgroup$(cut -d: -f3 /proc/%d/cgroup)/%s"`, key, pid, file))
	n, err := strconv.Atoi(out)
	if err != nil {
		h.t.Fatalf("%s of %s: %v", key, file, err)
	}
	return n
}
