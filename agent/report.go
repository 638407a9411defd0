package agent

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/reporting"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// newReporter builds the sender of this host's reports to the leader. It connects the parts of the agent that supply a
// report's content, and those that act on the leader's answer.
func (m *meshMember) newReporter(shutdown *shutdownHandler, settings *settingsWatch) *reporting.Reporter {
	started := time.Now()
	return reporting.New(reporting.Config{
		Mesh: m.membership(), Leader: m.leader, Copies: m.copies.Manager, Freeze: m.freeze, Keys: m.keys, Notes: m.warnings, Prober: m.prober,
		ReportNow: m.reportNow, Logger: m.log, ClockTolerance: leader.ClockTolerance,
		OnAck: m.applyReportAck, OnNewLeader: newVoterOverloadWatch(m).observeElection,
		Survey: func() (peerapi.Report, func()) {
			// Shutdown waits until the leader has received a report with this host's final state. Read the flag before
			// building the report, so that an earlier report is not mistaken for that one.
			leaving := shutdown.releasingAddresses.Load()
			return m.report(shutdown, settings, time.Since(started)), func() { shutdown.releaseReported.Store(leaving) }
		},
	})
}

// startingPeriod is how long a restarted agent marks its reports as "starting". It needs that time to detect the host's
// troubles again, since most are kept only in memory. If a reflex rule must observe its condition for longer, the period
// extends up to maxStartingPeriod.
const (
	startingPeriod    = time.Minute
	maxStartingPeriod = 15 * time.Minute
)

// report returns the current state of the host, whose agent has run for age. Each feature adds its own section, and the
// reporter adds the protocol's fields, such as Seq. Only the reporter's goroutine calls it.
func (m *meshMember) report(shutdown *shutdownHandler, settings *settingsWatch, age time.Duration) peerapi.Report {
	rep := peerapi.Report{Host: m.self.Name, HostID: m.self.ID(), Boot: m.self.Life}
	rep.Starting = age < startingPeriod || age < maxStartingPeriod && m.reflexes.HasUnconfirmedTroubles()

	running := m.copies.addToReport(m, &rep)
	m.host.addToReport(m, &rep, settings.appliedRevision.Load())
	m.network.addToReport(&rep, running)
	m.data.addToReport(m, &rep, running)
	m.ingress.addToReport(&rep, m.reflexes.Addresses())
	m.reflexes.addToReport(&rep)
	rep.Notes = mesh.WarningTexts(rep.KindedNotes)

	// The leader grants leases only to a host that reports its boot id. Omit the id during shutdown, so that this host gets
	// no new lease. Read the flag after the ended leases, because the shutdown sets it before it ends them.
	if !shutdown.begun.Load() {
		rep.Kernel, _ = m.self.Clock()
	}
	rep.Clock = m.cfg.seams().Now().UnixMilli()
	return rep
}

// applyReportAck passes the leader's answer to a report to the parts that it concerns.
func (m *meshMember) applyReportAck(ack peerapi.ReportAck) {
	m.host.clones.SetIdentityOwnerIP(ack.Holder)
	m.recordKnownAddress()
	m.network.Probe(ack.Probe)
	m.host.cordon.SetReachability(ack.Reached)
	m.ingress.setYieldsAddress(ack.YieldAddress)
	m.data.Mirrors.TriggerFinalUpdates(ack.Rounds)
	if ack.Paths != nil {
		m.copies.paths.SetPathsToCheck(*ack.Paths)
	}
}
