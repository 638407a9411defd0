package virtual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestLeaderWithAFullDiskHandsOverAndNoCopyStops proves the promise about a leader's full disk (L9). The file systems
// are real and really full, and time is virtual. No copy stops in any case: Run checks that.
func TestLeaderWithAFullDiskHandsOverAndNoCopyStops(t *testing.T) {
	tiertest.Slow(t, "mounts and fills file systems")
	t.Run("others have room", func(t *testing.T) {
		onSmallDisks(t, 3, func(t *testing.T, m *Mesh) {
			full := m.Leader()
			others := slices.DeleteFunc(slices.Clone(m.Hosts), func(h *Host) bool { return h == full })
			fillDisk(t, full)
			took := m.Await(10*time.Second, "another host leads", func(ctx context.Context) error {
				about, err := m.About(ctx, others...)
				if err != nil || about.Leader == full.Name {
					return errors.Join(err, fmt.Errorf("%s leads", about.Leader))
				}
				return nil
			})
			m.must("apply", m.TryApply(t.Context(), []intent.App{App("moved", 0)}, others...))
			t.Logf("another host leads after %s", took)

			// Without the third voter, changes need the disk that is full.
			others[0].Stop()
			exhaust(t, m, full)
			makeRoom(t, m, full)
		})
	})
	for _, hosts := range []int{1, 3} {
		t.Run(fmt.Sprintf("all of %d are full", hosts), func(t *testing.T) {
			onSmallDisks(t, hosts, func(t *testing.T, m *Mesh) {
				exhaust(t, m, m.Hosts...)
				makeRoom(t, m, m.Hosts...)
			})
		})
	}
}

// onSmallDisks runs f on a mesh with an app. Each host has a file system of its own, with
// slightly more room than a voter wants.
func onSmallDisks(t *testing.T, hosts int, f func(*testing.T, *Mesh)) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	Run(t, Config{Hosts: hosts, Seed: 9}, func(t *testing.T, m *Mesh) {
		for _, h := range m.Hosts {
			if err := os.MkdirAll(h.dir, 0o711); err != nil {
				t.Fatal(err)
			}
			if err := unix.Mount("tmpfs", h.dir, "tmpfs", 0, "size=112m"); err != nil {
				t.Skipf("no tmpfs here: %v", err)
			}
			t.Cleanup(func() {
				if err := unix.Unmount(h.dir, unix.MNT_DETACH); err != nil {
					t.Error(err)
				}
			})
		}
		m.Form()
		m.Apply(App("web", hosts))
		m.AwaitReady(time.Minute, "web", hosts)
		f(t, m)
		m.AwaitReady(time.Minute, "web", hosts)
	})
}

// fillDisk takes all the room that the disk of a host has now.
func fillDisk(t *testing.T, h *Host) {
	t.Helper()
	f, err := os.CreateTemp(h.dir, "rubbish")
	if err != nil {
		t.Fatal(err)
	}
	f.Close()
	durabletest.Fill(t, f.Name())
}

// bulky returns a change that needs new pages in the log.
func bulky(n int) []intent.App {
	a := App("bulky", 0)
	a.Run.Env = map[string]string{"V": strconv.Itoa(n) + strings.Repeat("x", 16<<10)}
	return []intent.App{a}
}

// exhaust keeps disks full, also of what the agents free, until the mesh has refused changes for
// two minutes. By then the pauses between attempts to open a log have their full length.
func exhaust(t *testing.T, m *Mesh, hosts ...*Host) {
	t.Helper()
	taken := time.Now()
	for n := 0; time.Since(taken) < 2*time.Minute; n++ {
		if n == 1000 {
			t.Fatal("the mesh still takes changes")
		}
		for _, h := range hosts {
			fillDisk(t, h)
		}
		if m.TryApply(t.Context(), bulky(n)) == nil {
			taken = time.Now()
		}
		Sleep(time.Second)
	}
}

// makeRoom empties disks, and wants a change to be committed within 30 s.
func makeRoom(t *testing.T, m *Mesh, hosts ...*Host) {
	t.Helper()
	for _, h := range hosts {
		files, _ := filepath.Glob(filepath.Join(h.dir, "rubbish*")) // the pattern is valid
		for _, f := range files {
			if err := os.Remove(f); err != nil {
				t.Fatal(err)
			}
		}
	}

	begun := time.Now()
	m.Leader()
	m.Apply(bulky(-1)...)
	took := time.Since(begun)
	if took > 30*time.Second {
		t.Error("want a change to be committed within 30 s")
	}
	t.Logf("a change is committed %s after there is room", took)

	for _, h := range m.Hosts {
		if !h.Up() {
			h.Start()
		}
	}

	m.Apply(App("late", len(m.Hosts)))
	m.AwaitReady(time.Minute, "late", len(m.Hosts))
}
