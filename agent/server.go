package agent

import (
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/quorum"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
)

// buildAPI builds the operations of the API, and their server.
func (m *meshMember) buildAPI(host *hostInfo) {
	m.control = m.newControl(host)
	m.api = server.New(server.Config{
		Mesh: m.membership(), Control: m.control, Assignments: m.assignments, NoLeader: host.NoLeader,
		Copies: m.copies.Manager, Outputs: m.driver.outputs, Data: m.data.Manager, Mirrors: m.data.Mirrors, Redact: m.secrets.cache.Redact,
		Requests: m.ingress.Requests, Recorder: m.events.recorder, Stream: m.events.stream, Emit: m.events.emit, Logger: m.log,
	})
}

func (m *meshMember) newControl(host *hostInfo) *control.Control {
	return control.New(control.Config{
		Mesh:        m.membership(),
		Host:        host,
		Notes:       m.warnings,
		Assignments: m.assignments,
		Waits:       m.assignmentWatcher,
		Freeze:      m.freeze,

		Leader:    m.leader,
		Reports:   m.leader.Reports(),
		Grants:    m.leader,
		Reflexes:  m.reflexes.Runtime,
		Programs:  m.live.Runner,
		Backups:   m.data.backups,
		Inspector: m.leader.Inspector(),
		Inspect:   m.inspect,

		Names:    m.leader.Names(),
		Services: m.network.Manager,
		Targets:  m.prometheusTargets,
		Dialer:   m.cfg.network(),

		Copies:    m.copies.Manager,
		Usage:     &m.copies.usage,
		Traffic:   m.readIngressTraffic,
		Sample:    m.sampleMetrics,
		Data:      m.data.Manager,
		Artifacts: m.packages.artifacts,
		Packages:  m.packages.manager,

		Vault:    m.secrets.vault,
		Recorder: m.events.recorder,
		Logger:   m.log,

		CertificateLife: m.cfg.seams().CertificateLifetime(),
		NeverVoter:      m.cfg.Voter == "never",
		Serve:           m.cfg.seams().Serve,
		Log:             m.cfg.recentLog,
		DataDir:         m.store.dir,
		TestNotify:      m.notifier.Test,
		Quorum: quorum.New(quorum.Config{
			Mesh: m.membership(), Vault: m.secrets.vault, Timers: m.cfg.seams().Lease, Local: m.stateForQuorumRecovery, Logger: m.log,
		}),
	})
}
