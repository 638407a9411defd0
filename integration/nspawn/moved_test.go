//go:build linux

package nspawn

import (
	"fmt"
	"strconv"
	"testing"
)

// TestRestoringOrMovingTheDataDirKeepsDataAndRunsNoCopyTwice restores an old backup of data_dir and later moves data_dir,
// both while copies run. Copies that the backup lacks are stopped, no copy runs twice, and a
// copy keeps its data.
func TestRestoringOrMovingTheDataDirKeepsDataAndRunsNoCopyTwice(t *testing.T) {
	t.Parallel() // it waits most of the time
	a := startMesh(t)
	a.apply(`app "web" {
  run {
    command = ["/bin/sh", "-c", "while :; do echo row >>$STATE_DIR/rows; sleep 0.1; done"]
  }
}`)
	a.pid("web")
	a.kill()
	a.must("cp", "-a", "/var/lib/ganglion", "/root/backup")
	a.begin()
	a.apply("app \"later\" {\n  run {\n    command = [\"/bin/sleep\", \"1000\"]\n  }\n}")
	a.pid("later")
	was := a.pid("web")
	a.kill()
	a.removeDataDir()
	a.must("mv", "/root/backup", "/var/lib/ganglion")
	a.begin()
	a.await("the end of what no app has", func() error {
		if left := a.units("later"); len(left) > 0 {
			return fmt.Errorf("left: %v", left)
		}
		return nil
	})
	was = a.restarted("web", was)

	a.kill()
	rows := a.rows("/var/lib/private/ganglion")
	a.must("cp", "-a", "/var/lib/ganglion", "/srv/ganglion")
	a.removeDataDir()
	a.flags = append(a.flags, "--data-dir", "/srv/ganglion")
	a.begin()
	a.restarted("web", was)
	a.await("rows in the new place", func() error {
		if now := a.rows("/var/lib/private/ganglion-*"); now <= rows {
			return fmt.Errorf("%d rows, before the move there were %d", now, rows)
		}
		return nil
	})
}

// restarted waits until an app's one copy runs as another process, alone, and returns its pid.
func (a agent) restarted(app string, was int) (pid int) {
	a.t.Helper()
	a.await("a restart of "+app, func() error {
		if pid = a.pid(app); pid == was {
			return fmt.Errorf("process %d still runs", was)
		}
		return nil
	})
	if units := a.units(app); len(units) != 1 {
		a.t.Errorf("units %v: want one", units)
	}
	return pid
}

// rows counts the rows that the copy of web has written.
func (a agent) rows(dir string) int {
	a.t.Helper()
	out := a.must("sh", "-c", "cat "+dir+"/apps/web/0/state/rows 2>/dev/null | wc -l")
	n, err := strconv.Atoi(out)
	if err != nil {
		a.t.Fatal(err)
	}
	return n
}

// removeDataDir repeats the removal until it is whole, because the collector of output still creates files there.
func (a agent) removeDataDir() {
	a.t.Helper()
	a.await("the removal of the data directory", func() error {
		_, err := a.try("rm", "-rf", "/var/lib/ganglion")
		return err
	})
}
