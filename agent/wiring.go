package agent

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// buildFeatures builds the parts that plan and run apps, each after those that it needs. It then passes them the assignments
// that were stored on disk.
func (m *meshMember) buildFeatures() error {
	if err := m.network.open(m); err != nil {
		return err
	}
	if err := m.secrets.build(m); err != nil {
		return err
	}

	m.leader = m.newLeader()
	m.live.build(m)
	m.notifier = m.newNotifier()
	m.host.maintenance = m.newMaintenanceRunner()

	if err := m.data.build(m); err != nil {
		return err
	}
	m.copies.paths = m.newHostPathsGuard()
	m.ingress.build(m)
	m.data.buildRestores(m)

	if err := m.copies.build(m); err != nil {
		return err
	}
	m.data.diskUsage.Changed, m.data.files.ChangedFile = m.copies.ChangedFiles, m.copies.ChangedFile
	if err := m.reflexes.build(m); err != nil {
		return err
	}
	m.copies.connectReflexes(m)
	m.network.build(m)

	if stored := m.assignments.Current(); stored.MeshID != "" {
		_ = m.panics.Do(partAssignments, stored, func() { // Do recovers and reports a panic, so the agent starts anyway
			m.packages.updateWantedPackages()
			m.secrets.cache.SetAssignments(stored)
			m.data.Mirrors.SetAssignments(stored)
			m.data.SetAssignments(stored)
			m.copies.Resume(stored)
			m.data.prover.SetAssignments(stored)
			m.data.dumps.SetAssignments(stored)
			m.ingress.SetAssignments(stored)
		})
	}
	return nil
}

// partAssignments is the component name under which a panic in applyAssignments is reported.
const partAssignments = "assignments"

// applyAssignments passes new assignments to every component of the agent. Two steps come before any copy starts or stops.
// Needed packages are protected from eviction. Self-healing rules are notified, so that they do not mistake the deployment
// for a failure.
func (m *meshMember) applyAssignments(assigned, previous state.HostAssignments) {
	_ = m.panics.Do(partAssignments, assigned, func() { // the guard reports a panic, and the next assignments are still applied
		m.packages.updateWantedPackages()
		m.secrets.cache.SetAssignments(assigned)
		m.reflexes.MuteRulesDuringDeploy(assigned)
		m.data.Mirrors.SetAssignments(assigned)
		m.data.SetAssignments(assigned)
		m.copies.Set(assigned)
		m.data.prover.SetAssignments(assigned)
		m.data.dumps.SetAssignments(assigned)
		m.network.Wake()
		m.ingress.SetAssignments(assigned)
		m.reflexes.HandleNewAssignments(assigned)
	})

	m.host.decommission.Wake()
	m.keys.Wake()
	m.host.cordon.ReloadLimits()
	if assigned.Drain != topology.DrainNone && previous.Drain == topology.DrainNone && assigned.Gone == nil && assigned.Maintenance == nil {
		m.log.Info("this host is being emptied: it gets no copies until ganglion undrain", "drain", assigned.Drain, "removing", assigned.Removing)
	}
	m.copies.leases.wake()
	wakeup.Send(m.reportNow) // the leader waits for a report with the index of these assignments

	if !slices.Equal(assigned.Revoked, previous.Revoked) {
		m.events.nats.DisconnectRemovedHosts()
	}
	if !slices.Equal(mesh.SubscribedEventPatterns(assigned), mesh.SubscribedEventPatterns(previous)) {
		m.events.nats.RefreshWorkerPermissions()
	}
}
