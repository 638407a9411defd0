package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/cordon"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/maintenance"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/notifier"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/copies/hostpaths"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/dumps"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/proofs"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/ingress/errorrate"
	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/live"
	"github.com/ganglion-mesh/ganglion/internal/live/samples"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// The subdirectories of data_dir that a host uses once it belongs to a mesh.
const (
	dirIdentity = "identity"
	dirLeft     = "identity.left" // the identity of a mesh that this host is leaving
	dirRaft     = "raft"
	dirSerf     = "gossip"
	dirEvents   = "events"
	dirApps     = "apps"   // the directories of copies
	dirOutput   = "output" // the output of copies

	dirIngress    = "ingress"
	dirArtifacts  = "artifacts"
	dirUpgrade    = "upgrade"
	dirRestic     = "restic"      // the cache of restic
	dirMeshBackup = "mesh-backup" // a backup of the mesh, while restic reads it
	dirLoads      = "loads"       // database dumps from backups, while they are loaded into restored copies
	// This directory holds the container image for proofs of apps that have no image of their own.
	dirProofImage = "proof-image"
)

// meshMember is this host as part of one mesh. It builds the parts of the agent, wires them together, and runs them until
// its context ends or the host leaves. No part refers back to member.
type meshMember struct {
	cfg           *Config
	store         *store
	driver        hostDriver
	metricsServer *metricsServer  // serves metrics and health; nil if the setting http is off
	founding      []state.Command // the commands that a new mesh must still commit
	log           *slog.Logger

	// This host's identity and its networking: ports, gossip, Raft and connections to other hosts.
	self              *mesh.Self
	ports             Ports
	network           netip.Prefix // preferred network for the advertised address, as read from fileNetwork at startup
	mux               *trust.Mux
	connections       *mesh.HostConnections
	pool              *gossip.Pool
	invite            chan netip.AddrPort // gossip addresses to join through (gossip.Config.Invitations); capacity 1
	ring              *gossip.Keyring
	keys              *keys.Manager // set by run
	tags              *mesh.Tags
	raftPort          *mesh.RaftPort
	raft              *mesh.LocalRaftServer
	router            *mesh.Router
	assignmentWatcher *mesh.AssignmentWatcher
	roster            *mesh.Roster
	prober            *mesh.PortProber
	load              overload.Meter
	warnings          *mesh.HostWarnings
	panics            *panics.Guard
	reportNow         chan struct{} // triggers a report to the leader; capacity 1

	// The parts that run this host's copies and manage their data and networking.
	assignments    *assignmentStore
	freeze         *freeze.Manager
	cache          *packageCache
	secrets        hostSecrets
	boot           *rebootDetector
	data           *volumes.Manager
	mirrors        *mirrors.Manager
	prover         *proofs.Prover
	dumpLoader     *dumps.Loader
	diskUsageMeter *volumes.DiskUsageMeter
	fileWatch      *volumes.FileWatch
	paths          *hostpaths.Guard
	copies         *copies.Manager
	usage          usageMeter
	scrapes        samples.Scrapes
	names          *network.NamesTableCache
	services       *network.Manager
	ingress        *ingress.Manager
	trials         *errorrate.RolloutRequestCounter
	failing        *errorrate.ErrorRateMonitor
	leaseHolder    *leaseHolder
	decommission   *leaving.Manager
	maintenance    *maintenance.Runner
	cloneDetector  *clones.CloneDetector

	cordon        *cordon.Manager
	yieldsAddress atomic.Bool   // whether the leader asks this host to give up the ingress's address; see peerapi.ReportAck
	yieldChanged  chan struct{} // signalled when yieldsAddress changes; capacity 1

	// The events of this host.
	events    *eventLog
	publisher *eventlog.Publisher
	nats      *natsserver.Manager
	stream    *eventlog.Stream // JetStream stream of events; nil if nats_stream is off

	// The control plane: the leader's loop, the background services around it, and the API server.
	leader   *leader.Leader
	programs *live.Runner
	backups  *backups.Manager
	notifier *notifier.Notifier
	reflexes *reflexer.Runtime
	api      *server.Server
}

