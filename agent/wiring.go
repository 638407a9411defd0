package agent

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/quorum"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/live"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

func (m *meshMember) membership() mesh.Membership {
	return mesh.Membership{
		Self: m.self, Pool: m.pool, Links: m.connections, Raft: m.raft, Router: m.router, Roster: m.roster,
		Pace: mesh.AdaptiveTiming{Hosts: m.pool.Size, Slowdown: m.load.SlowdownFactor},
	}
}

// buildMeshClients builds the parts that talk to other hosts through the open ports.
func (m *meshMember) buildMeshClients() {
	m.raftPort = mesh.NewRaftPort(m.mux, m.connections)
	m.raft = mesh.NewLocalRaftServer(mesh.RaftConfig{
		Dir:        m.store.path(dirRaft),
		Watermark:  m.store.path(fileWatermark),
		Superseded: m.store.path(fileSuperseded),

		Self:      m.self,
		Pool:      m.pool,
		Port:      m.raftPort,
		Release:   m.cfg.seams().Release(),
		Notes:     m.warnings,
		Committed: m.metricsServer.observeCommit,
		Slowdown:  m.load.LocalSlowdownFactor,
		Logger:    m.log,
		Moved: func() {
			m.tags.Set(mesh.TagRaftID, m.raft.ServerID())
			wakeup.Send(m.cache.raftChanged)
		},
	})

	m.router = mesh.NewRouter(m.membership())
	m.connections.Handshake = newVoterOverloadWatch(m).observeHandshake
	m.assignmentWatcher = mesh.NewAssignmentWatcher(m.raft, m.membership().Pace)

	m.roster = mesh.NewRoster(m.self, m.pool, m.raft, m.assignments, m.log)
	m.connections.Refuse, m.raftPort.Roster = m.roster.CheckPeerNotRevoked, m.roster
	m.prober = mesh.NewPortProber(m.membership(), m.reportNow, func(host string) { m.services.ScheduleHostProbe(host) }, m.log)
	m.cache = &packageCache{
		self: m.self, pool: m.pool, connections: m.connections, raft: m.raft,
		cfg: m.cfg, store: m.store, assignments: m.assignments, warnings: m.warnings, log: m.log, runsImages: m.driver.imageArch != "",
	}
	m.nats = m.newEmbeddedNATSServer()
}

// checkGeneratedDeclarations checks declarations that a user's program has generated, such as an autoscaler. It returns an
// error if the given operator would not be allowed to apply them by hand.
func (m *meshMember) checkGeneratedDeclarations(op api.Operator, state *state.State, declarations intent.Intents) error {
	return cmp.Or(server.AuthorizeDeclarations(op, state, declarations),
		server.CheckPortAndAddressConflicts(state, m.pool.Members, declarations))
}

func (m *meshMember) newEmbeddedNATSServer() *natsserver.Manager {
	return natsserver.New(natsserver.Config{
		Mesh: m.membership(), Tags: m.tags, Bind: m.cfg.Bind, Port: m.ports.NATS, ClusterPort: m.ports.NATSCluster,
		Started: func() { m.publisher.Reconnect() }, Replica: m.eventStreamReplicaConfig(), Logger: m.log,
		AliasFile: filepath.Join(m.store.path(dirEvents), "nats-aliases.json"),
	})
}

