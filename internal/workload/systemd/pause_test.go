//go:build linux

package systemd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// A guard that is killed together with its agent leaves a frozen group.
func TestAdoptingACopyThawsItsFrozenCgroup(t *testing.T) {
	needSystemd(t)
	dir := dataDir(t)
	d := fresh(t, dir)
	s := specOf("db", 0, workloadtest.Writer("copy"))
	h := start(t, d, s, 1).(*handle)
	props, err := d.bus.unitProperties(ctxFor(t), h.unit, pid1.Service)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(serviceCgroupDir(props), "cgroup.freeze"), []byte("1"), 0); err != nil {
		t.Fatal(err)
	}
	d = open(t, dir)
	if _, err := d.Adopt(ctxFor(t)); err != nil {
		t.Fatal(err)
	}
	file := workloadtest.Written(filepath.Join(d.StateDir(s.ID), "copy"))
	file.Grows(t)
	file.Grows(t) // one write may have been under way
}
