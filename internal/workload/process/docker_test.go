//go:build linux

package process

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

var withDocker = flag.Bool("docker", false, "compare with dockerd")

// differences has the keys of the probe in which a copy may differ from a container of Docker, and
// words from the line of docs/containers.md that says so.
// A key begins with the case and with "program" or "exec".
var differences = map[string]string{
	`.* (env (GANGLION_.*|STATE_DIR)|mount /.*/state)`: "`GANGLION_*` and `STATE_DIR`",
	`.* mount (/|/dev)`:      "mounted `nodev`",
	`.* device /dev/console`: "`/dev/console`",
	`.* mount /sys/fs/cgroup(/(blkio|devices|freezer|systemd|unified|hugetlb|net_.*|perf_event|rdma|misc))?`: "cgroup version 1",
	`settings .* status Cap(Amb|Eff|Inh|Prm)`:                            "the declared ones as any user",
	`settings (program (parent|session leader)|.* mount .*/docker-init)`: "without a parent process",
	`root .* survives /run/left.pid`:                                     "`/run` | loses",
	`root .* survives /tmp/left`:                                         "`/tmp` | has one",
	`root .* survives a line in /etc/hosts`:                              "keeps an appended line",
	`.* (call io_uring_setup|mount /proc/interrupts)`:                    "later releases of Docker",
}

func TestDifferencesFromDockerAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/containers.md")
	_, section, _ := strings.Cut(string(page), "\n## Differences from Docker\n")
	for keys, words := range differences {
		if !strings.Contains(section, words) {
			t.Errorf("%s: docs/containers.md lacks %q (%v)", keys, words, err)
		}
	}
}

// dockerd starts an engine that has namespaces of its own, and returns a function that runs its client.
func dockerd(t *testing.T) func(args ...string) (string, error) {
	dir, err := os.MkdirTemp("", "docker") // short, for the sockets
	if err := errors.Join(err, unix.Mount("tmpfs", dir, "tmpfs", 0, "")); err != nil {
		t.Fatal(err)
	}
	socket, group := "unix://"+dir+"/socket", "ganglion-test-"+filepath.Base(dir)
	engine := exec.Command("unshare", "--net", "--mount", "sh", "-c",
		`mount -t tmpfs tmpfs /run && mount -o bind,ro /proc/sys/kernel /proc/sys/kernel && exec dockerd "$@"`, "-",
		"--host", socket, "--data-root", dir+"/data", "--exec-root", dir+"/exec", "--pidfile", dir+"/pid", "--config-file", dir+"/config",
		"--bridge=none", "--iptables=false", "--ip-forward=false", "--exec-opt", "native.cgroupdriver=cgroupfs", "--cgroup-parent", "/"+group)
	log, err := os.Create(dir + "/log")
	engine.Stdout, engine.Stderr = log, log
	if err := errors.Join(err, os.WriteFile(dir+"/config", []byte(`{"deprecated-key-path": "`+dir+`/key.json"}`), 0o600), engine.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		engine.Process.Signal(syscall.SIGTERM)
		engine.Wait()
		log.Close()
		groups, _ := filepath.Glob("/sys/fs/cgroup/*/" + group)
		for _, path := range append(groups, "/sys/fs/cgroup/"+group) {
			unix.Rmdir(path)
		}
		unix.Unmount(dir, unix.MNT_DETACH)
		os.Remove(dir)
	})
	docker := func(args ...string) (string, error) {
		out, err := exec.Command("docker", append([]string{"--host", socket}, args...)...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("docker %s: %w: %s", strings.Join(args, " "), err, out)
		}
		return string(out), err
	}
	waittest.For(t, "dockerd", func() error {
		version, err := docker("version", "--format", "{{.Server.Version}}")
		if text, _ := os.ReadFile(log.Name()); err != nil {
			return fmt.Errorf("%w\n%s", err, text)
		}
		t.Log("dockerd", version)
		return nil
	})
	return docker
}

// probed waits until output has the whole report of the probe, and parses it.
func probed(t *testing.T, output func() (string, error)) map[string]string {
	values := map[string]string{}
	waittest.For(t, "the probe's report", func() error {
		text, err := output()
		if !strings.HasSuffix(text, "\nend\n") {
			return fmt.Errorf("%q: %v", text, err)
		}
		for line := range strings.Lines(text) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			values[key] = value
		}
		return nil
	})
	return values
}

