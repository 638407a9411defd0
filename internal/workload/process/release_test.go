//go:build linux

package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// openFilesOf lists the open files of this process that belong to a copy.
func openFilesOf(d *Driver, id workload.CopyID) (list []string) {
	stdout, _ := d.out.Paths(id)
	fds, _ := filepath.Glob("/proc/self/fd/*")
	for _, fd := range fds {
		path, _ := os.Readlink(fd)
		inGroup := strings.Contains(path, d.tag) && strings.Contains(path, copyName(id))
		if inGroup || strings.HasPrefix(path, filepath.Dir(stdout)) || strings.HasPrefix(path, d.dirs.recordDir(id)) {
			list = append(list, path)
		}
	}
	return list
}

func TestReleaseClosesTheFileDescriptorsOfAFinishedCopy(t *testing.T) {
	modes(t, func(t *testing.T, cfg Config) {
		d := fresh(t, cfg)
		job := shell(0, "echo run $GANGLION_START")
		for n := 1; n <= 2; n++ {
			exitFrom(t, start(t, d, job, n))
			if len(openFilesOf(d, job.ID)) == 0 {
				t.Fatal("no start is prepared, so nothing is tested")
			}
			if err := d.Release(ctxOf(t), job.ID); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "the files are closed", func() bool { return len(openFilesOf(d, job.ID)) == 0 })
		}
		if got := printed(t, d, job.ID); !strings.Contains(got, "run 1\nrun 2") {
			t.Errorf("output: %q", got)
		}
	})
}
