package agent

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/reporting"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// newReporter builds the sender of this host's reports to the leader. It connects the parts of the agent that supply a
// report's content, and those that act on the leader's answer.
func (m *meshMember) newReporter(shutdown *shutdownHandler, settings *settingsWatch) *reporting.Reporter {
	builder := &hostReportBuilder{
		self: m.self, pool: m.pool, cfg: m.cfg, warnings: m.warnings, prober: m.prober, assignments: m.assignments,
		reflexes: m.reflexes, copies: m.copies, services: m.services, ingress: m.ingress, trials: m.trials, failing: m.failing,
		data: m.data, mirrors: m.mirrors, diskUsageMeter: m.diskUsageMeter, fileWatch: m.fileWatch, paths: m.paths, driver: m.driver,
		decommission: m.decommission, maintenance: m.maintenance, diskMonitor: m.events.diskMonitor, shutdown: shutdown, settings: settings,
		memory: totalMemory(), cordon: m.cordon, started: time.Now(),
	}
	return reporting.New(reporting.Config{
		Mesh: m.membership(), Leader: m.leader, Copies: m.copies, Freeze: m.freeze, Keys: m.keys, Notes: m.warnings, Prober: m.prober,
		ReportNow: m.reportNow, Logger: m.log, ClockTolerance: leader.ClockTolerance,
		OnAck: m.applyReportAck, OnNewLeader: newVoterOverloadWatch(m).observeElection,
		Survey: func() (peerapi.Report, func()) {
			// Shutdown waits until the leader has received a report with this host's final state. Read the flag before
			// building the report, so that an earlier report is not mistaken for that one.
			leaving := shutdown.releasingAddresses.Load()
			return builder.report(), func() { shutdown.releaseReported.Store(leaving) }
		},
	})
}

// applyReportAck passes the leader's answer to a report to the parts that it concerns.
func (m *meshMember) applyReportAck(ack peerapi.ReportAck) {
	m.cloneDetector.SetIdentityOwnerIP(ack.Holder)
	m.recordKnownAddress()
	m.services.Probe(ack.Probe)
	m.cordon.SetReachability(ack.Reached)
	if m.yieldsAddress.Swap(ack.YieldAddress) != ack.YieldAddress {
		wakeup.Send(m.yieldChanged)
	}
	m.mirrors.TriggerFinalUpdates(ack.Rounds)
	if ack.Paths != nil {
		m.paths.SetPathsToCheck(*ack.Paths)
	}
}
