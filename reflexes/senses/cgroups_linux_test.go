package senses

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPausedSingletonIsMeasuredByTheCgroupOfItsUnit(t *testing.T) {
	proc := t.TempDir()
	for name, text := range map[string]string{
		"self/mountinfo": "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
		"self/cgroup":    "0::/system.slice/ganglion.service\n",
		"7/cgroup":       "0::/ganglion.slice/ganglion-db.service/paused\n",
	} {
		file := filepath.Join(proc, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := newCgroupFinder(proc)
	if err != nil {
		t.Fatal(err)
	}
	if dirs, err := f.find(7); err != nil || dirs.v2 != "/sys/fs/cgroup/ganglion.slice/ganglion-db.service" {
		t.Errorf("groups %+v, error %v", dirs, err)
	}
}
