package agent

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/cordon"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func (m *meshMember) newCordonManager() *cordon.Manager {
	return cordon.New(cordon.Config{
		Limits: func() (cordon.Limits, <-chan struct{}) {
			changed := m.freeze.Changed()
			return cordon.Limits{Off: m.assignments.Current().SelfCordonOff, Frozen: m.freeze.FreezeState().IsWholeMeshFrozen()}, changed
		},
		Changed: func(c api.Cordon) {
			m.tags.Set(mesh.TagCordon, string(c.Cause))
			wakeup.Send(m.reportNow)
			m.log.Info("the cordon of this host has changed", "cause", c.Cause, "why", c.Why)
		},
	})
}