// newMember acquires everything a member needs and starts nothing. On error
// nothing stays open.
func newMember(cfg *Config, adm admittedIdentity, st *store, driver hostDriver, monitor *metricsServer) (m *meshMember, err error) {
	m = &meshMember{
		cfg: cfg, store: st, driver: driver, metricsServer: monitor, founding: adm.founding, reportNow: make(chan struct{}, 1),
		self: &mesh.Self{Name: cfg.Name, Identity: adm.id, Life: mesh.NewID(), Clock: cfg.bootClock()},
		log:  cfg.Logger.With(slog.String("mesh", adm.id.Credentials().MeshName)),
	}

	boot, _ := m.self.Clock()
	m.boot = newRebootDetector(st, boot)
	m.warnings = mesh.NewHostWarnings(m.log, m.reportNow)
	m.panics = &panics.Guard{Logger: m.log, Note: func(part, text string) { m.warnings.Set(troubles.HostFault, part, text) }, Inject: cfg.seams().Fault}
	m.assignments = &assignmentStore{self: m.self, store: m.store, log: m.log}
	m.cordon, m.yieldChanged = m.newCordonManager(), make(chan struct{}, 1)

	var opened closers
	defer func() {
		if err != nil {
			opened.close()
		}
	}()
	m.events = &eventLog{log: m.log, diskMonitor: m.newDiskSpaceMonitor()}
	m.events.recorder, err = eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: st.path(dirEvents), Host: cfg.Name, Logger: m.log})
	if err != nil {
		return nil, err
	}
	opened.add(m.events.recorder.Close)

	if err := m.openPorts(&opened); err != nil {
		return nil, err
	}
	m.buildMeshClients()

	// The freeze state, an operator's pause of automatic actions, must load before the assignments. The assignments revoke
	// the keys of removed hosts. A stored freeze that such a host had signed would then be rejected, and so be lifted by
	// accident.
	for _, open := range []func() error{m.cache.open, m.loadFreezeState, m.assignments.restore, m.openEventStream, m.buildWorkloadComponents} {
		if err := open(); err != nil {
			return nil, err
		}
	}
	opened.add(m.services.Close)

	m.buildAPIServer()
	m.publisher, err = eventlog.NewPublisher(eventlog.PublisherConfig{
		Recorder: m.events.recorder, Mesh: m.self.MeshName(), Logger: m.log, Upstream: m.natsUpstream(),
		Embedded: len(cfg.NATS) == 0, Trouble: func(note string) { m.warnings.Set(troubles.HostEvents, "events", note) },
	})
	if err != nil {
		return nil, err
	}

	if len(m.founding) > 0 {
		_, err = m.raft.Bootstrap()
		return m, err
	}
	m.raft.Reopen()
	return m, nil
}

