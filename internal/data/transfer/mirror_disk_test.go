//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func needRoot(t testing.TB) {
	t.Helper()
	tiertest.NeedRoot(t, "to mount file systems")
}

// twoStates mirrors a tree, and then changes it so that a careless replay goes wrong: the live pass writes
// files whose paths the last pass turns into links. It returns the first state.
func (p *pair) twoStates(t testing.TB) (old []string) {
	t.Helper()
	for i, name := range []string{"db", "hard", "soft/file", "kept/file", "gone/file"} {
		p.write(t, name, noise(2*blockSize, uint64(i)))
	}
	p.sync(t)
	old = describe(t, p.from)
	for _, name := range []string{"db", "hard", "soft/file"} {
		p.patch(t, name, 5, []byte("live"))
	}
	p.before = func() {
		p.before = func() {}
		p.patch(t, "db", 3*blockSize, []byte("paused"))
		err := errors.Join(os.RemoveAll(p.path("gone")), os.RemoveAll(p.path("soft")), os.Symlink("kept", p.path("soft")),
			os.Remove(p.path("hard")), os.Link(p.path("kept/file"), p.path("hard")))
		if err != nil {
			t.Error(err)
		}
	}
	return old
}

// The holder is a process of its own, which sends itself SIGKILL before one step of its commit or apply.
func TestMirrorSurvivesAKillAtEachStep(t *testing.T) {
	const variable = "MIRROR_TEST_HOLDER"
	if order := os.Getenv(variable); order != "" {
		var n int
		var url, dir string
		_, err := fmt.Sscanf(order, "%d %q %q", &n, &url, &dir)
		p := &pair{holder: MirrorConfig{Dir: dir, Reserve: 1}, ask: UpdateConfig{Client: &http.Client{Transport: &http.Transport{}}, URL: url}}
		p.reopen(t)
		p.interrupt(n, func() { _ = unix.Kill(os.Getpid(), unix.SIGKILL) })
		step, late := p.stepHook, 0
		p.stepHook = func(name string) error {
			if name == "late" { // most ops have no late part
				if late++; late%5 != 0 {
					return nil
				}
			}
			return step(name)
		}
		_, failed := p.try()
		must(t, err, failed)
		return
	}
	stride := 1
	if tiertest.Reduced(t) {
		stride = 13
	}
	for n := 0; ; n += stride {
		p := newPair(t, memoryDir(t), memoryDir(t))
		want := p.twoStates(t)
		p.set(func(c *SnapshotOptions) { c.Serial = 2 })
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %q %q", variable, n, p.ask.URL, p.holder.Dir))
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() > 0 || err == nil && n == 0 {
			t.Fatalf("step %d: %v: %s", n, err, out)
		}
		p.idle()
		p.reopen(t)
		if st, _ := p.State(); st.Serial == 2 {
			want = describe(t, p.from)
		}
		p.holds(t, want)
		p.sync(t)
		if only(t, p.holder.Dir); err == nil {
			return
		}
	}
}

func TestFullDiskKeepsTheMirrorConsistent(t *testing.T) {
	needRoot(t)
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"); err != nil {
		t.Skip("needs to mount a tmpfs:", err)
	}
	t.Cleanup(func() { unix.Unmount(disk, unix.MNT_DETACH) })
	p := newPair(t, t.TempDir(), disk)
	full := func() {
		t.Helper()
		if _, err := p.try(); !errors.As(err, new(*FreeSpaceError)) {
			t.Fatalf("no room: %v", err)
		}
	}
	p.write(t, "db", noise(5<<20, 1))
	if full(); used(t, p.to) > 0 {
		t.Error("a tree that cannot fit was begun")
	}
	p.write(t, "db", noise(3<<20, 1)) // fits once
	p.sync(t)
	old := describe(t, p.from)
	for _, size := range []int{2 << 20, 700 << 10} { // the journal does not fit; it fits, but cannot be applied
		p.write(t, "new", noise(size, 2))
		full()
		p.holds(t, old)
		only(t, p.holder.Dir)
	}

	// Others fill the disk between the commit and the apply.
	p.write(t, "new", noise(300<<10, 2))
	_, _, release, err := p.LockForReading(t.Context())
	_, queued := p.try()
	must(t, err, queued)
	if err := os.WriteFile(filepath.Join(disk, "filler"), noise(2<<20, 3), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	release()
	p.holds(t, describe(t, p.from))
}

func run(argv ...string) error {
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", argv, err, out)
	}
	return nil
}

