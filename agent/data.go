package agent

import (
	"context"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/dumps"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/proofs"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// dataParts are the parts that keep the data of copies: volumes, mirrors and backups.
type dataParts struct {
	*volumes.Manager
	diskUsage *volumes.DiskUsageMeter
	files     *volumes.FileWatch
	backups   *backups.Manager
	prover    *proofs.Prover
	dumps     *dumps.Loader
	restic    resticProbe // belongs to the reporter's goroutine
}

func (d *dataParts) build(m *meshMember) (err error) {
	d.backups = backups.New(backups.Config{
		Raft: m.raft, Observe: m.leader.Observations, Secret: m.secrets.vault.Open, Artifacts: m.packages.artifacts, Packages: m.packages.manager,
		Snapshot: func(ctx context.Context) (state.Backup, error) { return m.control.Snapshot(ctx) },
		CacheDir: m.store.path(dirRestic), StagingDir: m.store.path(dirMeshBackup), Logger: m.log,
	})

	m.driver.removed.SetRemovalCallback(m.emitCopyDataRemoved)
	d.diskUsage = volumes.NewDiskUsageMeter(appDirs(m.store, m.driver), m.assignments.appHasVolumes,
		scratch.Open(m.store.dir).MeasureApp)
	d.files = &volumes.FileWatch{Dirs: m.driver.dirs, Copies: m.assignments.copiesWithoutVolumes, Changed: func() { wakeup.Send(m.reportNow) }}

	locator := &dataLocator{self: m.self, pool: m.pool, connections: m.connections}
	cfg := m.dataConfig(locator)
	cfg.Mirrors = mirrors.Config{
		Mesh: m.self.MeshName(), MeshID: m.self.MeshID(), Home: locator.mirrorSyncEndpoint, Repository: m.backupRepository,
		Pause: func(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
			return m.copies.Pause(ctx, ids, limit)
		},
		Warn:     func(text string) { m.warnings.Set(troubles.HostFault, "mirrors", text) },
		Ready:    func(id workload.CopyID) bool { return m.copies.Ready(id) },
		Selected: func(id workload.CopyID, port string) bool { return m.copies.IsSelectedForTraffic(id, port) },
		Dump: func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
			return m.copies.RunBackupDumpCommand(ctx, id, argv, w)
		},
	}
	d.Manager, err = volumes.New(cfg)
	return err
}

// dataConfig returns the configuration of the part that manages the copies' data. Incoming data is stored beside the copies'
// directories, so that a rename moves it into place. Its path includes the mesh id, because transfer ids are unique only
// within a mesh.
func (m *meshMember) dataConfig(locator *dataLocator) volumes.Config {
	apps := m.driver.appsDir
	if apps == "" {
		apps = m.store.path(dirApps)
	}
	return volumes.Config{
		Host: m.self.Name, Dir: filepath.Join(apps, volumes.DirName, m.self.MeshID()), Dirs: m.driver.dirs,
		Source: locator.transferEndpoint, Where: locator.locateData, Changed: func() { wakeup.Send(m.reportNow) }, Logger: m.log,
		Retired: m.assignments.clearRetiredDir, HasFiles: m.data.files.Check,
		Usage: m.data.diskUsage.UsageOfCopy, Removed: m.driver.removed, Purge: m.driver.driver.Purge,
		Earlier: m.assignments.clearDirOfDeletedApp,

		SaveChangedFiles: func(id workload.CopyID) error { return m.copies.SaveChangedFiles(id) },
		Runs: func(p state.Placement) bool {
			all, _ := m.copies.ReportsWithIndex()
			return slices.ContainsFunc(all, func(c copies.CopyReport) bool {
				return topology.CopyKey(c.ID) == p.Key() && c.Generation == p.Generation && c.State == topology.CopyRunning
			})
		},
	}
}

// buildRestores builds the parts that restore backups. The guard of host paths must exist.
func (d *dataParts) buildRestores(m *meshMember) {
	d.prover = proofs.New(proofs.Config{
		Mesh: m.self.MeshName(), MeshID: m.self.MeshID(),
		AppDirs: appDirs(m.store, m.driver), CopyDir: m.driver.dirs.CopyDir, ImageDir: m.store.path(dirProofImage),
		Repository: m.backupRepository, HostPath: m.copies.paths.Bind, Hidden: m.copies.paths.DirsToHideInMount, Logger: m.log,
		RunScratch:     func(ctx context.Context, req copies.RestoreTest) error { return m.copies.RunRestoreTest(ctx, req) },
		AwaitNoScratch: func(ctx context.Context, id workload.CopyID) error { return m.copies.AwaitRestoreTestStopped(ctx, id) },
		LastBackup:     m.lastBackupOf,
		Report:         m.reportRestoreResult,
	})
	d.dumps = dumps.New(dumps.Config{
		Dir: m.store.path(dirLoads), Repository: m.backupRepository, Report: m.reportRestoreResult, Logger: m.log,
		Load: func(ctx context.Context, id workload.CopyID, dir string) error {
			return m.copies.ImportBackupDump(ctx, id, dir)
		},
	})
}

func (d *dataParts) services() []service {
	return []service{
		{"data of copies", d.Run},
		{"mirrors", d.Mirrors.Run},
		{"proofs of backups", d.prover.Run},
		{"loads of dumps", d.dumps.Run},
	}
}

// watches returns the services that only measure and tidy, and that no copy waits for.
func (d *dataParts) watches(m *meshMember) []service {
	return []service{
		{"stored data", d.diskUsage.Run},
		{"files of copies", d.files.Run},
		{"version of restic", m.watchResticVersion},
		{"locks of restic", m.removeLocksOfKilledRestics},
	}
}

// addToReport needs the report's copies, which are those of running, and its cordon and disk.
func (d *dataParts) addToReport(m *meshMember, rep *peerapi.Report, running []copies.CopyReport) {
	rep.Volumes, rep.Removed = true, m.driver.removed.Dir()
	rep.StoredFresh = d.diskUsage.RequireFresh(rep.Cordon.Cause == topology.CordonDiskFull) // before Stored is read
	rep.Stored = d.diskUsage.UsageByApp()
	rep.KindedNotes = append(rep.KindedNotes, scratchFileNotes(rep.Disk, rep.Stored)...)
	rep.Files = d.files.Report() // after the copies, so that the files of a stopped copy are listed

	rep.Checkpoints, rep.Mirrors, rep.Backups = d.Checkpoints(), d.Mirrors.Reports(), d.Mirrors.Backups.Reports()
	inv := d.Inventory()
	rep.Lineages, rep.Kept, rep.Free, rep.Inodes = inv.Lineages, inv.Kept, inv.Free, inv.Inodes
	if rep.SliceIndex != 0 { // the agent has adopted the running copies
		rep.Rests = d.Mirrors.CopiesWithoutWriters(func(id workload.CopyID) (uint64, bool) { return m.copies.WritersStopped(running, id) })
	}
	rep.Restic = d.restic.isInstalled(time.Now())

	for i, c := range running {
		if !m.assignments.appHasVolumes(c.ID.App) {
			continue
		}
		if usage := d.diskUsage.UsageOfCopy(c.ID); !usage.Written.IsZero() {
			rep.Copies[i].DataBytes, rep.Copies[i].DataWritten = usage.Bytes, &usage.Written
		}
	}
	for _, t := range d.IncomingTransfers() {
		rep.Transfers = append(rep.Transfers, peerapi.TransferReport(t))
	}
}
