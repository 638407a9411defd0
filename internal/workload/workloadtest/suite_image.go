package workloadtest

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// runImage tests what only copies of images have.
func runImage(t *testing.T, h Harness) {
	for name, f := range map[string]func(*testing.T, *bench){
		"Users": testImageUsers, "Rights": testImageRights, "Devices": testImageDevices, "Process1": testImageProcess1,
		"Scratch": testImageScratch, "FilledVolume": testImageVolume, "Refusals": testImageRefusals,
		"Defaults": testImageDefaults, "Settings": testImageSettings, "Group": testImageGroup, "EqualUsers": testImageEqualUsers,
		"Init": testImageInit, "OneLife": testImageOneLife, "OpenSecrets": testImageOpenSecrets,
		"Restrictions": testImageRestrictions, "Variables": testImageVariables,
	} {
		t.Run(name, func(t *testing.T) { f(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}) })
	}
}

func shell(script string) []string { return []string{"/bin/sh", "-c", script} }

// says checks the output of a script beside a running copy.
func says(b *bench, s workload.Spec, script, want string) {
	b.t.Helper()
	if out, err := b.d.Exec(b.ctx(), s, shell(script)); strings.TrimSpace(string(out)) != want {
		b.t.Errorf("%s: %s: %q (%v), want %q", s.ID, script, out, err, want)
	}
}

// as returns an edit that sets the user and the container of a spec.
func as(user string, c workload.Container) func(*workload.Spec) {
	return func(s *workload.Spec) { s.User, s.Container = user, &c }
}

func testImageUsers(_ *testing.T, b *bench) {
	b.sees(as("", workload.Container{}), lines("uid 4242", "groups 4242 50", "HOME=/home/app"))
	b.sees(as("7:staff", workload.Container{}), lines("uid 7", "groups 50", "HOME=/"))
}

// testImageRights: root has Docker's capabilities, another user none, and both get the declared ones.
func testImageRights(_ *testing.T, b *bench) {
	const docker, none = "\t00000000a80425fb", "\t0000000000000000"
	b.sees(as("root", workload.Container{}), lines("CapEff:"+docker, "CapBnd:"+docker, "CapInh:"+none))
	b.sees(func(s *workload.Spec) { s.Settings.LowPorts = true }, lines("CapEff:\t0000000000000400", "CapBnd:"+docker))
	b.sees(as("", workload.Container{Capabilities: []string{"sys_nice"}}), lines("CapEff:\t0000000000800000", "CapBnd:\t00000000a88425fb"))
	for i, c := range []struct {
		user         string
		container    workload.Container
		script, want string
	}{
		{"", workload.Container{}, "grep CapEff /proc/self/status; setuid-id -u", "CapEff:" + none + "\n0"},
		{"", workload.Container{NoRoot: true}, "setuid-id -u", "4242"},
		{"root", workload.Container{}, "for f in /proc/sys/kernel/domainname /sys/kernel/mm /etc/resolv.conf; do test -w $f && echo $f; done; cat /proc/keys", ""},
		{
			"root", workload.Container{},
			"ls /sys/firmware /sys/kernel/tracing /sys/kernel/debug 2>/dev/null | grep -v -e : -e '^$'; ls -d /sys/devices/system/cpu", "/sys/devices/system/cpu",
		},
		{
			"root", workload.Container{},
			`for d in "" /dev /dev/shm "$STATE_DIR"; do mknod $d/node c 1 5 && head -c1 $d/node 2>/dev/null; done; chmod 666 /dev/null 2>/dev/null || echo kept`, "kept",
		},
		{
			"root", workload.Container{Privileged: true}, "mknod /node c 1 5 && head -c3 /node | tr '\\0' x; " +
				"set -- $(grep CapEff /proc/self/status); test $((0x$2 >> 21 & 1)) = 1 && echo admin", "xxxadmin",
		},
	} {
		s := b.spec("web", 10+i, b.p.Sleep)
		as(c.user, c.container)(&s)
		h := b.start(s, 1)
		says(b, s, c.script, c.want)
		b.stop(h, 0)
	}
}

func testImageDevices(_ *testing.T, b *bench) {
	s := b.spec("web", 1, b.p.Sleep)
	s.Container.Devices = []string{"/dev/zero:/dev/net/mine"}
	h := b.start(s, 1)
	says(b, s, `head -c2 /dev/net/mine | tr '\0' x; echo >/dev/net/mine; ls /dev | tr '\n' ' '`,
		"xxconsole fd full mqueue net null ptmx pts random shm stderr stdin stdout tty urandom zero")
	b.stop(h, 0)
}

