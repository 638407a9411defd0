package agent

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// usageMeter measures this host's copies on request.
type usageMeter struct{ meter senses.Meter }

// Measure implements control.ResourceUsageMeter.
func (u *usageMeter) Measure(reports []copies.CopyReport) []api.CopyUsage {
	list := make([]senses.Instance, len(reports))
	for i, r := range reports {
		list[i] = senses.Instance{ID: r.ID.String(), PID: r.Pid, Since: r.Since}
	}
	out := make([]api.CopyUsage, 0, len(list))
	for _, r := range u.meter.Read(list) {
		out = append(out, api.CopyUsage{ID: r.ID, CPUSeconds: r.CPU.Seconds(), Memory: r.Memory})
	}
	return out
}
