package agent

import (
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
)

// reflexParts run the senses and the reflexes of this host, and hold its floating addresses.
type reflexParts struct{ *reflexer.Runtime }

func (r *reflexParts) build(m *meshMember) (err error) {
	r.Runtime, err = reflexer.New(reflexer.Config{
		DataDir:     m.cfg.DataDir,
		Mesh:        m.membership(),
		Assignments: m.assignments,
		Copies:      m.copies.Manager,
		Freeze:      m.freeze,
		Leader:      m.leader,
		NATS:        m.natsUpstream(),
		Emit:        m.metricsServer.countReflexEvents(m.events.record),
		Guard:       m.panics,
		Logger:      m.log,

		Labels:   m.cfg.Labels,
		AllowRun: m.cfg.AllowRun,
		Units:    m.cfg.ReflexUnits,
		Networks: m.cfg.ReflexAddresses,
		Source:   m.cfg.hostBlocks.source,
		Repairs:  m.cfg.LocalRepairs,

		IsSilent:   m.leader.Reports().IsSilent,
		ReportNow:  m.reportNow,
		Cordon:     m.host.cordon.SetCordoningRules,
		SetTag:     m.tags.Set,
		HookHelper: m.cfg.helpers.command(hook.HelperCommand),
		Output:     m.driver.outputs,
		Traffic:    m.readIngressTraffic,
		Interfaces: m.cfg.seams().Interfaces,
		AddressesChanged: func() {
			m.copies.leases.wake()
			wakeup.Send(m.reportNow)
		},
	})
	return err
}

func (r *reflexParts) services() []service {
	return []service{{"reflexes", r.RunEngine}, {"senses", r.Run}}
}

func (r *reflexParts) addToReport(rep *peerapi.Report) {
	rep.Ended, rep.Wants = append(rep.Ended, r.Addresses().ReleaseUnusedLeases()...), r.Addresses().WantedAddresses()
	rep.Stages, rep.Reflexes = r.RuleRolloutReports(), r.RulesNeedingAttention()
}