// buildWorkloadComponents builds the components that schedule and run apps, such as the leader's loop, the copy manager and
// service networking. It then passes them the assignments that were stored on disk.
func (m *meshMember) buildWorkloadComponents() error {
	table, err := network.OpenNamesTableCache(m.store.path(fileNames), m.log)
	if err != nil {
		return err
	}
	if m.secrets, err = openSecrets(m.store, m.membership(), m.tags, m.driver, m.log); err != nil {
		return err
	}
	m.names = table
	directory := network.NewServiceDirectory()

	m.leader = leader.New(leader.Config{
		Mesh: m.membership(), Tags: m.tags, Dialer: m.cfg.network(), Freeze: m.freeze, Events: m.events,
		Lease: m.cfg.seams().Lease, Names: table.Latest, OnLead: m.cfg.seams().Lead, ProgramArch: m.cache.programArch, Guard: m.panics, Logger: m.log,
		Beside: func(ctx context.Context, node *consensus.Node) {
			var chores sync.WaitGroup
			defer chores.Wait()
			chores.Go(func() { m.backups.RunWhileLeader(ctx, node) })
			chores.Go(func() { certificates.IssueAndRenew(ctx, m.certificatesConfig(), node) })
			chores.Go(func() { m.notifier.RunAsLeader(ctx, node) })
			m.programs.RunAsLeader(ctx, node)
		},
	})

	m.programs = live.New(live.Config{
		Mesh: m.membership(), Observe: m.leader.Observations, Reports: m.leader.Reports(),
		Artifacts: m.cache.artifacts, Packages: m.cache.packages,
		Permit: m.checkGeneratedDeclarations, Run: m.cfg.seams().RunProgram, Logger: m.log,
	})
	m.backups = backups.New(backups.Config{
		Raft: m.raft, Observe: m.leader.Observations, Secret: m.secrets.vault.Open, Artifacts: m.cache.artifacts, Packages: m.cache.packages,
		Snapshot: func(ctx context.Context) (state.Backup, error) { return m.api.Snapshot(ctx) },
		CacheDir: m.store.path(dirRestic), StagingDir: m.store.path(dirMeshBackup), Logger: m.log,
	})
	m.notifier = m.newNotifier()
	m.maintenance = m.newMaintenanceRunner()

	m.driver.removed.SetRemovalCallback(m.emitCopyDataRemoved)
	m.diskUsageMeter = volumes.NewDiskUsageMeter(appDirs(m.store, m.driver), m.assignments.appHasVolumes,
		scratch.Open(m.store.dir).MeasureApp)
	m.fileWatch = &volumes.FileWatch{Dirs: m.driver.dirs, Copies: m.assignments.copiesWithoutVolumes, Changed: func() { wakeup.Send(m.reportNow) }}
	if err := m.openDataAndMirrors(); err != nil {
		return err
	}
	m.paths, m.ingress = m.newHostPathsGuard(), m.newIngress(directory)
	m.prover, m.dumpLoader = m.newProver(), m.newDumpLoader()
	m.trials, m.failing = m.newRolloutRequestCounter(directory.Changed), m.newFailingAppWatch()

	copyEvents := &copyEventRecorder{
		boot: m.boot, assignments: m.assignments, driver: m.driver,
		redact: m.secrets.cache.Redact, events: m.events, log: m.log,
	}
	if m.copies, err = copies.New(m.copiesConfig(copyEvents, directory)); err != nil {
		return err
	}
	m.diskUsageMeter.Changed, m.fileWatch.ChangedFile = m.copies.ChangedFiles, m.copies.ChangedFile

	m.reflexes, err = reflexer.New(reflexer.Config{
		DataDir:     m.cfg.DataDir,
		Mesh:        m.membership(),
		Assignments: m.assignments,
		Copies:      m.copies,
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

		ReportNow:  m.reportNow,
		Cordon:     m.cordon.SetCordoningRules,
		SetTag:     m.tags.Set,
		HookHelper: m.cfg.helpers.command(hook.HelperCommand),
		Output:     m.driver.outputs,
		Traffic:    m.readIngressTraffic,
		Interfaces: m.cfg.seams().Interfaces,
		AddressesChanged: func() {
			m.leaseHolder.wake()
			wakeup.Send(m.reportNow)
		},
	})
	if err != nil {
		return err
	}
	copyEvents.reflexes = m.reflexes

	m.openServices(table, directory)
	m.leaseHolder = &leaseHolder{
		self: m.self, connections: m.connections, router: m.router,
		leader: m.leader, reflexes: m.reflexes, copies: m.copies,
		log: m.log, changed: make(chan struct{}, 1),
	}

	if stored := m.assignments.Current(); stored.MeshID != "" {
		_ = m.panics.Do(partAssignments, stored, func() { // Do recovers and reports a panic, so the agent starts anyway
			m.cache.updateWantedPackages()
			m.secrets.cache.SetAssignments(stored)
			m.mirrors.SetAssignments(stored)
			m.data.SetAssignments(stored)
			m.copies.Resume(stored)
			m.prover.SetAssignments(stored)
			m.dumpLoader.SetAssignments(stored)
			m.ingress.SetAssignments(stored)
		})
	}
	return nil
}