// run starts all components that this host needs as a mesh member. It returns when ctx ends, a component fails, or the host
// has left the mesh.
func (m *meshMember) run(ctx context.Context) error {
	api := &http.Server{
		Handler:           m.api,
		TLSConfig:         &tls.Config{NextProtos: []string{trust.ALPNH2}, MinVersion: tls.VersionTLS13},
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(m.log.Handler(), slog.LevelDebug),
	}

	address := &advertisedAddressUpdater{
		self: m.self, cfg: m.cfg, warnings: m.warnings, reflexes: m.reflexes, log: m.log,
		moveTo: m.advertiseIP, network: m.network, requests: make(chan *addressSwitchRequest),
	}
	joins := m.newJoinPort(address)

	settings := &settingsWatch{hostBlocks: m.cfg.hostBlocks, assignments: m.assignments, reportNow: m.reportNow, log: m.log, confirmed: make(chan struct{}, 1)}
	watch := &assignmentWatch{
		self: m.self, pool: m.pool, assignmentWatcher: m.assignmentWatcher, raft: m.raft, router: m.router, cfg: m.cfg, assignments: m.assignments,
		leader: m.leader, copies: m.copies, warnings: m.warnings, log: m.log, apply: m.applyAssignments,
		onConfirm: func() {
			m.maintenance.WakeIfMaintenanceAssigned()
			wakeup.Send(settings.confirmed)
		},
	}
	m.keys = newKeyManager(m, watch.accept)

	shutdown := &shutdownHandler{
		cfg: m.cfg, assignments: m.assignments, copies: m.copies, addresses: m.reflexes.Addresses(),
		frozen: m.automationFreezeForApp, reportNow: m.reportNow, log: m.log,
		raft: m.raft, mirrors: m.mirrors,
	}
	reports := m.newReporter(shutdown, settings)
	load := &overloadWatch{meter: &m.load, raft: m.raft, warnings: m.warnings, log: m.log}

	unlogged := m.events.recorder.Last() + 1
	m.boot.recordBoot(m.events, m.assignments.Current())
	defer m.boot.saveBootRecord(true)

	// The services start in this order, and stop in reverse.
	parts := []service{
		{"recorder", m.events.recorder.Run},
		{"log of events", func(ctx context.Context) error { return m.events.copyEventsToAgentLog(ctx, unlogged) }},
		{"packages", m.cache.packages.Run},
		{"secrets", m.secrets.cache.Run},
		{"keys of secrets", m.secrets.vault.Run},
		{"reflexes", m.reflexes.RunEngine},
		{"senses", m.reflexes.Run},
		{"copies", m.copies.Run},
		{"data of copies", m.data.Run},
		{"mirrors", m.mirrors.Run},
		{"proofs of backups", m.prover.Run},
		{"loads of dumps", m.dumpLoader.Run},
		{"mesh port", m.mux.Run},
		{"gossip", m.pool.Run},
		{"address", address.run},
		{"freeze", m.freeze.Run},
		{"gossip tags", func(ctx context.Context) error { return m.tags.Run(ctx, m.pool, m.log) }},
		{"cordon", m.cordon.Run},
		{"vitals", m.shareVitals},
		{"raft port", m.raftPort.Run},
		{"raft", m.raft.Run},
		{"reads of assignments", m.assignmentWatcher.Run},
		{"overload", load.run},
		{"joins", joins.Run},
		{"keys of other hosts", func(ctx context.Context) error { return m.keys.Serve(ctx, m.mux.Listener(trust.ALPNKeys)) }},
		{"nats through the mesh port", func(ctx context.Context) error { return m.nats.RelayRemoteClients(ctx, m.mux.Listener(trust.ALPNNATS)) }},
		{"api", func(ctx context.Context) error { return serveHTTP(ctx, m.mux.Listener(trust.ALPNH2), api) }},
		{"assignments", watch.run},
		{"service addresses", m.services.Run},
		{"ingress", m.ingress.Run},
		{"address of the ingress", m.watchIngressReadiness},
		{"requests to versions on trial", m.trials.Run},
		{"failing requests", m.failing.Run},
		{"decommission", m.decommission.Run},
		{"maintenance", m.maintenance.Run},
		{"keys", m.keys.Run},
		{"recoveries", m.keys.WatchForQuorumRecovery},
		{"package cache", m.cache.run},
		{"reports", reports.Run},
		{"port probes", m.prober.Run},
		{"leader", m.leader.Run},
		{"notify", m.notifier.Run},
		{"leases", m.leaseHolder.run},
		{"housekeeping", m.housekeeper().run},
		{"stored data", m.diskUsageMeter.Run},
		{"files of copies", m.fileWatch.Run},
		{"host paths", m.paths.Run},
		{"version of restic", m.watchResticVersion},
		{"locks of restic", m.removeLocksOfKilledRestics},
		{"identity", m.cloneDetector.Run},
		{"leave", m.decommission.AwaitLeft},
	}

	if !m.cfg.seams().NoWatch || m.cfg.seams().WatchDisk {
		parts = append(parts, service{"room on the disk", m.events.diskMonitor.Run})
	}
	if m.cfg.AllowHostBlocks {
		m.warnings.Set(troubles.HostFault, "host blocks", m.cfg.hostBlocks.applyError)
		parts = append(parts, service{"host blocks", settings.run})
	}
	if !m.cfg.seams().NoNATS {
		parts = append(parts, service{"publisher", m.publisher.Run})
		if len(m.cfg.NATS) == 0 && !m.self.Worker() {
			parts = append(parts, service{"nats", m.nats.Run})
		}
	}
	parts = append(parts, m.eventStreamServices()...)
	if len(m.founding) > 0 {
		parts = append(parts, service{"founding", m.commitMeshCreation})
	}

	err := runServices(ctx, m.log, append(parts, service{"shutdown", shutdown.run}))
	joins.WaitForJoins()
	m.router.Close()
	return errors.Join(err, m.events.recorder.Close())
}

