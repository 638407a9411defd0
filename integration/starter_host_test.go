package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// hostFaults are faults of a host itself, with the reflexes of the library that answer
// them and the apps on which those act.
type hostFaults struct {
	witness
	h *rig.Host
}

// prepare gives the host a disk, which fills slowly from now on, and a tunnel's link.
func (f hostFaults) prepare(t *testing.T) {
	t.Helper()
	mount := filepath.Dir(f.disk())
	if err := errors.Join(os.Mkdir(mount, 0o755), unix.Mount("tmpfs", mount, "tmpfs", 0, "size=64m"), os.Mkdir(f.disk(), 0o755)); err != nil {
		t.Fatal(err)
	}

	var filling sync.WaitGroup
	ended := make(chan struct{})
	t.Cleanup(func() {
		close(ended)
		filling.Wait()
		if err := unix.Unmount(mount, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	filling.Go(func() {
		for n := 0; ; n++ {
			_ = os.WriteFile(filepath.Join(f.disk(), fmt.Sprintf("log.%d", n)), make([]byte, 64<<10), 0o600)
			select {
			case <-ended:
				return
			case <-time.After(500 * time.Millisecond):
			}
		}
	})

	f.h.IP("link", "add", "wg0", "type", "veth", "peer", "name", "far0")
	f.h.IP("link", "set", "far0", "up")
	f.h.IP("link", "set", "wg0", "up")
}

// disk is a directory that is no mount of its own, as /var is on most hosts.
func (f hostFaults) disk() string { return filepath.Join(f.dir, "disk", "var") }

// intents declares apps and rules. The rules have lower thresholds, because this test runs
// beside others and cannot take all memory or all cores for long.
func (f hostFaults) intents(t *testing.T) string {
	t.Helper()
	app := func(name, script, more string) string {
		return fmt.Sprintf("app %q {\n  run { command = [\"/bin/sh\", \"-c\", %q] }\n%s}\n", name, "umask 0; D="+f.dir+"; "+script, more)
	}
	// The cache rereads files that exceed its memory limit, until a signal asks it to release
	// memory. Other tests may have caused memory pressure earlier.
	return app("logs", "trap 'touch $D/rotated' HUP; while :; do sleep 1 & wait; done", "") +
		app("tunnel", "exec sleep 100000", "") +
		app("batch", "until test -e $D/spin; do sleep 0.2; done; for n in 1 2 3 4; do while :; do :; done & done; wait", "") +
		app("cache", `cd $STATE_DIR; for f in 1 2 3 4 5 6 7 8; do head -c 3145728 /dev/zero >$f; done
trap 'touch $D/given-back' HUP
while :; do
  test -e $D/starve && rm $D/starve && exec tail /dev/zero
  if test -e $D/thrash -a ! -e $D/given-back; then
    for f in 1 2 3 4 5 6 7 8; do until test -e $D/given-back; do cat $f >/dev/null; done & done
    until test -e $D/given-back; do sleep 0.2 & wait $!; done
  fi
  sleep 0.2 & wait $!
done`, "  resources { memory = \"16MiB\" }\n") +
		starterRule(t, "disk-filling", "disk:/var", "disk:"+f.disk(), `"1m"`, `"1s"`) +
		starterRule(t, "nic-down") +
		starterRule(t, "memory-pressure", "full_10s > 0.2", "some_10s > 0.01", "ratio < 0.1", "ratio < 1", "full_10s < 0.05", "some_10s < 0.01", `"3s"`, `"1s"`) +
		starterRule(t, "noisy-neighbour", "cores > 1.5", "cores > 0.1", "some_10s > 0.5", "some_10s > 0.1", `"10s"`, `"1s"`) + `
reflex "starved" {
  scope = "copy:cache"
  when  = "exit.oom"
  act   = [emit("starved")]
}
reflex "killed" {
  scope = "copy:tunnel"
  when  = "exit.signal == 'SIGKILL' && !exit.oom"
  act   = [emit("killed")]
}
`
}

// happen causes one fault after the other, and waits for the rule of each to fire.
func (f hostFaults) happen(t *testing.T, fired func(rule, what string)) {
	t.Helper()
	touch := func(name string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(f.dir, name), nil, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	st, _ := awaitReady(t, f.h, "tunnel", 1)
	old := st.Copies[0].Pid
	f.h.IP("link", "del", "wg0") // as when a tunnel's program exits
	fired("nic-down", "restart")
	rig.Await(t, func() error { // the event may precede the host report
		if st, _ = awaitReady(t, f.h, "tunnel", 1); st.Copies[0].Pid == old {
			return fmt.Errorf("tunnel/0 still has pid %d", old)
		}
		return nil
	})
	if err := syscall.Kill(pids(st, f.h.Name)["tunnel/0"], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	fired("killed", "emit")

	touch("thrash")
	fired("memory-pressure", "signal")
	rig.Await(t, func() error {
		_, err := os.Stat(filepath.Join(f.dir, "given-back"))
		return err
	})
	touch("starve")
	fired("starved", "emit")

	touch("spin")
	fired("noisy-neighbour", "stop")

	fired("disk-filling", "signal")
	var disk unix.Statfs_t
	if err := unix.Statfs(f.disk(), &disk); err != nil || disk.Bavail < disk.Blocks/2 {
		t.Errorf("it was to be told while there is time: %d of %d blocks are free, %v", disk.Bavail, disk.Blocks, err)
	}
	rig.Await(t, func() error {
		_, err := os.Stat(filepath.Join(f.dir, "rotated"))
		return err
	})
}
