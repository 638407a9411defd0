package workloadtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// noNetwork returns the settings that the agent gives to a copy with network = "none".
func noNetwork(t *testing.T) workload.Container {
	return workload.Container{Network: intent.NetworkNone, Hostname: "web-1", Net: Network(t, intent.NetworkNone)}
}

// allSay checks the output of a script as a copy, as a singleton, and beside each.
func allSay(b *bench, edit func(*workload.Spec), script, want string) {
	b.t.Helper()
	for _, s := range b.kinds(`(`+script+`) >"$STATE_DIR/half" 2>&1; mv "$STATE_DIR/half" "$STATE_DIR/said"`, edit) {
		h := b.start(s, 1)
		b.eventually(s, shell(`test -e "$STATE_DIR/said"`))
		says(b, s, `cat "$STATE_DIR/said"; rm "$STATE_DIR/said"`, want)
		says(b, s, script, want)
		b.stop(h, 0)
	}
}

// ownNamespaces returns a script that prints the kinds of namespaces that it does not share with the test.
func ownNamespaces() (script string) {
	for _, kind := range []string{"pid", "ipc", "uts", "cgroup"} {
		host, _ := os.Readlink("/proc/self/ns/" + kind)
		script += fmt.Sprintf(`test /proc/self/ns/%[1]s -ef /proc/1/ns/%[1]s && test "$(readlink /proc/self/ns/%[1]s)" != '%[2]s' && printf '%[1]s '; `, kind, host)
	}
	return script + "echo own; "
}

