//go:build linux

package nspawn

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func (h *Host) device() string     { return filepath.Join(h.dir, "disk.img") }
func (h *Host) mountPoint() string { return filepath.Join(h.dir, "disk") }

// DiskPath returns where this machine has mounted the file system of Options.Disk.
func (h *Host) DiskPath() string { return h.mountPoint() }

// makeDevice puts the host's disk on a loop device.
func (h *Host) makeDevice() error {
	if err := command("sh", "-ec", `truncate -s 4G "$0"; "mkfs.$1" -q "$0"`, h.device(), h.fs); err != nil {
		return err
	}
	if err := h.mountDevice(); err != nil {
		return err
	}
	return command("sh", "-ec", `test ! -d "$0" || cp -a "$0/." "$1"; sync -f "$1"`, filepath.Join(h.root, h.disk), h.mountPoint())
}

func (h *Host) mountDevice() error {
	// Another test's mount namespace may still hold the device from before a cut.
	options := map[string]string{"ext4": ",noinit_itable", "xfs": ",nouuid"}[h.fs]
	return command("mount", "-t", h.fs, "-o", "loop"+options, h.device(), h.mountPoint())
}

// Remount mounts the disk of a host that is off anew, as a boot does.
func (h *Host) Remount() error {
	return errors.Join(syscall.Unmount(h.mountPoint(), syscall.MNT_DETACH),
		command("sh", "-ec", `cp --sparse=always "$0" "$0.cut"; mv "$0.cut" "$0"`, h.device()), h.mountDevice()) // see mountDevice
}

// CutPower ends hosts at one instant. Their disks keep only the writes that had reached the device.
// It neither tears nor reorders writes.
func CutPower(t testing.TB, hosts ...*Host) {
	t.Helper()
	for _, h := range hosts {
		if err := h.freeze("1"); err != nil {
			t.Fatal(err)
		}
		defer h.freeze("0") //nolint:errcheck // only after a failure is it still frozen
	}

	for _, h := range hosts {
		waittest.Until(t, h.Name+" stands still", func() bool {
			state, _ := os.ReadFile(filepath.Join(h.group, "cgroup.events"))
			return strings.Contains(string(state), "frozen 1")
		})
		waittest.For(t, "copy the disk of "+h.Name, h.copyDevice)
	}

	for _, h := range hosts {
		// A process that outlived the thaw could acknowledge a write that the copied disk lacks.
		all, err := descendants(h.leader)
		for _, pid := range all {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended with its parent
		}
		err = errors.Join(err, syscall.Kill(h.leader, syscall.SIGKILL), h.freeze("0"), h.wait(t.Context()),
			syscall.Unmount(h.mountPoint(), syscall.MNT_DETACH), os.Rename(h.device()+".cut", h.device()), h.mountDevice())
		if err != nil {
			t.Fatalf("cut the power of %s: %v", h.Name, err)
		}
		if kept, _ := os.ReadFile(filepath.Join(h.mountPoint(), canary)); string(kept) == h.canaryText {
			t.Fatalf("the disk of %s has kept a write without a flush, so the cut proves nothing", h.Name)
		}
	}
}

func (h *Host) freeze(state string) error {
	return os.WriteFile(filepath.Join(h.group, "cgroup.freeze"), []byte(state), 0)
}

// canary is a file that each cut must lose.
const canary = "canary"

// copyDevice fails if the device was written meanwhile.
func (h *Host) copyDevice() error {
	loop, err := exec.Command("findmnt", "-n", "-o", "SOURCE", h.mountPoint()).Output()
	if err != nil {
		return fmt.Errorf("find the loop device: %w", err)
	}
	stat := filepath.Join("/sys/block", filepath.Base(strings.TrimSpace(string(loop))), "stat")
	before, _ := os.ReadFile(stat)
	h.canaryText = rand.Text() // new in each attempt, because a busy device may have taken the canary of an earlier one
	file := filepath.Join(h.mountPoint(), canary)
	if err := errors.Join(os.RemoveAll(file), os.WriteFile(file, []byte(h.canaryText), 0o600),
		command("cp", "--sparse=always", h.device(), h.device()+".cut")); err != nil {
		return err
	}
	after, err := os.ReadFile(stat)
	if err != nil {
		return err
	}
	const inFlight = 8
	if string(after) != string(before) || strings.Fields(string(after))[inFlight] != "0" {
		return fmt.Errorf("the device was busy: %s", after)
	}
	return nil
}