// TestImageSeesTheSameEnvironmentAsUnderDocker runs a probe in the same image under dockerd and under the driver, as the program and beside it.
func TestImageSeesTheSameEnvironmentAsUnderDocker(t *testing.T) {
	if !*withDocker {
		t.Skip("needs dockerd: make docker runs it")
	}
	probe := tiertest.Program(t, "internal/workload/process/testdata/probe")
	unpacked, docker, d := workloadtest.Image(t, probe), dockerd(t), fresh(t, Config{})
	must := func(_ string, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	archive := filepath.Join(t.TempDir(), "image.tar")
	must("", exec.Command("tar", "-cf", archive, "-C", filepath.Join(unpacked, image.RootDir), ".").Run())
	must(docker("import", archive, "probe"))
	command := func(mode string) []string {
		argv := []string{"/usr/bin/" + filepath.Base(probe), mode}
		links, _ := filepath.Glob("/proc/self/ns/*")
		for _, link := range links {
			target, _ := os.Readlink(link)
			argv = append(argv, target)
		}
		return argv
	}
	seen := map[string]bool{}
	for _, c := range []struct {
		name, user, mode, flags string
		edit                    func(*workload.Container)
	}{
		{"root", "root", "crash", "", func(*workload.Container) {}},
		{"user", "app", "wait", "", func(*workload.Container) {}},
		{"settings", "app", "wait", "--init --read-only --shm-size 3m --sysctl kernel.shmmni=77 --cap-add SYS_ADMIN", func(c *workload.Container) {
			c.Init, c.ReadOnly, c.ShmSize, c.Sysctls, c.Capabilities = true, true, 3<<20, map[string]string{"kernel.shmmni": "77"}, []string{"SYS_ADMIN"}
		}},
	} {
		settings := workload.Container{Network: intent.NetworkNone, Net: workloadtest.Network(t, intent.NetworkNone), Hostname: "web-1"}
		settings.Tmpfs = []intent.Tmpfs{{Path: "/cache", Size: 2 << 20}}
		c.edit(&settings)
		spec := workload.Spec{
			ID: workload.CopyID{App: c.name, N: 1}, Version: "v", Generation: 1, Package: unpacked, Container: &settings,
			Command: command(c.mode), User: c.user, Memory: 96 << 20,
		}
		flags := "run --detach --network none --hostname web-1 --cgroupns private --memory 96m --tmpfs /cache:size=2m --name " +
			c.name + " --user " + c.user + " " + c.flags
		must(docker(slices.Concat(strings.Fields(flags), []string{"probe"}, spec.Command)...))
		t.Cleanup(func() { must(docker("rm", "--force", c.name)) })
		if h := start(t, d, spec, 1); c.mode == "crash" {
			<-h.Exited()
			start(t, d, spec, 2)
			must(docker("wait", c.name))
			must(docker("start", c.name))
		}
		stdout, _ := d.out.Paths(spec.ID)
		for _, who := range []struct {
			name         string
			theirs, ours func() (string, error)
		}{
			{"program", func() (string, error) { return docker("logs", c.name) }, func() (string, error) { b, err := os.ReadFile(stdout); return string(b), err }},
			{
				"exec", func() (string, error) {
					return docker(append([]string{"exec", c.name}, command("exec")...)...)
				}, func() (string, error) { return attached(t, d, spec, command("exec")) },
			},
		} {
			theirs, ours := probed(t, who.theirs), probed(t, who.ours)
			all := maps.Clone(theirs)
			maps.Copy(all, ours)
			t.Logf("%s, %s: %d keys", c.name, who.name, len(all))
			for _, key := range slices.Sorted(maps.Keys(all)) {
				known := theirs[key] == ours[key]
				for keys := range differences {
					if !known && regexp.MustCompile("^("+keys+")$").MatchString(c.name+" "+who.name+" "+key) {
						known, seen[keys] = true, true
					}
				}
				if !known {
					t.Errorf("%s %s %s: Docker has %q, the copy %q", c.name, who.name, key, theirs[key], ours[key])
				}
			}
		}
	}
	for keys := range differences {
		if !seen[keys] {
			t.Logf("no difference in %s with this engine and kernel", keys)
		}
	}
}

// attached returns the output of a user's command, with an empty input.
func attached(t *testing.T, d *Driver, spec workload.Spec, argv []string) (string, error) {
	null, err1 := os.Open(os.DevNull)
	r, w, err2 := os.Pipe()
	if err := errors.Join(err1, err2); err != nil {
		return "", err
	}
	defer null.Close()
	defer r.Close()
	_, err := d.Attach(t.Context(), spec, workload.Command{Argv: argv, Stdin: null, Stdout: w, Stderr: w}) // the output fits into the pipe
	w.Close()
	out, unread := io.ReadAll(r)
	return string(out), errors.Join(err, unread)
}
