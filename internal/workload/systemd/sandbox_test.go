//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// strictestSandbox sets each key that the host can enforce. The copy can execute only the named programs of /usr/bin.
func strictestSandbox(programs ...string) *intent.Sandbox {
	s := &intent.Sandbox{
		ProtectSystem: "strict", ProtectHome: "true", ProtectProc: "invisible", ProcSubset: "pid",
		ReadOnlyPaths: []string{"/", "-/missing"}, InaccessiblePaths: []string{"/etc/apt"}, NoExecPaths: []string{"/"}, ExecPaths: []string{"/usr/lib"},
		CapabilityBoundingSet: []string{"none"}, RestrictNamespaces: "true", RestrictAddressFamilies: []string{"none"},
		SystemCallFilter: []string{"@system-service", "~@privileged @resources @setuid @timer"}, SystemCallArchitectures: []string{"native"},
		DevicePolicy: "strict", DeviceAllow: []string{"/dev/null rw"}, TasksMax: 32, LimitMEMLOCK: "0",
	}
	for _, key := range hardening.Keys() {
		if key.Kind == hardening.Flag {
			hardening.Add(s, key, hardening.True)
		}
	}
	for _, name := range programs {
		s.ExecPaths = append(s.ExecPaths, "/usr/bin/"+name)
	}
	if canFilterPackets() {
		s.IPAddressDeny, s.IPAddressAllow = []string{"any"}, []string{"10.1.2.3/8", "::1"}
	}
	return s
}

func mustRun(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", argv, err, out)
	}
	return string(out)
}

// sandboxOfUnit returns the words of PID 1's view of all keys, sorted, because it keeps some lists in random order.
func sandboxOfUnit(t *testing.T, unit string) (words []string) {
	t.Helper()
	argv := []string{"systemctl", "show", unit}
	for _, key := range hardening.Keys() {
		argv = append(argv, "--property="+key.Name)
	}
	for line := range strings.Lines(mustRun(t, argv...)) {
		key, value, _ := strings.Cut(line, "=")
		for word := range strings.FieldsSeq(value) {
			words = append(words, key+"="+word)
		}
	}
	slices.Sort(words)
	return slices.Compact(words)
}

// PID 1 reads a transient unit back from a file at a daemon-reload, and does not write each value as it reads it.
func TestSandboxEqualsTheSameLinesInAUnitFileAlsoAfterAReload(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	lists := &intent.Sandbox{
		ProtectSystem: "true", ProtectHome: "tmpfs", ReadWritePaths: []string{"-/srv"}, RestrictNamespaces: "~user net", SystemCallErrorNumber: "EPERM",
		CapabilityBoundingSet:   []string{"CAP_CHOWN CAP_KILL", "~CAP_KILL", "CAP_SETUID"},
		RestrictAddressFamilies: []string{"~AF_PACKET AF_INET6", "AF_INET6"}, SystemCallFilter: []string{"~@mount ptrace:EACCES", "chroot"},
	}

	units := map[string]string{}
	for n, block := range []*intent.Sandbox{strictestSandbox("sleep"), lists} {
		text := "[Service]\nExecStart=/bin/true\n"
		for _, s := range hardening.Read(block) {
			for _, value := range s.Values {
				text += strings.Replace(s.Name+"="+value+"\n", "CapabilityBoundingSet=none", "CapabilityBoundingSet=", 1)
			}
		}
		model := fmt.Sprintf("sandbox-model-%d.service", n)
		if err := os.WriteFile(filepath.Join(runtimeUnits, model), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.Remove(filepath.Join(runtimeUnits, model)) })

		s := specOf("web", n, []string{"sleep", "1000"})
		s.User, s.Sandbox = "root", block
		units[model] = start(t, d, s, 1).(*handle).unit
	}

	for _, when := range []string{"before", "after"} {
		for model, unit := range units {
			want, got := sandboxOfUnit(t, model), sandboxOfUnit(t, unit)
			lacks := slices.DeleteFunc(slices.Clone(want), func(w string) bool { return slices.Contains(got, w) })
			adds := slices.DeleteFunc(got, func(w string) bool { return slices.Contains(want, w) || strings.HasPrefix(w, "NoExecPaths=") })
			if len(lacks)+len(adds) > 0 {
				t.Errorf("%s a reload, against %s, the copy lacks %q and adds %q", when, model, lacks, adds)
			}
		}
		mustRun(t, "systemctl", "daemon-reload")
	}
}

// deniedByStrictest fails unless it runs in the strictest sandbox.
const deniedByStrictest = `{ /usr/bin/id || test -r /etc/apt/sources.list || test -e /proc/meminfo || test -w /etc || test -w /usr/lib64; } 2>/dev/null && exit 9; `

func TestCopyLivesUnderTheStrictestSandbox(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	for _, user := range []string{"", "daemon", "root"} {
		for _, singleton := range []bool{false, true} {
			t.Run(fmt.Sprint("user=", user, ",singleton=", singleton), func(t *testing.T) {
				checkLifeInSandbox(t, d, fmt.Sprint("app", user, singleton), user, singleton)
			})
		}
	}
}