// loopDisk mounts a new file system, and returns its image and its mount point.
func loopDisk(t testing.TB, fs string) (image, dir string) {
	t.Helper()
	tiertest.Slow(t, "makes file systems")
	needRoot(t)
	image, dir = filepath.Join(t.TempDir(), "image"), t.TempDir()
	size := map[string]string{"ext4": "16M", "xfs": "320M", "btrfs": "320M"}[fs]
	if err := errors.Join(run("truncate", "-s", size, image), run("mkfs."+fs, "-q", image), run("mount", "-o", "loop", image, dir)); err != nil {
		t.Skip("needs loop devices and", fs, err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return image, dir
}

// A copy of the device has only the writes that have reached it, as after a power cut.
func TestMirrorSurvivesAPowerCutAtEachStep(t *testing.T) {
	image, disk := loopDisk(t, "ext4")
	device, err := exec.Command("findmnt", "-n", "-o", "SOURCE", disk).Output()
	must(t, err)
	stat := filepath.Join("/sys/block", filepath.Base(strings.TrimSpace(string(device))), "stat")
	p, images := newPair(t, t.TempDir(), disk), t.TempDir()
	type powerCut struct {
		image  string
		serial uint64 // that the holder had reported
	}
	var cuts []powerCut
	cut := func() {
		st, _ := p.State()
		c := powerCut{filepath.Join(images, fmt.Sprint(len(cuts))), st.Serial}
		waittest.For(t, "copy the disk", func() error {
			before, _ := os.ReadFile(stat)
			err := run("cp", "--sparse=always", image, c.image)
			const inFlight = 8
			if after, _ := os.ReadFile(stat); string(after) != string(before) || strings.Fields(string(after))[inFlight] != "0" {
				return errors.New("the device was busy")
			}
			return err
		})
		cuts = append(cuts, c)
	}
	ops := 0
	p.stepHook = func(step string) error {
		if step == "early" || step == "late" {
			if ops++; ops%16 != 0 {
				return nil
			}
		}
		// Flushing another file takes names and sizes to the disk, without content.
		f, err := os.Create(filepath.Join(disk, "other"))
		must(t, err, f.Sync(), f.Close())
		cut()
		return nil
	}
	states := [][]string{1: p.twoStates(t), 2: nil}
	p.sync(t)
	states[2] = describe(t, p.from)
	cut()

	// A holder was killed between the rename of its state and the flush. Its successor reports that state.
	state := filepath.Join(p.holder.Dir, stateFile)
	must(t, os.Rename(state, state+".new"), durable.SyncDir(p.holder.Dir), os.Rename(state+".new", state))
	p.reopen(t)
	must(t, os.WriteFile(filepath.Join(disk, "canary"), []byte("not flushed"), 0o600))
	cut()

	after := t.TempDir()
	for i, c := range cuts {
		func() {
			must(t, run("mount", "-o", "loop", c.image, after))
			defer unix.Unmount(after, unix.MNT_DETACH)
			if b, _ := os.ReadFile(filepath.Join(after, "canary")); len(b) > 0 {
				t.Log("the last cut has kept a write without a flush")
			}
			m, err := OpenMirror(MirrorConfig{Dir: filepath.Join(after, "mirror")})
			must(t, err)
			defer m.Close()
			tree, st, _, err := m.LockForReading(t.Context())
			if st.Serial < c.serial || err != nil && !errors.Is(err, ErrNoState) {
				t.Fatalf("cut %d: state %d after %d was reported: %v", i, st.Serial, c.serial, err)
			}
			if err == nil {
				equal(t, states[st.Serial], describe(t, tree))
			}
		}()
	}
}

func TestMirrorSyncWithReflinksReadsNoDataWhileTheAppIsPaused(t *testing.T) {
	_, home := loopDisk(t, "xfs")
	p := newPair(t, home, t.TempDir())
	p.write(t, "db", noise(4<<20, 1))
	p.sync(t)
	p.patch(t, "db", 0, []byte("live"))
	var want []string
	var read int64
	p.set(func(c *SnapshotOptions) {
		c.Pause = func(context.Context, time.Duration) (workload.Pause, error) {
			p.patch(t, "db", 5<<20, []byte("before the pause"))
			p.patch(t, "new", 0, noise(2<<20, 2))
			want, read = describe(t, p.from), p.sender.bytesRead.Load()
			return workload.Pause{Resume: func() error {
				read = p.sender.bytesRead.Load() - read
				p.patch(t, "db", 2<<20, []byte("after the pause"))
				return os.Truncate(p.path("new"), 0)
			}}, nil
		}
	})
	_, err := p.try()
	must(t, err)
	if p.holds(t, want); read != 0 {
		t.Errorf("%d bytes were read in the pause", read)
	}
	p.set(func(c *SnapshotOptions) { c.Pause = nil })
	p.sync(t)
}

// overlayDir returns an empty directory on overlayfs.
func overlayDir(t *testing.T) string {
	t.Helper()
	_, disk := loopDisk(t, "ext4")
	home := t.TempDir()
	for _, name := range []string{"lower", "upper", "work"} {
		must(t, os.Mkdir(filepath.Join(disk, name), 0o700))
	}
	if err := unix.Mount("overlay", home, "overlay", 0, fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", disk)); err != nil {
		t.Skip("needs overlayfs:", err)
	}
	t.Cleanup(func() { unix.Unmount(home, unix.MNT_DETACH) })
	return home
}

func TestMirrorSeesMappedWritesOnAnOverlay(t *testing.T) {
	hiddenChanges(t, newPair(t, overlayDir(t), memoryDir(t)), 1)
}

func TestDataTransferDetectsMmapWritesOnOverlayfs(t *testing.T) {
	checkMappedWritesAreSeen(t, newRigFrom(t, overlayDir(t)))
}
