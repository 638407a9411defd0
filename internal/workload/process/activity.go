//go:build linux

package process

import (
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// ReadActivity implements workload.ActivityReader.
func (d *Driver) ReadActivity(inst workload.Instance) (workload.Activity, error) {
	cgroup := ""
	if d.cg.v2 != "" {
		cgroup = filepath.Join(d.cg.v2, copyName(inst.Spec.ID))
	}
	return program.ReadActivity(inst, cgroup, nil)
}
