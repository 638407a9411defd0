package peerapi

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// Report is the body of POST /v1/report: a host's status, for the leader. Ages are by the
// host's monotonic clock at the time of sending.
type Report struct {
	Host       string            `json:"host"`
	HostID     string            `json:"host_id"`
	Seq        uint64            `json:"seq"`         // rises with each report since the agent started
	Boot       string            `json:"boot"`        // a random id of this run of the agent
	SliceIndex uint64            `json:"slice_index"` // Raft index of the assignments that Copies reflects; 0 until running copies are adopted
	Addr       string            `json:"addr"`        // IP address at which other hosts reach this host's copies
	Labels     map[string]string `json:"labels,omitempty"`
	CPU        float64           `json:"cpu"`    // number of CPU cores
	Memory     int64             `json:"memory"` // total memory in bytes
	PortMin    int               `json:"port_min"`
	PortMax    int               `json:"port_max"`
	PortsTaken []int             `json:"ports_taken,omitempty"`
	CanUser    bool              `json:"can_user"`
	Cleared    bool              `json:"cleared,omitempty"` // decommission is done: nothing of any copy is left here
	Left       string            `json:"left,omitempty"`    // what is left on the host and keeps its decommission from finishing
	Voter      string            `json:"voter"`             // whether the host may become a Raft voter: auto or never
	Kernel     string            `json:"kernel,omitempty"`  // boot id of the host's kernel; a lease is valid only within one boot
	Ended      []state.LeaseRef  `json:"ended,omitempty"`   // leases that the host gives back: nothing runs under them, or ever will
	Wants      []string          `json:"wants,omitempty"`   // the floating addresses that the host holds, or would take over
	Copies     []CopyReport      `json:"copies,omitempty"`
	Freeze     string            `json:"freeze,omitempty"`     // hash of the pause and resume commands (freeze, thaw) that the host knows
	Freezes    [][]byte          `json:"freezes,omitempty"`    // the signed freeze and thaw commands; sent only if the leader's hash differs
	Stages     []state.StageObs  `json:"stages,omitempty"`     // state of the reflexes on this host that are in a staged rollout
	Disk       string            `json:"disk,omitempty"`       // why the disk of the host takes no writes
	Notes      []string          `json:"notes,omitempty"`      // why the host cannot work as it should
	Stored     []Stored          `json:"stored,omitempty"`     // the size of each app's files on this host
	Volumes    bool              `json:"volumes,omitempty"`    // the agent supports volumes, unlike those of the first release
	Emulates   bool              `json:"emulates,omitempty"`   // the kernel runs the programs of other architectures too
	ImageArch  string            `json:"image_arch,omitempty"` // CPU architecture of the images that the host can run; empty if it runs none
	Restic     bool              `json:"restic,omitempty"`     // restic is installed
	Transfers  []TransferReport  `json:"transfers,omitempty"`  // progress of the data transfers to this host

	Data []state.CopyCheckpoint `json:"data,omitempty"` // version markers of the copies' data that the leader has yet to record

	Mirrors []state.MirrorObs  `json:"mirrors,omitempty"` // state of the mirrors that the host stores
	Backups []state.HomeBackup `json:"backups,omitempty"`

	// The following five fields are described at state.HostObs.
	Lineages []state.CopyLineage `json:"lineages,omitempty"`
	Rests    []state.CopyRest    `json:"rests,omitempty"`
	Kept     []topology.KeptData `json:"kept,omitempty"`
	Free     int64               `json:"free,omitempty"`
	Inodes   state.Inodes        `json:"inodes,omitzero"`

	Address *AddressReport `json:"address,omitempty"` // why the host cannot hold the ingress's address; null if it can

	Trials []TrialReport `json:"trials,omitempty"` // request and error counts for new app versions that a rollout is evaluating
	// Failing lists the versions whose requests mostly fail at the ingress of the host.
	Failing []FailingReport `json:"failing,omitempty"`

	// Served lists the apps whose requests have recently succeeded at the host's ingress. Outliers lists the copies to
	// which that ingress sends no requests.
	Served   []string `json:"served,omitempty"`
	Outliers []string `json:"outliers,omitempty"`

	// Files lists the copies that have files in their directory, without those of apps with volumes.
	Files []topology.CopyKey `json:"files,omitempty"`
	// StoredFresh says that all of Stored was measured since the host was cordoned for a full disk.
	StoredFresh bool `json:"stored_fresh,omitempty"`

	Cordon   api.Cordon `json:"cordon,omitzero"`
	Starting bool       `json:"starting,omitempty"` // the agent has not run long enough to detect all troubles

	KindedNotes []api.Note `json:"kinded_notes,omitempty"` // the same messages as in Notes, each with a machine-readable trouble code

	Reflexes []api.ReflexTrouble `json:"reflexes,omitempty"` // the self-healing rules on this host that need an operator's attention

	HostPaths state.HostPaths  `json:"host_paths,omitempty"` // host paths that the host's configuration allows copies to mount
	Paths     []state.HostPath `json:"paths,omitempty"`      // state of the file system paths that the leader last asked about in ReportAck.Paths

	Services *ServicesReport `json:"services,omitempty"` // state of the host's service addresses; null if the agent does not support them

	Ingress *api.IngressReport `json:"ingress,omitempty"` // state of the host's ingress; null if it runs none

	Removed string        `json:"removed,omitempty"` // where data of removed apps is kept for some days
	Reach   *reach.Result `json:"reach,omitempty"`   // other hosts' ports that this host cannot reach; null if the agent does not test them
	Clock   int64         `json:"clock,omitempty"`   // the host's wall clock, in Unix milliseconds

	// EveryMS is the time between reports that the host proposes, in milliseconds. An overloaded host proposes a longer one.
	// Zero means that the host reports every two seconds, whatever the leader asks for.
	EveryMS int64      `json:"every_ms,omitempty"`
	Vitals  api.Vitals `json:"vitals,omitzero"` // resource gauges; set only in a large mesh, where gossip rarely carries them

	Maintenance *state.MaintenanceReport `json:"maintenance,omitempty"` // state of reboots and upgrades; null if the agent can do neither

	Settings *state.SettingsReport `json:"settings,omitempty"` // which centrally declared settings are in effect; null if the host accepts none

	Keys *KeysReport `json:"keys,omitempty"` // state of the host's certificate and gossip key; null if the agent rotates neither
}