// testImageProcess1: a copy of root is process 1, sees no process of the host, and is the same
// process after the agent was replaced. Its commands join it.
func testImageProcess1(t *testing.T, b *bench) {
	const script = `trap "exit 7" TERM; echo $$ >"$STATE_DIR/pid"; sleep 1000 & wait`
	for _, s := range b.kinds(script, as("root", workload.Container{})) {
		first := b.start(s, 1).Instance()
		b.eventually(s, shell(`test "$(cat "$STATE_DIR/pid")" = 1`))
		found := b.restart()
		if len(found) != 1 || found[0].Instance().Pid != first.Pid {
			t.Fatalf("%s: adopted %v, want process %d", s.ID, found, first.Pid)
		}
		says(b, s, `cat /proc/1/comm; test /proc/self/ns/pid -ef /proc/1/ns/pid && echo joined; grep -l `+
			filepath.Base(os.Args[0])+`$ /proc/[0-9]*/comm`, "sh\njoined")
		b.stop(found[0], waitTimeout)
		if e := b.exit(found[0]); e.Known && e.Code != 7 {
			t.Errorf("%s: exit %+v, want the status of its handler", s.ID, e)
		}
	}
	s := b.spec("web", 2, b.p.Sleep)
	as("root", workload.Container{PID: intent.PIDHost})(&s)
	h := b.start(s, 1)
	says(b, s, "cat /proc/"+strconv.Itoa(h.Instance().Pid)+"/comm", "sleep")
	b.stop(h, 0)
}

// testImageScratch: what a copy writes outside of its volumes survives a crash, a stop and a new generation, also over a
// restart of the agent, but not a clean start. The image stays as it is, and the host sees no mount.
func testImageScratch(t *testing.T, b *bench) {
	s := b.spec("web", 1, b.p.Sleep)
	s.User = "root"
	h := b.start(s, 1)
	says(b, s, "echo kept >/srv/seed/first", "")
	for n := 2; n <= 3; n++ {
		if err := h.Signal(syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		b.exit(h)
		b.start(s, n)
		h = b.restart()[0]
		says(b, s, "cat /srv/seed/first", "kept")
	}
	scratch := filepath.Join(b.DataDir(b.d), "scratch")
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), scratch+"/") {
		t.Errorf("the host has mounts of the copy (%v):\n%s", err, mounts)
	}
	b.stop(h, 0)
	if d, ok := b.d.(workload.RestartCacheReleaser); ok {
		if err := d.Release(b.ctx(), s.ID); err != nil {
			t.Fatal(err)
		}
	}
	b.restart()
	s.Generation++
	h = b.start(s, 1)
	says(b, s, "cat /srv/seed/first; grep -c ' / .*volatile' /proc/self/mounts || true", "kept\n0") // a volatile overlay ignores fsync
	b.stop(h, 0)

	s.Container = new(*s.Container)
	s.Container.Clean = true
	h = b.start(s, 2)
	says(b, s, "cat /srv/seed/first", "from the image")
	b.stop(h, 0)
	err := b.d.Purge(b.ctx(), s.ID)
	if left, _ := filepath.Glob(scratch + "/web*"); err != nil || len(left) != 0 {
		t.Errorf("purge: %v, and %q are left", err, left)
	}
}

// testImageVolume: an empty volume takes content, owner and mode from the image, once.
func testImageVolume(_ *testing.T, b *bench) {
	s := b.spec("db", 1, b.p.Sleep)
	s.Volumes = []workload.Volume{{Name: "inner", Path: "/seed/inner"}, {Name: "seed", Path: "/seed"}}
	h := b.start(s, 1)
	says(b, s, `stat -c '%u:%g %a' /srv/seed /seed/inner; cat /seed/first; mv /seed/first /seed/inner/second; echo new >/seed/third`,
		"4242:50 750\n4242:4242 755\nfrom the image")
	b.stop(h, 0)
	s.Generation++
	h = b.start(s, 1)
	says(b, s, `cat /seed/first /seed/third /seed/inner/second 2>/dev/null`, "new\nfrom the image")
	b.stop(h, 0)
}

func testImageRefusals(t *testing.T, b *bench) {
	for want, edit := range map[string]func(*workload.Spec){
		`no user "www"`:                              as("www", workload.Container{}),
		`no group "www"`:                             as("app:www", workload.Container{}),
		"image_root=off":                             as("root", workload.Container{NoRoot: true}),
		"no device /dev/nothing":                     as("", workload.Container{Devices: []string{"/dev/nothing"}}),
		`execute "absent"`:                           func(s *workload.Spec) { s.Command = []string{"absent"} },
		"neither ENTRYPOINT":                         func(s *workload.Spec) { s.Command = nil },
		`"net.core.somaxconn" would change the host`: as("", workload.Container{Sysctls: map[string]string{"net.core.somaxconn": "1"}}),
		`set the sysctl kernel.shmmni to "many"`:     as("", workload.Container{Sysctls: map[string]string{"kernel.shmmni": "many"}}),
		"/etc/passwd/v":                              func(s *workload.Spec) { s.Volumes = []workload.Volume{{Name: "v", Path: "/etc/passwd/v"}} },
		// The working directory must not lead to the host, by its first process or by a directory that the agent holds.
		"/proc/1/root":    func(s *workload.Spec) { s.Dir, s.User, s.Container.PID = "/proc/1/root", "root", intent.PIDHost },
		"/proc/self/fd/7": func(s *workload.Spec) { s.Dir = "/proc/self/fd/7" },
	} {
		for _, s := range b.kinds("", edit) {
			_, err := b.d.Start(b.ctx(), s, 1)
			if !errors.As(err, new(*workload.StartError)) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want a StartError with %q", s.ID, err, want)
			}
		}
	}
}
