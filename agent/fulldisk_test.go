package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestOnlyVoterKeepsWorkingOnAFullDisk: the only voter of a mesh takes small decisions while its disk is full. An
// agent that ends then comes up again, finds its copy, and restarts it.
func TestOnlyVoterKeepsWorkingOnAFullDisk(t *testing.T) {
	h := startHost(t, "h1", onSmallDisk(t))
	h.init(t)
	h.apply(t, sleeper("web", 1))
	h.awaitReady(t, "web", 1)
	durabletest.Fill(t, filepath.Join(h.cfg.DataDir, "rubbish"))
	for ready, verb := range []string{"stop", "start"} { // its log has room for that
		if err := h.Post(t.Context(), "/v1/apps/web/"+verb, nil, nil, nil); err != nil {
			t.Fatalf("%s on a full disk: %v", verb, err)
		}
		h.awaitReady(t, "web", ready)
	}
	pid := h.awaitReady(t, "web", 1).Copies[0].Pid
	h.stop(t)
	durabletest.Fill(t, filepath.Join(h.cfg.DataDir, "more"))

	h.run(t)
	runs := func() (int, error) {
		s := memberOf(h.agent)
		if s == nil {
			return 0, errors.New("it is no member yet")
		}
		for _, c := range s.copies.Reports() {
			if c.Pid != 0 {
				return c.Pid, nil
			}
		}
		return 0, fmt.Errorf("%+v", s.copies.Reports())
	}
	waittest.For(t, "adopted", func() error {
		now, err := runs()
		if err == nil && now != pid {
			err = fmt.Errorf("pid %d, it was %d", now, pid)
		}
		return err
	})
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "restarted", func() error {
		now, err := runs()
		if err == nil && now == pid {
			err = errors.New("not yet")
		}
		return err
	})
}

// onSmallDisk gives a host a data directory on a disk of 64 MiB.
func onSmallDisk(t *testing.T) func(*Config) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	return func(c *Config) {
		if err := os.Mkdir(c.DataDir, 0o711); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", c.DataDir, "tmpfs", 0, "size=64m"); err != nil {
			t.Skipf("no tmpfs here: %v", err)
		}
		t.Cleanup(func() {
			if err := unix.Unmount(c.DataDir, unix.MNT_DETACH); err != nil {
				t.Error(err)
			}
		})
	}
}