// buildAPIServer builds the server, and the parts that end this host's membership.
func (m *meshMember) buildAPIServer() {
	host := &hostInfo{
		self: m.self, cfg: m.cfg, store: m.store, prober: m.prober, driver: m.driver,
		diskMonitor: m.events.diskMonitor, nats: m.nats, router: m.router,
	}
	m.decommission = leaving.New(leaving.Config{
		Mesh: m.membership(), Assignments: m.assignments, Copies: m.copies, Ingress: m.ingress, Data: m.data,
		AppDirs: appDirs(m.store, m.driver), OutputDir: m.store.path(dirOutput),
		Leading: m.leader.Leading, NoLeader: host.NoLeader, ReportNow: m.reportNow, Logger: m.log,
	})
	m.cloneDetector = clones.NewCloneDetector(clones.Config{
		Self: m.self, Pool: m.pool, Links: m.connections, Notes: m.warnings, Emit: m.events.emit, EndCopies: m.decommission.EndCopies,
		Save: func(r clones.IdentityConflict) error { return m.store.save(fileDuplicate, r) },
	})
	host.decommission, host.guard = m.decommission, m.cloneDetector

	m.api = server.New(server.Config{
		Mesh:        m.membership(),
		Host:        host,
		Notes:       m.warnings,
		Assignments: m.assignments,
		Waits:       m.assignmentWatcher,
		Freeze:      m.freeze,

		Leader:    m.leader,
		Reports:   m.leader.Reports(),
		Grants:    m.leader,
		Reflexes:  m.reflexes,
		Programs:  m.programs,
		Backups:   m.backups,
		Inspector: m.leader.Inspector(),
		Inspect:   m.inspect,

		Names:    m.leader.Names(),
		Services: m.services,
		Targets:  m.prometheusTargets,
		Dialer:   m.cfg.network(),

		Copies:    m.copies,
		Usage:     &m.usage,
		Traffic:   m.readIngressTraffic,
		Sample:    m.sampleMetrics,
		Outputs:   m.driver.outputs,
		Data:      m.data,
		Mirrors:   m.mirrors,
		Artifacts: m.cache.artifacts,
		Packages:  m.cache.packages,

		Vault:    m.secrets.vault,
		Redact:   m.secrets.cache.Redact,
		Recorder: m.events.recorder,
		Stream:   m.stream,
		Emit:     m.events.emit,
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

func (m *meshMember) housekeeper() *housekeeper {
	return &housekeeper{
		self: m.self, pool: m.pool, connections: m.connections, warnings: m.warnings,
		assignments: m.assignments, copies: m.copies, data: m.data, guard: m.cloneDetector, log: m.log,
	}
}

// deferEventsAtSlowdown is the slowdown factor at which an overloaded host stops connecting to other hosts' NATS servers,
// because the handshakes would time out. Its events stay on disk meanwhile.
const deferEventsAtSlowdown = 8

// natsUpstream returns the NATS servers of the mesh.
func (m *meshMember) natsUpstream() eventlog.Upstream {
	if len(m.cfg.NATS) > 0 {
		return eventlog.Upstream{Servers: func() []string { return m.cfg.NATS }, TLS: m.cfg.natsTLS, Creds: m.cfg.NATSCreds}
	}
	servers := func() []string {
		if m.load.SlowdownFactor() >= deferEventsAtSlowdown {
			return nil
		}
		return m.nats.URLs()
	}
	return eventlog.Upstream{
		Local: m.nats.EmbeddedServer, Servers: servers, TLS: m.self.Identity.ClientTLS(),
		Refuse: m.roster.CheckPeerNotRevoked, AwaitLost: m.nats.AwaitServerLost,
	}
}

// starvationPressure is the pressure above which a health check that timed out says nothing about the copy. Pressure is the
// share of time in which tasks of this host wait for CPU, memory or I/O.
const starvationPressure = 0.6

func (m *meshMember) copiesConfig(copyEvents *copyEventRecorder, directory *network.ServiceDirectory) copies.Config {
	d := m.driver.driver
	return copies.Config{
		Driver:    d,
		Host:      m.self.Name,
		HostAddr:  m.self.IP,
		Dir:       m.store.dir,
		Logger:    m.log,
		BootClock: m.self.Clock,
		HostBoot:  m.maintenance.BootID(),

		Emit:       copyEvents.recordCopyEvent,
		Packages:   m.cache.packages,
		Services:   directory,
		Secrets:    m.secrets.cache,
		LastOutput: copyEvents.outputLineExplainingExit,
		Frozen:     m.automationFreezeForApp,
		Networks:   netns.New(m.cfg.copyNetworksConfig(m.log)),

		Clear:    m.data.ClaimCopyDir,
		Data:     m.data.PrepareCopyData,
		Flush:    m.data.Flush,
		HasFiles: m.fileWatch.Check,
		Volumes:  sharedVolumes{m.driver.dirs, m.data},
		HostPath: m.paths.Bind,

		Ingress: m.ingress.Adopt,
		Dial:    m.cfg.seams().DialCopy,
		EndOneOff: func(ctx context.Context, id uint64) error {
			return m.connections.Client(m.self.Addr()).Post(ctx, "/v1/one-off-ends", nil, state.EndOneOff{ID: id, Host: m.self.Name}, nil)
		},
		Starved: func() bool {
			v, _, ok := m.pool.Vitals(m.self.Name)
			return ok && v.Pressure > starvationPressure || m.load.LocalSlowdownFactor() > 1
		},
	}
}

// automationFreezeForApp returns the freeze that applies to an app's copies.
func (m *meshMember) automationFreezeForApp(app string) workload.Freeze {
	frozen, hard := m.freeze.FreezeState().IsAppFrozen(app)
	return workload.Freeze{Frozen: frozen, Hard: hard}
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
		Retired: m.assignments.clearRetiredDir, HasFiles: m.fileWatch.Check,
		Usage: m.diskUsageMeter.UsageOfCopy, Removed: m.driver.removed, Purge: m.driver.driver.Purge,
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