// commitMeshCreation commits the initial Raft commands of a mesh that this host has created. The commands are kept in a file
// until all are committed, so a restarted agent tries again.
func (m *meshMember) commitMeshCreation(ctx context.Context) error {
	var retry sleep.Backoff
	for _, cmd := range m.founding {
		for {
			var res state.Result
			err := consensus.ErrStopped
			node := m.raft.Node() // fetched on each attempt, because the Raft node is replaced after a failure
			if node != nil {
				res, err = node.Apply(ctx, cmd)
			}
			if err == nil && (res.Err == nil || cmd.Found != nil && node.State().MeshID() == cmd.Found.MeshID) {
				break
			}
			if err == nil {
				return fmt.Errorf("found mesh: %w", res.Err)
			}
			if !retry.Wait(ctx) {
				return nil
			}
		}
	}

	if err := m.store.remove(fileFounding); err != nil {
		return fmt.Errorf("found mesh: %w", err)
	}
	<-ctx.Done()
	return nil
}

// partAssignments is the component name under which a panic in applyAssignments is reported.
const partAssignments = "assignments"

// applyAssignments passes new assignments to every component of the agent. Two steps come before any copy starts or stops.
// Needed packages are protected from eviction. Self-healing rules are notified, so that they do not mistake the deployment
// for a failure.
func (m *meshMember) applyAssignments(assigned, previous state.HostAssignments) {
	_ = m.panics.Do(partAssignments, assigned, func() { // the guard reports a panic, and the next assignments are still applied
		m.cache.updateWantedPackages()
		m.secrets.cache.SetAssignments(assigned)
		m.reflexes.MuteRulesDuringDeploy(assigned)
		m.mirrors.SetAssignments(assigned)
		m.data.SetAssignments(assigned)
		m.copies.Set(assigned)
		m.prover.SetAssignments(assigned)
		m.dumpLoader.SetAssignments(assigned)
		m.services.Wake()
		m.ingress.SetAssignments(assigned)
		m.reflexes.HandleNewAssignments(assigned)
	})

	m.decommission.Wake()
	m.keys.Wake()
	m.cordon.ReloadLimits()
	if assigned.Drain != topology.DrainNone && previous.Drain == topology.DrainNone && assigned.Gone == nil && assigned.Maintenance == nil {
		m.log.Info("this host is being emptied: it gets no copies until ganglion undrain", "drain", assigned.Drain, "removing", assigned.Removing)
	}
	m.leaseHolder.wake()
	wakeup.Send(m.reportNow) // the leader waits for a report with the index of these assignments

	if !slices.Equal(assigned.Revoked, previous.Revoked) {
		m.nats.DisconnectRemovedHosts()
	}
	if !slices.Equal(mesh.SubscribedEventPatterns(assigned), mesh.SubscribedEventPatterns(previous)) {
		m.nats.RefreshWorkerPermissions()
	}
}

// advertiseIP advertises another IP address. Copies keep running.
func (m *meshMember) advertiseIP(ip string) {
	m.log.Info("this host has another address; advertising it", "from", m.self.IP(), "to", ip)
	m.self.SetIP(ip) // NATS picks up the new address on its own
	m.tags.Set(mesh.TagMesh, m.self.Addr())
	m.router.Close() // connections from the old address hang
	m.raft.UpdateAdvertisedAddr()
	m.pool.SetAdvertiseIP(ip)
	m.publisher.Reconnect()
	wakeup.Send(m.reportNow)
}
