package agent

import (
	"net"

	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// newIngress builds the part that runs this host's ingress.
func (m *meshMember) newIngress(directory *network.ServiceDirectory) *ingress.Manager {
	cfg := ingress.Config{
		Dir: m.store.path(dirIngress), Command: m.cfg.helpers.command(ingress.Command),
		Services: directory, Secrets: m.secrets.cache, Traffic: m.cfg.seams().Traffic, Routes: m.cfg.seams().Routes, Logger: m.log,
		Rerouted: func() { wakeup.Send(m.failing.Changed) },
		Reported: func(fault string) {
			m.warnings.Set(troubles.HostIngress, "ingress", fault)
			m.decommission.Wake()
			wakeup.Send(m.reportNow)
		},
	}
	if net.ParseIP(m.cfg.Bind).IsLoopback() {
		cfg.Bind = m.cfg.Bind
	}
	if d, ok := m.driver.driver.(workload.SecretsDriver); ok && m.cfg.seams().Network == nil && m.cfg.seams().Driver == nil {
		cfg.Driver, cfg.Files = m.driver.driver, d.SecretFiles()
		cfg.LogFile = func(id workload.CopyID) string {
			_, stderr := m.driver.outputs.Paths(id)
			return stderr
		}
	}
	return ingress.New(cfg)
}