func checkLifeInSandbox(t *testing.T, d *Driver, app, user string, singleton bool) {
	volume, conf := volumePath(t), filepath.Join(dataDir(t), "conf")
	if err := os.WriteFile(conf, []byte("file\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	work := deniedByStrictest + fmt.Sprintf(`set -e; for dir in %s "$STATE_DIR" "$RUNTIME_DIRECTORY"; do echo >>"$dir/written"; done
		read file <%[1]s-conf; read secret <"$SECRETS/pw"; echo $file $secret`, volume)
	t.Cleanup(func() { os.Remove(volume + "-conf") })

	s := specOf(app, 0, []string{"/bin/sh", "-c", work + `; exec sleep 1000`, workload.BeforeName})
	s.User, s.Sandbox, s.SelfHeal, s.Settings.RuntimeDir = user, strictestSandbox("sleep"), !singleton, app
	s.Volumes, s.Binds = []workload.Volume{{Name: "data", Path: volume}}, []workload.Bind{{Source: conf, Path: volume + "-conf", ReadOnly: true}}
	if singleton {
		s.Lease = leasedSpec(nil, time.Minute).Lease
	}
	secrets, err := d.SecretFiles().Dir(s.ID)
	s.Env, s.Secrets = map[string]string{"SECRETS": secrets}, []workload.Secret{{Name: "pw", Value: []byte("secret\n")}}
	if err := errors.Join(err, d.SecretFiles().Write(ctxFor(t), s)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.SecretFiles().Remove(context.Background(), s.ID) })

	h := start(t, d, s, 1)
	stdout, stderr := d.out.Paths(s.ID)
	awaitStarts := func(n int) {
		t.Helper()
		waittest.For(t, "the copy's output", func() error {
			if got, _ := os.ReadFile(stdout); string(got) != strings.Repeat("file secret\n", n) {
				complaints, _ := os.ReadFile(stderr)
				return fmt.Errorf("%q, %q", got, complaints)
			}
			return nil
		})
	}
	awaitStarts(1)
	status := statusOf(t, h.Instance().Pid)
	if lineOf(status, "CapBnd") != "CapBnd:\t0000000000000000" || lineOf(status, "NoNewPrivs") != "NoNewPrivs:\t1" || h.Instance().StartTime == 0 {
		t.Errorf("the copy is %+v\n%s", h.Instance(), status)
	}

	withShell := s
	withShell.Sandbox = strictestSandbox("sh")
	if out, err := d.Exec(ctxFor(t), withShell, sh(work)); err != nil || string(out) != "file secret\n" {
		t.Errorf("a check: %v, %q", err, out)
	}
	if _, err := d.Exec(ctxFor(t), s, []string{"id"}); err == nil || !strings.Contains(err.Error(), "sandbox.exec_paths must list it") {
		t.Errorf("a check whose program the sandbox denies: %v", err)
	}

	pause, err := d.Pause(ctxFor(t), []workload.CopyID{s.ID}, patience)
	if err != nil {
		t.Fatal(err)
	}
	if err := pause.Resume(); err != nil {
		t.Error(err)
	}

	if user == "" && !singleton {
		mustRun(t, "systemctl", "daemon-reload")
	}
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitStarts(2)
	if err := h.Stop(ctxFor(t), syscall.SIGTERM, patience); err != nil {
		t.Error(err)
	}
}

// The settings in this test would give a copy more under systemd than it has without them.
func TestSandboxLoosensNothing(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	const shared = "/opt/ganglion-sandbox-test"
	t.Cleanup(func() { os.RemoveAll(shared) })
	mustRun(t, "sh", "-ec", `mkdir -m 777 $0 $0/open $0/noexec; mount -t tmpfs -o noexec none $0/noexec; cp /bin/true $0/noexec`, shared)
	t.Cleanup(func() { _ = syscall.Unmount(shared+"/noexec", syscall.MNT_DETACH) })

	// The script prints each right that it has.
	script := fmt.Sprintf(`exec 2>/dev/null; touch %s/open/x || touch %[1]s/noexec/x && echo writes
		 %[1]s/noexec/true && echo executes; ls %[2]s && echo lists
		grep CapBnd /proc/self/status | grep -v 0000000000000000; true`, shared, d.dirs.units)
	for n, block := range []intent.Sandbox{
		{ProtectSystem: "true", ProtectHome: "read-only", CapabilityBoundingSet: []string{"CAP_SYS_ADMIN"}, PrivateUsers: true},
		{CapabilityBoundingSet: []string{"~CAP_CHOWN"}, ReadWritePaths: []string{shared}},
		{NoExecPaths: []string{"/"}, ExecPaths: []string{"/usr", shared + "/open", shared + "/noexec/true"}},
		{NoExecPaths: []string{"/"}, ExecPaths: []string{"/usr", shared}},
	} {
		s := specOf("web", n, []string{"sleep", "1000"})
		s.Sandbox = &block
		start(t, d, s, 1)
		if out, err := d.Exec(ctxFor(t), s, sh(script)); err != nil || len(out) > 0 {
			t.Errorf("%+v: %v, %s", block, err, out)
		}
	}

	s := specOf("tasks", 0, []string{"sleep", "1000"})
	plain := property1(t, start(t, d, s, 1).(*handle).unit, "TasksMax")
	s.ID.N, s.Sandbox = 1, &intent.Sandbox{TasksMax: 1 << 22}
	if got := property1(t, start(t, d, s, 1).(*handle).unit, "TasksMax"); got != plain && plain != "infinity" {
		t.Errorf("TasksMax is %s, and %s without a sandbox", got, plain)
	}
}

func TestSandboxThatTheHostCannotEnforceIsRefused(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	s := specOf("web", 0, []string{"sleep", "1000"})
	s.Sandbox = &intent.Sandbox{IPAddressDeny: []string{"any"}}
	_, err := d.Start(ctxFor(t), s, 1)
	if _, refused := errors.AsType[*workload.StartError](err); refused == canFilterPackets() || d.SandboxSupport().Systemd < 243 {
		t.Errorf("%v on a host with %+v", err, d.SandboxSupport())
	}
}
