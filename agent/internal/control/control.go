// Package control has the operations of an agent's API, as typed functions that know nothing of their transport.
//
// operations.go lists each operation with the permission that it requires. The function of an operation is not exported, so
// Op.Call, which checks that permission, is the only way to it. The function gets a transaction, which names the caller. It reads
// the state from the transaction, and commits to it. A batch passes a transaction with a draft, so the same function then sees the
// changes of the earlier operations, and adds its own instead of committing them.
//
// An operation does not forward its request. One that needs the leader fails elsewhere with consensus.NotLeaderError.
//
// To add an operation, write its function in the file of its feature, and add a line to operations.go and to routes.go of
// package server.
package control

import (
	"context"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/quorum"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/live"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Config configures a Control. Every field is required unless its comment says otherwise.
type Config struct {
	Mesh        mesh.Membership
	Host        Host
	Notes       *mesh.HostWarnings
	Assignments mesh.Assignments
	Waits       *mesh.AssignmentWatcher
	Freeze      *freeze.Manager

	Leader   Leader
	Reports  HostReports
	Grants   AgentRequestHandler
	Reflexes Reflexes
	Programs *live.Runner
	Backups  *backups.Manager
	Quorum   *quorum.Recoverer
	Names    DiscoveryTableSource
	Services Services
	Targets  func() []api.TargetGroup // returns the target list for Prometheus
	Dialer   mesh.Dialer              // tries the ports of other hosts

	Copies    Copies
	Usage     ResourceUsageMeter
	Traffic   func(context.Context) ([]api.Traffic, error)                 // returns the request counters of this host's ingress
	Sample    func(context.Context, peerapi.SampleRequest) peerapi.Samples // measures metrics on this host for live programs
	Inspect   func(peerapi.InspectRequest) peerapi.Inspection              // answers the questions of the Inspector about this host
	Inspector Inspector
	Data      *volumes.Manager
	Artifacts *artifact.Store
	Packages  *packages.Manager
	Vault     *secrets.Vault

	TestNotify func(ctx context.Context, state *state.State, name string) error

	Recorder *eventlog.Recorder
	Logger   *slog.Logger
	Log      *debuginfo.Log // the last lines of Logger
	DataDir  string

	CertificateLife time.Duration // lifetime of a joining host's certificate, unless its release cannot renew it

	NeverVoter bool // refuse to start a Raft server
	// Serve, if set, overrides the assignments that this voter serves. It is for tests.
	Serve func(host string) (state.HostAssignments, bool)
}

// Host is the agent that a Control belongs to.
type Host interface {
	Version() api.Version
	// NATS describes how to connect to NATS. dialled is the name or address at which the caller reached this host, or ""
	// for the local socket.
	NATS(has topology.Rights, dialled string) api.NATS
	// Reach returns the ports of other hosts that this host cannot reach.
	Reach() reach.Result
	// Leave takes this host out of the mesh. It blocks until its copies have moved.
	Leave(ctx context.Context) error
	// ForceLeave stops the copies of this host and forgets the mesh. It asks no leader.
	ForceLeave(ctx context.Context) error
	// NoteDuplicate records that the machine at addr is a clone with this host's identity. The boolean is true if that
	// conflict has been resolved.
	NoteDuplicate(addr string, over bool)
	// GivesWay reports whether this machine is giving up its identity, because another machine uses it.
	GivesWay() bool
}

// Leader is the leader role of this host. Its answers are current only while it leads.
type Leader interface {
	Leading() bool
	Observations(*state.State) state.Observations
	// ObservationsOfApps is Observations with only the copies of the apps for which covers returns true.
	ObservationsOfApps(st *state.State, covers func(app string) bool) state.Observations
	// Decision returns the last decision of this term, nil before the first.
	Decision() *planner.Decision
	// NetworkFaults returns the warnings about the network and the broken paths, by the host to which they lead.
	NetworkFaults(members []gossip.Member, now time.Time) (warnings map[string][]string, paths map[string][]api.BrokenPaths)
	// Addresses returns the floating addresses that a host holds, or that some host should hold.
	Addresses(*state.State) []api.MeshAddress
	// AskForPaths asks all hosts to check the given file system paths, which an app is about to mount. The results arrive in
	// their next reports.
	AskForPaths(paths []string)
	// Retire takes a host out of the quorum.
	Retire(hostID string)
	// Voters returns, by host, whether each voter answers.
	Voters() map[string]bool
	PublishThaw(*state.State) error
}

// HostReports holds the last report of each host at the leader.
type HostReports interface {
	Of(host string, now time.Time) mesh.LastReport
	// LastSelected returns when an app's port was last known to have a copy in the role that it routes to, such as a
	// database's primary.
	LastSelected(app, port string) time.Time
	// Complete rebuilds a host's full report by applying a diff to its last one. The last argument is the diff's encoded
	// length in bytes. It returns false if the host must send a full report instead.
	Complete(c peerapi.ReportChanges, hostID string, size int) (peerapi.Report, bool)
	// Withdrawn returns the ready copies that get no new connections.
	Withdrawn() names.CopiesOutOfRotation
	// News returns a channel that is closed when Version rises.
	News() <-chan struct{}
	Version() uint64
	Forget(host string)
}

// AgentRequestHandler answers the requests that agents send to the leader. They are already authorized.
type AgentRequestHandler interface {
	Report(peerapi.Report) peerapi.ReportAck
	RenewLeases(ctx context.Context, req peerapi.LeaseRequest, hostID string) ([]state.LeaseRef, error)
	Permit(context.Context, peerapi.PermitRequest) (peerapi.Permit, error)
}

// Reflexes gives access to the self-healing rules that run on this host. Its methods return *api.Error values, which can be
// sent to the client unchanged.
type Reflexes interface {
	// Explain returns the current state of the named rule, or of all rules if the name is empty.
	Explain(ctx context.Context, name string) ([]api.LocalReflex, error)
	Vars(context.Context) ([]api.ReflexVar, error)
	// RulesNeedingAttention returns the reflexes of this host that need an operator's attention.
	RulesNeedingAttention() []api.ReflexTrouble
	// Try returns what rules would do on this host if they were applied now.
	Try(context.Context, peerapi.HostTrialRequest) (api.HostTrial, error)
	Mute(api.ReflexMute) error
	Reset(context.Context, api.ReflexAbout) error
}

// DiscoveryTableSource serves the names table at the leader.
type DiscoveryTableSource interface {
	// After waits for the changes after a cursor. It fails if this host does not lead.
	After(ctx context.Context, read names.ChangesRequest, wait time.Duration) (names.Update, error)
}

// Services keeps the service addresses of this host.
type Services interface {
	Describe() api.Services
	// TryCopies checks that an app's ready copies on this host are reachable from outside, by asking another host to connect
	// to them. The result is keyed by copy and then by port.
	TryCopies(ctx context.Context, app string) map[string]map[string]api.PortReach
	// TryLink sends datagrams to a host through the overlay link, and returns the size of the largest.
	TryLink(host string, req peerapi.TryLinkRequest) (mtu int, err error)
}

// Copies runs the copies of this host.
type Copies interface {
	Reports() []copies.CopyReport
	StopLocal(workload.CopyID) error
	StartLocal(workload.CopyID) error
	RestartLocal(workload.CopyID) error
}

// ResourceUsageMeter measures the copies of this host.
type ResourceUsageMeter interface {
	// Measure returns the usage of those copies that run, in the same order.
	Measure([]copies.CopyReport) []api.CopyUsage
}

// Control runs the operations of one host.
type Control struct {
	cfg   Config
	guard rights.Guard

	// These repeat the parts of cfg that most operations use.
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	raft        *mesh.LocalRaftServer
	router      *mesh.Router
	leader      Leader
	reports     HostReports
	log         *slog.Logger

	uploads     chan struct{} // a slot for each running upload or check of a signature
	reads       chan struct{} // a slot for each package that is being served
	imageChecks chan struct{} // allows one check at a time, since the file tree of an image can take much memory
}

// New returns a Control. It starts no goroutine.
func New(cfg Config) *Control {
	m := cfg.Mesh
	return &Control{
		cfg: cfg, guard: rights.NewGuard(m),
		self: m.Self, pool: m.Pool, connections: m.Links, raft: m.Raft, router: m.Router, leader: cfg.Leader, reports: cfg.Reports, log: cfg.Logger,
		uploads: make(chan struct{}, maxUploads), reads: make(chan struct{}, maxReads), imageChecks: make(chan struct{}, 1),
	}
}