// moreFilters returns a script that prints how many seccomp filters it has beyond those of the parent of copies.
func moreFilters(b *bench) string {
	field := func(pid, name string) string {
		status, _ := os.ReadFile("/proc/" + pid + "/status")
		_, rest, _ := strings.Cut(string(status), "\n"+name+":\t")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	h := b.start(b.spec("parent", 1, b.p.Sleep), 1)
	defer b.stop(h, 0)
	return `set -- $(grep Seccomp_filters /proc/self/status); echo filters $(($2 - ` +
		field(field(strconv.Itoa(h.Instance().Pid), "PPid"), "Seccomp_filters") + `)); `
}

// testImageDefaults: a network of its own brings Docker's defaults, and the host's network does not.
func testImageDefaults(t *testing.T, b *bench) {
	filters := moreFilters(b)
	allSay(b, as("", noNetwork(t)),
		ownNamespaces()+filters+`cat /proc/sys/kernel/hostname; echo $HOSTNAME; ls /sys/class/net | grep -x -e lo -e 'eth.*' -e 'host.*'
		stat -f -c %T /dev/mqueue; echo $(($(stat -f -c '%b * %S' /dev/shm) >> 20)); unshare --user true 2>/dev/null || echo refused; setuid-id -u
		cat /proc/interrupts; grep -c init /proc/1/comm; ls /.dockerenv /etc/mtab >>/dev/stdout`,
		"pid ipc uts cgroup own\nfilters 1\nweb-1\nweb-1\nlo\nmqueue\n64\nrefused\n0\n0\n/.dockerenv\n/etc/mtab")
	host, _ := os.Hostname()
	allSay(b, as("", workload.Container{}), ownNamespaces()+filters+`cat /proc/sys/kernel/hostname; echo "[$HOSTNAME]"`, "pid ipc own\nfilters 0\n"+host+"\n[]")
}

// testImageSettings: the settings hold on the host's network too, and can turn the defaults off.
func testImageSettings(t *testing.T, b *bench) {
	filters := moreFilters(b)
	c := workload.Container{
		Hostname: "rabbit", Seccomp: intent.SeccompDefault, ShmSize: 3 << 20, ReadOnly: true, Sysctls: map[string]string{"kernel.shmmni": "77"},
		Tmpfs: []intent.Tmpfs{{Path: "/cache", Size: 2 << 20, Mode: "0750"}, {Path: "/seed/inner", Exec: true}, {Path: "/tmp"}},
	}
	allSay(b, func(s *workload.Spec) { as("root", c)(s); s.Volumes = []workload.Volume{{Name: "seed", Path: "/seed"}} },
		filters+`cat /proc/sys/kernel/hostname /proc/sys/kernel/shmmni; for d in /dev/shm /cache; do echo $(($(stat -f -c '%b * %S' $d) >> 20)); done
		stat -c %a /cache /tmp; for d in /cache /seed/inner; do cp /bin/id $d; $d/id -u 2>/dev/null || echo noexec; done
		for d in /usr /seed; do touch $d/new 2>/dev/null && echo $d; done`,
		"filters 1\nrabbit\n77\n3\n2\n750\n1777\nnoexec\n0\n/seed")

	none := noNetwork(t)
	for i, c := range []struct {
		edit         func(*workload.Container)
		script, want string
	}{
		{func(c *workload.Container) { c.Seccomp = intent.SeccompUnconfined }, filters, "filters 0"},
		{func(c *workload.Container) { c.Privileged = true }, filters + `echo $(($(stat -f -c '%b * %S' /dev/shm) >> 20))`, "filters 0\n64"},
		{func(c *workload.Container) { c.Capabilities = []string{"SYS_ADMIN"} }, filters + "unshare --uts id -u", "filters 1\n0"},
		{func(c *workload.Container) { c.PID = intent.PIDHost }, "test -d /proc/" + strconv.Itoa(os.Getpid()) + " && cat /proc/sys/kernel/hostname", "web-1"},
		{func(c *workload.Container) { c.Sysctls = map[string]string{"net.core.somaxconn": "777"} }, "cat /proc/sys/net/core/somaxconn", "777"},
	} {
		s := b.spec("web", 10+i, b.p.Sleep)
		as("root", none)(&s)
		c.edit(s.Container)
		h := b.start(s, 1)
		says(b, s, c.script, c.want)
		b.stop(h, 0)
	}
}

// testImageGroup: a copy finds its own group at the top of /sys/fs/cgroup and, where the host
// enforces it, its memory limit from its first instruction on.
func testImageGroup(t *testing.T, b *bench) {
	const first = `for f in memory.max memory/memory.limit_in_bytes; do read limit </sys/fs/cgroup/$f; done 2>/dev/null
		echo $limit >"$STATE_DIR/half"; grep -v ':/$' /proc/$$/cgroup >>"$STATE_DIR/half"; mv "$STATE_DIR/half" "$STATE_DIR/limit"`
	for _, c := range []workload.Container{noNetwork(t), {}} {
		for _, s := range b.kinds(first, func(s *workload.Spec) { as("", c)(s); s.Memory = 96 << 20 }) {
			h := b.start(s, 1)
			b.eventually(s, shell(`test -e "$STATE_DIR/limit"`))
			says(b, s, `cat "$STATE_DIR/limit"; rm "$STATE_DIR/limit"`, memoryLimit(h.Instance().Pid))
			says(b, s, `cd /sys/fs/cgroup; cd memory 2>/dev/null; grep -c '^1$' cgroup.procs; mkdir new 2>/dev/null`, "1")
			b.stop(h, 0)
		}
	}
}

// memoryLimit returns the limit of a process as the host shows it, or "" without a memory controller.
func memoryLimit(pid int) string {
	groups, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	for pattern, file := range map[string]string{
		`(?m):memory:(.*)$`: "/sys/fs/cgroup/memory%s/memory.limit_in_bytes", `(?m)^0::(.*)$`: "/sys/fs/cgroup%s/memory.max",
	} {
		if m := regexp.MustCompile(pattern).FindSubmatch(groups); m != nil {
			if limit, err := os.ReadFile(fmt.Sprintf(file, m[1])); err == nil {
				return strings.TrimSpace(string(limit))
			}
		}
	}
	return ""
}

// testImageEqualUsers: an image sees neither the processes nor the IPC objects of another with the
// same user number, unless it asks for the host's processes.
func testImageEqualUsers(_ *testing.T, b *bench) {
	one := b.spec("one", 1, shell(`ipcmk -M 4096 && : >"$STATE_DIR/made" && exec sleep 1000`))
	h := b.start(one, 1)
	b.eventually(one, shell(`test -e "$STATE_DIR/made"`))
	const look = `grep -l -s GANGLION_APP=o[n]e /proc/[0-9]*/environ | grep -c -m1 .; grep -c -v key /proc/sysvipc/shm`
	says(b, one, look, "1\n1")
	for pid, want := range map[string]string{"": "0\n0", intent.PIDHost: "1\n0"} {
		two := b.spec("two", 1, b.p.Sleep)
		two.Container.PID = pid
		other := b.start(two, 1)
		b.eventually(two, shell(`test "$(`+look+`)" = "`+want+`"`))
		b.stop(other, 0)
	}
	b.stop(h, 0)
}

// testImageInit: the init reaps orphans, passes signals on, shares the copy's output, cannot be
// overwritten, and ends with the copy, also one that another agent has started.
func testImageInit(t *testing.T, b *bench) {
	c := noNetwork(t)
	c.Init = true
	const script = `sleep 1000 & trap 'echo got >"$STATE_DIR/hup"' HUP; trap "exit 7" TERM; echo $$ >"$STATE_DIR/pid"; while :; do wait; done`
	for _, s := range slices.Concat(b.kinds(script, as("root", c)), b.kinds(script, as("", workload.Container{}))) {
		first := b.start(s, 1).Instance()
		b.eventually(s, shell(`test "$(cat "$STATE_DIR/pid")" = 2`))
		says(b, s, `rm "$STATE_DIR/pid"; cat /proc/1/comm; test /proc/1/fd/1 -ef /proc/2/fd/1 && echo output; (echo x >>/proc/1/exe) 2>/dev/null || stat -L -c %s /proc/1/exe`, "ganglion-init\noutput\n496")
		says(b, s, `sh -c 'id >/dev/null & echo $! >"$STATE_DIR/orphan"'; kill -HUP 1`, "")
		b.eventually(s, shell(`cd "$STATE_DIR"; test ! -e /proc/$(cat orphan) && test -s hup && rm hup`))
		namespace, err := os.Readlink("/proc/" + strconv.Itoa(first.Pid) + "/ns/pid")
		members := inNamespace(namespace)
		found := b.restart()
		if err != nil || len(found) != 1 || found[0].Instance().Pid != first.Pid {
			t.Fatalf("%s: adopted %v, want process %d (%v)", s.ID, found, first.Pid, err)
		}
		b.stop(found[0], waitTimeout)
		if e := b.exit(found[0]); e.Known && e.Code != 7 {
			t.Errorf("%s: exit %+v, want the status of its handler", s.ID, e)
		}
		waittest.Until(t, "the end of the init", func() bool {
			return !slices.ContainsFunc(members, func(pid string) bool {
				now, _ := os.Readlink("/proc/" + pid + "/ns/pid")
				return now == namespace && !foreignZombie(pid)
			})
		})
	}
}

func inNamespace(namespace string) (pids []string) {
	all, _ := os.ReadDir("/proc")
	for _, e := range all {
		if link, _ := os.Readlink("/proc/" + e.Name() + "/ns/pid"); link == namespace {
			pids = append(pids, e.Name())
		}
	}
	return pids
}

// foreignZombie reports whether a process has ended, and another process than this one has to reap it.
func foreignZombie(pid string) bool {
	stat, _ := os.ReadFile("/proc/" + pid + "/stat")
	return strings.Contains(string(stat), ") Z ") && !strings.Contains(string(stat), fmt.Sprintf(") Z %d ", os.Getpid()))
}

// testImageOneLife: IPC objects and the files in /run, /dev and a tmpfs end with a start. Volumes and
// the image's own files there stay. A start that cleans has no scratch files either.
func testImageOneLife(t *testing.T, b *bench) {
	c := workload.Container{Tmpfs: []intent.Tmpfs{{Path: "/cache"}}}
	s := b.spec("web", 1, b.p.Sleep)
	as("root", c)(&s)
	s.Volumes = []workload.Volume{{Name: "a", Path: "/run/app/data"}, {Name: "b", Path: "/cache/kept"}}
	const files = "/run/app.pid /run/app/app.pid /run/new/lock /dev/log /dev/shm/a /dev/mqueue/a /cache/a /run/app/data/a /cache/kept/a /srv/a"
	h := b.start(s, 1)
	for n, want := range []string{"/run/app/data/a /cache/kept/a /srv/a ", "/run/app/data/a /cache/kept/a "} {
		says(b, s, "mkdir /run/new; touch "+files+"; ipcmk -M 4096 -Q -S 1 >/dev/null", "")
		if err := h.Signal(syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		b.exit(h)
		s.Container = new(*s.Container)
		s.Container.Clean = n == 1
		h = b.start(s, n+2)
		says(b, s, "for f in "+files+` /run/new /run/app/built; do test -e $f && printf "$f "; done; cat /proc/sysvipc/* | grep -c -v key`, want+"/run/app/built 0")
	}
	b.stop(h, 0)
}

// testImageOpenSecrets: with a network of its own, a program reads its secrets after it has left
// root, also below a tmpfs at /run. Other users of the host do not.
func testImageOpenSecrets(t *testing.T, b *bench) {
	files := b.d.(workload.SecretsDriver).SecretFiles()
	for user, script := range map[string]string{"root": "setpriv --reuid 33 --regid 33 --clear-groups cat", "": "cat"} {
		s := b.spec("web", 1, b.p.Sleep)
		as(user, noNetwork(t))(&s)
		s.Container.Tmpfs = []intent.Tmpfs{{Path: "/run"}}
		dir, err := files.Dir(s.ID)
		var h workload.Handle
		for _, value := range []string{"first", "second"} {
			s.Secrets = []workload.Secret{{Name: "key", Value: []byte(value)}}
			if err := errors.Join(err, files.Write(b.ctx(), s)); err != nil {
				t.Fatal(err)
			}
			if h == nil {
				h = b.start(s, 1)
			}
			says(b, s, script+" /run/secrets/key "+dir+"/key; touch /run/secrets/new 2>/dev/null && echo written", value+value)
		}
		search := exec.Command("setpriv", "--reuid", "33", "--regid", "33", "--clear-groups", "cat", dir+"/key", dir+".open/secrets/key")
		search.Env = []string{"LC_ALL=C"}
		if out, _ := search.CombinedOutput(); strings.Count(string(out), "Permission denied") != 2 {
			t.Errorf("another user of the host gets %q", out)
		}
		b.stop(h, 0)
		if err := files.Remove(b.ctx(), s.ID); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Lstat(dir + ".open"); err == nil {
			t.Errorf("%s.open is there after the removal", dir)
		}
	}
}
