package agent

import (
	"runtime"
	"time"

	"github.com/shirou/gopsutil/v3/mem"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/cordon"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/maintenance"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/copies/hostpaths"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/ingress/errorrate"
	"github.com/ganglion-mesh/ganglion/internal/lib/diskwatch"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// hostReportBuilder collects the state of this host and its copies from the parts of the agent. It
// belongs to the reporter's goroutine.
type hostReportBuilder struct {
	self           *mesh.Self
	pool           *gossip.Pool
	cfg            *Config
	warnings       *mesh.HostWarnings
	prober         *mesh.PortProber
	assignments    *assignmentStore
	reflexes       *reflexer.Runtime
	copies         *copies.Manager
	services       *network.Manager
	ingress        *ingress.Manager
	trials         *errorrate.RolloutRequestCounter
	failing        *errorrate.ErrorRateMonitor
	data           *volumes.Manager
	mirrors        *mirrors.Manager
	diskUsageMeter *volumes.DiskUsageMeter
	fileWatch      *volumes.FileWatch
	paths          *hostpaths.Guard
	driver         hostDriver
	decommission   *leaving.Manager
	maintenance    *maintenance.Runner
	diskMonitor    *diskwatch.DiskMonitor
	shutdown       *shutdownHandler
	settings       *settingsWatch
	cordon         *cordon.Manager
	started        time.Time

	memory  int64
	restic  resticProbe
	unready map[string]leader.UnreadyCopy // copies that are not ready, by id
}

// startingPeriod is how long a restarted agent marks its reports as "starting". It needs that time to detect the host's
// troubles again, since most are kept only in memory. If a reflex rule must observe its condition for longer, the period
// extends up to maxStartingPeriod.
const (
	startingPeriod    = time.Minute
	maxStartingPeriod = 15 * time.Minute
)

// totalMemory returns the memory of this host in bytes, 0 if it cannot be read.
func totalMemory() int64 {
	vm, err := mem.VirtualMemory()
	if err != nil {
		return 0
	}
	return int64(vm.Total)
}

// report returns the current state of the host. The reporter adds the protocol's own fields, such as Seq.
func (r *hostReportBuilder) report() peerapi.Report {
	// Read the ended leases before the states of the copies. Otherwise the report could list a lease as ended and its copy
	// as still running.
	ended := r.copies.ReleaseUnusedLeases()
	all, index := r.copies.ReportsWithIndex()
	done, left := r.decommission.IsCleanupDone(index)
	rep := peerapi.Report{
		Host: r.self.Name, HostID: r.self.ID(), Boot: r.self.Life,
		HostFacts: state.HostFacts{SliceIndex: index, Labels: r.cfg.Labels, CPU: float64(runtime.NumCPU()), Memory: r.memory, PortMin: r.cfg.PortRange[0], PortMax: r.cfg.PortRange[1], CanUser: r.driver.canSwitchUser, Emulates: r.driver.emulates, ImageArch: r.driver.imageArch},
		Cleared:   done, Left: left, Addr: r.self.IP(), Voter: r.cfg.Voter, Volumes: true,
	}
	if gossip.RefreshInterval(r.pool.Size()) > gossip.SampleInterval {
		rep.Vitals = mesh.VitalsOf(r.pool, r.self.Name)
	}

	rep.Disk, rep.Services = r.diskMonitor.WhyUnwritable(), r.services.Report(all, index)
	rep.Cordon = r.cordon.CurrentCordon()
	rep.StoredFresh = r.diskUsageMeter.RequireFresh(rep.Cordon.Cause == topology.CordonDiskFull) // before Stored is read
	rep.Stored, rep.Removed = r.diskUsageMeter.UsageByApp(), r.driver.removed.Dir()
	rep.Files = r.fileWatch.Report() // after the copies, so that the files of a stopped copy are listed
	rep.Checkpoints, rep.Mirrors, rep.Backups = r.data.Checkpoints(), r.mirrors.Reports(), r.mirrors.Backups()
	inv := r.data.Inventory()
	rep.Lineages, rep.Kept, rep.Free, rep.Inodes = inv.Lineages, inv.Kept, inv.Free, inv.Inodes
	if index != 0 { // a nonzero index means that the agent has adopted the running copies
		rep.Rests = r.mirrors.CopiesWithoutWriters(func(id workload.CopyID) (uint64, bool) { return r.copies.WritersStopped(all, id) })
	}

	rep.HostPaths, rep.Paths = r.cfg.HostPaths, r.paths.Report()
	if own := r.cfg.hostBlocks.localConfig; own != nil { // report only local labels; the leader adds the centrally declared ones
		rep.Labels, rep.Settings = own.Labels, r.cfg.hostBlocks.settingsReport(r.settings.appliedRevision.Load())
	}
	rep.Maintenance = r.maintenance.Report()
	rep.Ingress, rep.Trials = r.ingress.Report(), r.trials.Reports()
	requests := r.failing.TrafficHealth()
	rep.Failing, rep.Served, rep.Outliers = requests.Failing, requests.Served, requests.Outliers

	age := time.Since(r.started)
	rep.Starting = age < startingPeriod || age < maxStartingPeriod && r.reflexes.HasUnconfirmedTroubles()
	rep.Reach = new(r.prober.Result())
	rep.Clock = r.cfg.seams().Now().UnixMilli()
	rep.Ended, rep.Wants = append(ended, r.reflexes.Addresses().ReleaseUnusedLeases()...), r.reflexes.Addresses().WantedAddresses()
	// The leader grants leases only to a host that reports its boot id. Omit the id during shutdown, so that this host gets
	// no new lease.
	if !r.shutdown.begun.Load() {
		rep.Kernel, _ = r.self.Clock()
	}

	rep.Stages, rep.KindedNotes = r.reflexes.RuleRolloutReports(), append(r.warnings.All(), scratchFileNotes(rep.Disk, rep.Stored)...)
	rep.Reflexes = r.reflexes.RulesNeedingAttention()
	r.addIngressAddressProblem(&rep)
	rep.Notes = mesh.WarningTexts(rep.KindedNotes)

	rep.Copies = make([]peerapi.CopyReport, 0, len(all))
	for _, c := range all {
		rep.PortsTaken = append(rep.PortsTaken, c.PortTaken...)
		rep.Copies = append(rep.Copies, r.withDataSize(peerapi.NewCopyReport(c.ID.String(), c.CopyObs), c.ID))
	}
	for _, t := range r.data.IncomingTransfers() {
		rep.Transfers = append(rep.Transfers, peerapi.TransferReport(t))
	}

	now := time.Now()
	rep.Restic = r.restic.isInstalled(now)
	r.unready = leader.UnreadySince(r.unready, rep, now)
	for i, c := range rep.Copies {
		if u, ok := r.unready[c.ID]; ok {
			rep.Copies[i].UnreadyMS = now.Sub(u.Since).Milliseconds()
		}
	}
	return rep
}

// withDataSize adds the size of a copy's data to its report, if the app has volumes.
func (r *hostReportBuilder) withDataSize(rep peerapi.CopyReport, id workload.CopyID) peerapi.CopyReport {
	if !r.assignments.appHasVolumes(id.App) {
		return rep
	}
	if c := r.diskUsageMeter.UsageOfCopy(id); !c.Written.IsZero() {
		rep.DataBytes, rep.DataWritten = c.Bytes, &c.Written
	}
	return rep
}