// Stored is the size of one app's data on the host of a Report.
type Stored struct {
	App   string `json:"app"`
	Bytes int64  `json:"bytes"`
	More  bool   `json:"more,omitempty"` // the measurement is incomplete, so Bytes is a lower bound
	// Scratch is the size of the files that the app's containers have written outside their volumes. It is set only if that
	// size is large. ScratchDir is the directory that holds most of those files.
	Scratch    int64  `json:"scratch,omitempty"`
	ScratchDir string `json:"scratch_dir,omitempty"`
	File       string `json:"file,omitempty"` // a writable file of the app that a copy has changed
}

// TransferReport is the progress of moving a copy's data between hosts, as reported by the receiving host.
type TransferReport struct {
	ID     uint64 `json:"id"`            // id of the state.Transfer that this report is about
	Synced bool   `json:"synced"`        // the first full sync is done, so the app can be stopped for the final sync
	Done   bool   `json:"done"`          // the final pass, begun after the host saw Transfer.Final, is complete and on disk
	Bytes  int64  `json:"bytes"`         // bytes copied so far
	Total  int64  `json:"total"`         // total bytes to copy
	Why    string `json:"why,omitempty"` // why the transfer is stalled
}

// LeaseRequest is the body of POST /v1/lease: a host renews leases of singletons.
type LeaseRequest struct {
	Host   string           `json:"host"`
	Boot   string           `json:"boot"` // boot id of the host's kernel
	Leases []state.LeaseRef `json:"leases"`
}

// LeaseResponse lists the renewed leases. Their duration counts from when the host sent the request.
type LeaseResponse struct {
	Leases []state.LeaseRef `json:"leases"`
}

// Size limits of a request for budget tokens. They bound the lengths of LoanRequest.Settled, LoanRequest.For and
// LoanRequest.Key, in that order.
const (
	MaxSettled   = 64
	MaxLoanRules = 64
	MaxLoanKey   = 48
)

// LoanRequest is the body of POST /v1/loan. The leader rate-limits automatic mesh-wide actions with a budget of tokens, one
// per action. With this request, a host reserves tokens and reports how many of its earlier ones it has used. A request for
// zero tokens only asks whether actions are currently allowed.
type LoanRequest struct {
	Host   string `json:"host"`
	Boot   string `json:"boot"` // boot id of the host's kernel
	Tokens int    `json:"tokens"`
	Key    string `json:"key,omitempty"` // idempotency key, so that a retry does not reserve tokens twice
	// For identifies the reflex rules that need the tokens. The leader refuses the request unless at least one of those
	// rules is active on the host.
	For     []state.RuleRef `json:"for,omitempty"`
	Settled []SettledLoan   `json:"settled,omitempty"`
}

// SettledLoan closes a host's earlier reservation of rate-limit tokens, and says how many of them the host used.
type SettledLoan struct {
	ID    uint64 `json:"id"`
	Spent int    `json:"spent"`
}

// LoanResponse grants a host rate-limit tokens, each good for one mesh-wide action. They expire TimeMS milliseconds after
// the request was sent. A refusal has no tokens and gives a reason.
type LoanResponse struct {
	ID     uint64 `json:"id,omitempty"`
	Tokens int    `json:"tokens,omitempty"`
	TimeMS int64  `json:"time_ms,omitempty"`
	Why    string `json:"why,omitempty"`
	Hosts  int    `json:"hosts"` // number of hosts in the mesh, whether up or down
}

