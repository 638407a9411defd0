//go:build linux

package projects

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// startEngine starts Debian's dockerd in namespaces of its own. It returns the address of its socket,
// and the path of its network namespace.
func startEngine(t *testing.T) (socket, netns string) {
	dir, err := os.MkdirTemp("", "docker") // short, for the sockets
	if err := errors.Join(err, unix.Mount("tmpfs", dir, "tmpfs", 0, "")); err != nil {
		t.Fatal(err)
	}
	name := "ganglion-test-" + filepath.Base(dir)
	socket, netns = "unix://"+dir+"/socket", "/run/netns/"+name
	t.Cleanup(func() {
		exec.Command("ip", "netns", "delete", name).Run()
		groups, _ := filepath.Glob("/sys/fs/cgroup/*/" + name)
		for _, path := range append(groups, "/sys/fs/cgroup/"+name) {
			unix.Rmdir(path)
		}
		unix.Unmount(dir, unix.MNT_DETACH)
		os.Remove(dir)
	})
	if out, err := exec.Command("sh", "-ec", `ip netns add "$0"; ip -n "$0" link set lo up`, name).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	engine := exec.Command("nsenter", "--net="+netns, "unshare", "--mount", "sh", "-c",
		`mount -t tmpfs tmpfs /run && mount -o bind,ro /proc/sys/kernel /proc/sys/kernel && exec dockerd "$@"`, "-",
		"--host", socket, "--data-root", dir+"/data", "--exec-root", dir+"/exec", "--pidfile", dir+"/pid", "--config-file", dir+"/config",
		"--bridge=none", "--iptables=false", "--exec-opt", "native.cgroupdriver=cgroupfs", "--cgroup-parent", "/"+name)
	log, err := os.Create(dir + "/log")
	engine.Stdout, engine.Stderr = log, log
	if err := errors.Join(err, os.WriteFile(dir+"/config", []byte(`{"deprecated-key-path": "`+dir+`/key.json"}`), 0o600), engine.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		engine.Process.Signal(syscall.SIGTERM)
		engine.Wait()
		log.Close()
	})
	waittest.For(t, "dockerd", func() error {
		if out, err := exec.CommandContext(context.Background(), "docker", "--host", socket, "version").CombinedOutput(); err != nil {
			text, _ := os.ReadFile(log.Name())
			return fmt.Errorf("%w: %s\n%s", err, out, text)
		}
		return nil
	})
	return socket, netns
}
