package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/leader"
	"github.com/ganglion-mesh/ganglion/agent/internal/notifier"
	"github.com/ganglion-mesh/ganglion/agent/internal/server"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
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

	// All features use these.
	meshParts
	assignments *assignmentStore
	freeze      *freeze.Manager
	boot        *rebootDetector
	warnings    *mesh.HostWarnings
	panics      *panics.Guard
	reportNow   chan struct{} // triggers a report to the leader; capacity 1

	// The features. Each has the file of its name, which builds its parts, names its services and fills its section of
	// the report. That of events is eventlog.go.
	host     hostParts
	events   eventParts
	packages *packageCache
	secrets  secretParts
	network  networkParts
	data     dataParts
	ingress  ingressParts
	copies   copyParts
	reflexes reflexParts
	live     liveParts

	leader   *leader.Leader
	notifier *notifier.Notifier
	control  *control.Control
	api      *server.Server
}

// newMember acquires everything a member needs and starts nothing. On error
// nothing stays open.
func newMember(cfg *Config, adm admittedIdentity, st *store, driver hostDriver, monitor *metricsServer) (m *meshMember, err error) {
	m = &meshMember{
		cfg: cfg, store: st, driver: driver, metricsServer: monitor, founding: adm.founding, reportNow: make(chan struct{}, 1),
		log: cfg.Logger.With(slog.String("mesh", adm.id.Credentials().MeshName)),
	}
	m.self = &mesh.Self{Name: cfg.Name, Identity: adm.id, Life: mesh.NewID(), Clock: cfg.bootClock()}

	boot, _ := m.self.Clock()
	m.boot = newRebootDetector(st, boot)
	m.warnings = mesh.NewHostWarnings(m.log, m.reportNow)
	m.panics = &panics.Guard{Logger: m.log, Note: func(part, text string) { m.warnings.Set(troubles.HostFault, part, text) }, Inject: cfg.seams().Fault}
	m.assignments = &assignmentStore{self: m.self, store: m.store, log: m.log}
	m.host = hostParts{cordon: m.newCordonManager(), memory: totalMemory()}

	var opened closers
	defer func() {
		if err != nil {
			opened.close()
		}
	}()
	if err := m.events.open(m); err != nil {
		return nil, err
	}
	opened.add(m.events.recorder.Close)

	if err := m.openPorts(&opened); err != nil {
		return nil, err
	}
	m.buildMeshClients()
	m.packages, m.events.nats = newPackageCache(m), m.newEmbeddedNATSServer()

	// The freeze state, an operator's pause of automatic actions, must load before the assignments. The assignments revoke
	// the keys of removed hosts. A stored freeze that such a host had signed would then be rejected, and so be lifted by
	// accident.
	for _, open := range []func() error{m.packages.open, m.loadFreezeState, m.assignments.restore, m.openEventStream, m.buildFeatures} {
		if err := open(); err != nil {
			return nil, err
		}
	}
	opened.add(m.network.Close)

	m.buildAPI(m.host.buildLeaving(m))
	if err := m.events.buildPublisher(m); err != nil {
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
		self: m.self, cfg: m.cfg, warnings: m.warnings, reflexes: m.reflexes.Runtime, log: m.log,
		moveTo: m.advertiseIP, network: m.subnet, requests: make(chan *addressSwitchRequest),
	}
	joins := m.newJoinPort(address)

	settings := &settingsWatch{hostBlocks: m.cfg.hostBlocks, assignments: m.assignments, reportNow: m.reportNow, log: m.log, confirmed: make(chan struct{}, 1)}
	watch := &assignmentWatch{
		self: m.self, pool: m.pool, assignmentWatcher: m.assignmentWatcher, raft: m.raft, router: m.router, cfg: m.cfg, assignments: m.assignments,
		leader: m.leader, copies: m.copies.Manager, warnings: m.warnings, log: m.log, apply: m.applyAssignments,
		onConfirm: func() {
			m.host.maintenance.WakeIfMaintenanceAssigned()
			wakeup.Send(settings.confirmed)
		},
	}
	m.keys = newKeyManager(m, watch.accept)

	shutdown := &shutdownHandler{
		cfg: m.cfg, assignments: m.assignments, copies: m.copies.Manager, addresses: m.reflexes.Addresses(),
		frozen: m.automationFreezeForApp, reportNow: m.reportNow, log: m.log,
		raft: m.raft, mirrors: m.data.Mirrors,
	}
	reports := m.newReporter(shutdown, settings)
	load := &overloadWatch{meter: &m.load, raft: m.raft, warnings: m.warnings, log: m.log}

	unlogged := m.events.recorder.Last() + 1
	m.boot.recordBoot(m.events.eventLog, m.assignments.Current())
	defer m.boot.saveBootRecord(true)

	// The services start in this order, and stop in reverse.
	parts := slices.Concat(
		m.events.recording(unlogged),
		[]service{{"packages", m.packages.manager.Run}},
		m.secrets.services(),
		m.reflexes.services(),
		m.copies.services(),
		m.data.services(),
		[]service{
			{"mesh port", m.mux.Run},
			{"gossip", m.pool.Run},
			{"address", address.run},
			{"freeze", m.freeze.Run},
			{"gossip tags", func(ctx context.Context) error { return m.tags.Run(ctx, m.pool, m.log) }},
			{"cordon", m.host.cordon.Run},
			{"vitals", m.shareVitals},
			{"raft port", m.raftPort.Run},
			{"raft", m.raft.Run},
			{"reads of assignments", m.assignmentWatcher.Run},
			{"overload", load.run},
			{"joins", joins.Run},
			{"keys of other hosts", func(ctx context.Context) error { return m.keys.Serve(ctx, m.mux.Listener(trust.ALPNKeys)) }},
			{"nats through the mesh port", func(ctx context.Context) error {
				return m.events.nats.RelayRemoteClients(ctx, m.mux.Listener(trust.ALPNNATS))
			}},
			{"api", func(ctx context.Context) error { return serveHTTP(ctx, m.mux.Listener(trust.ALPNH2), api) }},
			{"assignments", watch.run},
		},
		m.network.services(),
		m.ingress.services(m.reflexes.Addresses()),
		[]service{
			{"decommission", m.host.decommission.Run},
			{"maintenance", m.host.maintenance.Run},
			{"keys", m.keys.Run},
			{"recoveries", m.keys.WatchForQuorumRecovery},
			{"package cache", m.packages.run},
			{"reports", reports.Run},
			{"port probes", m.prober.Run},
			{"leader", m.leader.Run},
			{"notify", m.notifier.Run},
			{"leases", m.copies.leases.run},
			{"housekeeping", m.housekeeper().run},
			{"host paths", m.copies.paths.Run},
		},
		m.data.watches(m),
		[]service{{"identity", m.host.clones.Run}, {"leave", m.host.decommission.AwaitLeft}},
	)

	if !m.cfg.seams().NoWatch || m.cfg.seams().WatchDisk {
		parts = append(parts, service{"room on the disk", m.events.diskMonitor.Run})
	}
	if m.cfg.AllowHostBlocks {
		m.warnings.Set(troubles.HostFault, "host blocks", m.cfg.hostBlocks.applyError)
		parts = append(parts, service{"host blocks", settings.run})
	}
	parts = append(parts, m.events.publishing(m)...)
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
			var elected <-chan struct{}
			err := consensus.ErrStopped
			node := m.raft.Node() // fetched on each attempt, because the Raft node is replaced after a failure
			if node != nil {
				elected = node.Leadership()
				res, err = node.Apply(ctx, cmd)
			}
			if err == nil && (res.Err == nil || cmd.Found != nil && node.State().MeshID() == cmd.Found.MeshID) {
				break
			}
			if err == nil {
				return fmt.Errorf("found mesh: %w", res.Err)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-elected:
			case <-time.After(retry.Next()):
			}
		}
	}

	if err := m.store.remove(fileFounding); err != nil {
		return fmt.Errorf("found mesh: %w", err)
	}
	<-ctx.Done()
	return nil
}
