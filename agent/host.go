package agent

import (
	"runtime"

	"github.com/shirou/gopsutil/v3/mem"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/cordon"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/maintenance"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// hostParts take this host out of service, reboot and upgrade it, and end its membership.
type hostParts struct {
	cordon       *cordon.Manager
	maintenance  *maintenance.Runner
	decommission *leaving.Manager
	clones       *clones.CloneDetector
	memory       int64 // bytes
}

// buildLeaving builds the parts that end this host's membership, and returns the server's view of the host.
func (h *hostParts) buildLeaving(m *meshMember) *hostInfo {
	host := &hostInfo{
		self: m.self, cfg: m.cfg, store: m.store, prober: m.prober, driver: m.driver,
		diskMonitor: m.events.diskMonitor, nats: m.events.nats, router: m.router,
	}
	h.decommission = leaving.New(leaving.Config{
		Mesh: m.membership(), Assignments: m.assignments, Copies: m.copies.Manager, Ingress: m.ingress.Manager, Data: m.data.Manager,
		AppDirs: appDirs(m.store, m.driver), OutputDir: m.store.path(dirOutput),
		Leading: m.leader.Leading, NoLeader: host.NoLeader, ReportNow: m.reportNow, Logger: m.log,
	})
	h.clones = clones.NewCloneDetector(clones.Config{
		Self: m.self, Pool: m.pool, Links: m.connections, Notes: m.warnings, Emit: m.events.emit, EndCopies: h.decommission.EndCopies,
		Save: func(r clones.IdentityConflict) error { return m.store.save(fileDuplicate, r) },
	})
	host.decommission, host.guard = h.decommission, h.clones
	return host
}

// addToReport needs the report's SliceIndex. applied is the revision of the central settings that are in effect.
func (h *hostParts) addToReport(m *meshMember, rep *peerapi.Report, applied uint64) {
	rep.Addr, rep.Voter, rep.Labels = m.self.IP(), m.cfg.Voter, m.cfg.Labels
	if own := m.cfg.hostBlocks.localConfig; own != nil { // report only local labels; the leader adds the centrally declared ones
		rep.Labels, rep.Settings = own.Labels, m.cfg.hostBlocks.settingsReport(applied)
	}

	rep.CPU, rep.Memory = float64(runtime.NumCPU()), h.memory
	rep.PortMin, rep.PortMax = m.cfg.PortRange[0], m.cfg.PortRange[1]
	rep.CanUser, rep.Emulates, rep.ImageArch = m.driver.canSwitchUser, m.driver.emulates, m.driver.imageArch
	rep.Sandbox = m.driver.sandboxSupport()
	if gossip.RefreshInterval(m.pool.Size()) > gossip.SampleInterval {
		rep.Vitals = mesh.VitalsOf(m.pool, m.self.Name)
	}

	rep.Cleared, rep.Left = h.decommission.IsCleanupDone(rep.SliceIndex)
	rep.Maintenance, rep.Reach = h.maintenance.Report(), new(m.prober.Result())
	rep.Disk, rep.Cordon = m.events.diskMonitor.WhyUnwritable(), h.cordon.CurrentCordon()
	rep.KindedNotes = m.warnings.All()
}

// totalMemory returns the memory of this host in bytes, 0 if it cannot be read.
func totalMemory() int64 {
	vm, err := mem.VirtualMemory()
	if err != nil {
		return 0
	}
	return int64(vm.Total)
}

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

func (m *meshMember) housekeeper() *housekeeper {
	return &housekeeper{
		self: m.self, pool: m.pool, connections: m.connections, warnings: m.warnings,
		assignments: m.assignments, copies: m.copies.Manager, data: m.data.Manager, guard: m.host.clones, log: m.log,
	}
}
