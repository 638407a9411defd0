package virtual

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestAFinishedJobIsNotDegradedOnItsHost(t *testing.T) {
	Run(t, Config{Hosts: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		h, job := m.Hosts[0], App("job", 1)
		job.Count, job.Once = nil, true
		m.Apply(job)
		Sleep(10 * time.Second)
		h.Kernel().Exit(workload.CopyID{App: "job"}, 0)
		Sleep(10 * time.Second)
		var local []topology.AppStatus
		m.must("status", h.Get(t.Context(), "/v1/local/status", nil, &local))
		if len(local) != 1 || local[0].State != topology.AppSteady || !local[0].Copies[0].Done || local[0].Copies[0].Why != "" {
			t.Errorf("%+v", local)
		}
	})
}
