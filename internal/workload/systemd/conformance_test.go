//go:build linux

package systemd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// TestConformance runs the suite of all drivers.
func TestConformance(t *testing.T) {
	needSystemd(t)
	conform(t, "")
}

// TestConformanceOfTheSystemdDriverWithImages runs that suite with copies of an image.
func TestConformanceOfTheSystemdDriverWithImages(t *testing.T) {
	needSystemd(t)
	conform(t, workloadtest.Image(t))
}

func conform(t *testing.T, image string) {
	var mu sync.Mutex
	dirs := map[workload.Driver]string{}
	workloadtest.Run(t, workloadtest.Harness{
		Host: "h1", Image: image,
		New: func(t *testing.T) workload.Driver {
			dir := dataDir(t)
			if strings.HasSuffix(t.Name(), "/Scratch") || strings.HasSuffix(t.Name(), "/OneLife") {
				mountScratch(t, dir)
			}
			d := fresh(t, dir)
			mu.Lock()
			defer mu.Unlock()
			dirs[d] = dir
			return d
		},
		Restart: func(t *testing.T, old workload.Driver) workload.Driver {
			if err := old.(*Driver).Close(); err != nil {
				t.Fatal(err)
			}
			mu.Lock()
			defer mu.Unlock()
			d := open(t, dirs[old])
			dirs[d] = dirs[old]
			return d
		},
		Programs: workloadtest.ShellPrograms(),
		Attaches: true,
		DataDir:  func(d workload.Driver) string { return d.(*Driver).cfg.Dir },
		Now:      bootclock.Now,
		Runs: func(in workload.Instance) bool {
			st, err := program.ReadStat(in.Pid)
			return err == nil && st.Running() && st.Start == in.StartTime
		},
		VolumePath: volumePath,
	})
}

// mountScratch gives the scratch files of images a file system that can be the upper layer of an
// overlay. That of a test host is an overlay itself, and they would end with each process.
func mountScratch(t *testing.T, dataDir string) {
	dir := filepath.Join(dataDir, "scratch")
	if err := errors.Join(os.Mkdir(dir, 0o700), unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=700")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}