// ActNote is the ActRequest.Op that asks the leader only to record an action in the Raft log. The host then performs the
// action itself.
const ActNote = "note"

// ActTake is the ActRequest.Op by which a host asks for permission to stop or restart one of its ready copies. The request's
// fields App and N name the copy. The permission is needed for an app with update.min_ready.
const ActTake = "take"

// ActRequest is the body of POST /v1/act. A host sends it when a self-healing rule needs the leader to act, as by evicting a
// copy. The action uses one rate-limit token that the host has reserved; the field Loan has the id of that reservation.
type ActRequest struct {
	Host string `json:"host"`
	Loan uint64 `json:"loan"`
	Op   string `json:"op"` // "drain_self", "evict", "note" (only record it) or "take" (let a ready copy stop)
	App  string `json:"app,omitempty"`
	N    *int   `json:"n,omitempty"` // for the action evict, the number of the only copy to evict
	Rule string `json:"rule"`
	// Stage identifies the version of the rule while that rule is being rolled out gradually. See state.RuleRef.
	Stage uint64 `json:"stage,omitempty"`
	Why   string `json:"why"`
	// Chain traces how one rule's action triggered the next rule. It lists those rules in order, ending with the requesting
	// one. Cause is the id of the event that records the requested action.
	Chain string `json:"chain,omitempty"`
	Cause string `json:"cause,omitempty"`
}

// ReportAck is the leader's response to a Report. It has the Raft index of the host's latest assignments in SliceIndex, but
// not the assignments themselves. The host fetches those separately.
type ReportAck struct {
	SliceIndex uint64 `json:"slice_index"`
	Relayed    bool   `json:"relayed,omitempty"` // the answering host forwarded the report to the leader
	// Clock is the reference for detecting clock skew, in Unix milliseconds. It is the time on which a majority of hosts
	// agree, or the leader's time if there is no majority.
	Clock int64 `json:"clock,omitempty"`
	// TryAgain asks the host to repeat its port checks. It has reported a port as reachable that other hosts cannot reach,
	// so its result may be outdated.
	TryAgain bool `json:"try_again,omitempty"`
	// EveryMS is the time within which the leader expects the next report. If it is set, the leader also accepts ReportChanges.
	EveryMS int64 `json:"every_ms,omitempty"`
	// Holder is the IP address of another machine that reports with the same identity, and did so
	// first. The leader has dropped this report.
	Holder string `json:"holder,omitempty"`

	Freeze string `json:"freeze,omitempty"` // hash of the pause and resume commands (freeze, thaw) that the leader knows
	// Freezes has the signed commands that pause or resume automatic actions. The leader sends them only if the host's
	// report shows that the two are out of sync.
	Freezes [][]byte `json:"freezes,omitempty"`

	// Rounds asks the host to fetch a final update for some of the mirrors that it stores.
	Rounds []state.CopyRest `json:"rounds,omitempty"`

	// Paths replaces the list of file system paths on which the host must report. Null leaves the list unchanged.
	Paths *[]string `json:"paths,omitempty"`

	// Probe lists the network paths that the host must test, because another host suspects that they are broken.
	Probe []reach.Path `json:"probe,omitempty"`
	// Reached says whether other hosts can reach this one.
	Reached reach.Verdict `json:"reached,omitempty"`
	// YieldAddress is set while the host is cordoned, and another host could take over the address of the ingress.
	YieldAddress bool `json:"yield_address,omitempty"`

	GossipStep uint64 `json:"gossip_step,omitempty"` // current step in the rotation of the gossip key; see state.GossipRotation
	MeshTime   int64  `json:"mesh_time,omitempty"`   // the current time that the leader uses to validate certificates, in Unix ms
}

// Duplicate is the body and the answer of POST /v1/duplicate, by which a host looks for
// another machine with its identity. Each side describes itself.
type Duplicate struct {
	Host string `json:"host"`
	ID   string `json:"id"`             // host id in the sender's identity
	Life string `json:"life"`           // a random id of this run of the agent
	Addr string `json:"addr"`           // address of the sender's mesh port
	Over bool   `json:"over,omitempty"` // the conflict is over: the sender has re-enrolled with a new identity
}

// VoterRequest is the body of POST /v1/voter. The leader asks a host to start its Raft server, so that it can be added
// to the quorum, or to stop a server that is no longer in the quorum.
type VoterRequest struct {
	Run    bool   `json:"run"`
	Term   uint64 `json:"term"`             // Raft term of the leader that sends the request
	Server string `json:"server,omitempty"` // id of the Raft server to end
	Seal   []byte `json:"seal"`             // the mesh's signature over these fields and the host's name
}
