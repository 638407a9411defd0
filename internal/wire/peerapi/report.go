package peerapi

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// Report is the body of POST /v1/report: a host's status, for the leader. Ages are by the host's monotonic clock at the time
// of sending.
//
// Each feature of the agent fills one paragraph. The embedded sections reach the planner as they are, in a state.HostObs.
// The leader converts the other fields, or uses them only for status output.
type Report struct {
	// The protocol.
	Host   string `json:"host"`
	HostID string `json:"host_id"`
	Seq    uint64 `json:"seq"`  // rises with each report since the agent started
	Boot   string `json:"boot"` // a random id of this run of the agent
	// EveryMS is the time between reports that the host proposes, in milliseconds. An overloaded host proposes a longer one.
	// Zero means that the host reports every two seconds, whatever the leader asks for.
	EveryMS int64 `json:"every_ms,omitempty"`

	// The host as a member of the mesh.
	state.HostFacts
	Addr    string        `json:"addr"`              // IP address at which other hosts reach this host's copies
	Voter   string        `json:"voter"`             // whether the host may become a Raft voter: auto or never
	Clock   int64         `json:"clock,omitempty"`   // the host's wall clock, in Unix milliseconds
	Vitals  api.Vitals    `json:"vitals,omitzero"`   // resource gauges; set only in a large mesh, where gossip rarely carries them
	Reach   *reach.Result `json:"reach,omitempty"`   // other hosts' ports that this host cannot reach; null if the agent does not test them
	Keys    *KeysReport   `json:"keys,omitempty"`    // state of the host's certificate and gossip key; null if the agent rotates neither
	Freeze  string        `json:"freeze,omitempty"`  // hash of the pause and resume commands (freeze, thaw) that the host knows
	Freezes [][]byte      `json:"freezes,omitempty"` // the signed freeze and thaw commands; sent only if the leader's hash differs
	Cleared bool          `json:"cleared,omitempty"` // decommission is done: nothing of any copy is left here
	Left    string        `json:"left,omitempty"`    // what is left on the host and keeps its decommission from finishing

	// Troubles.
	Cordon      api.Cordon `json:"cordon,omitzero"`
	Starting    bool       `json:"starting,omitempty"`     // the agent has not run long enough to detect all troubles
	Notes       []string   `json:"notes,omitempty"`        // why the host cannot work as it should
	KindedNotes []api.Note `json:"kinded_notes,omitempty"` // the same messages as in Notes, each with a machine-readable trouble code

	// Copies.
	Copies    []CopyReport     `json:"copies,omitempty"`
	Ended     []state.LeaseRef `json:"ended,omitempty"`      // leases that the host gives back: nothing runs under them, or ever will
	HostPaths state.HostPaths  `json:"host_paths,omitempty"` // host paths that the host's configuration allows copies to mount
	Paths     []state.HostPath `json:"paths,omitempty"`      // state of the file system paths that the leader last asked about in ReportAck.Paths

	// Data.
	state.DataFacts
	Volumes   bool               `json:"volumes,omitempty"`   // always set: a leader of 0.6 takes a host without it for an old one
	Transfers []TransferReport   `json:"transfers,omitempty"` // progress of the data transfers to this host
	Mirrors   []state.MirrorObs  `json:"mirrors,omitempty"`   // state of the mirrors that the host stores
	Backups   []state.HomeBackup `json:"backups,omitempty"`
	Removed   string             `json:"removed,omitempty"` // where data of removed apps is kept for some days
	Stored    []Stored           `json:"stored,omitempty"`  // the size of each app's files on this host
	// StoredFresh says that all of Stored was measured since the host was cordoned for a full disk.
	StoredFresh bool `json:"stored_fresh,omitempty"`
	// Files lists the copies that have files in their directory, without those of apps with volumes.
	Files []topology.CopyKey `json:"files,omitempty"`

	// The network.
	Services *ServicesReport `json:"services,omitempty"` // state of the host's service addresses; null if the agent does not support them

	// The ingress.
	Ingress  *api.IngressReport `json:"ingress,omitempty"`  // state of the host's ingress; null if it runs none
	Address  *AddressReport     `json:"address,omitempty"`  // why the host cannot hold the ingress's address; null if it can
	Trials   []TrialReport      `json:"trials,omitempty"`   // request and error counts for new app versions that a rollout is evaluating
	Failing  []FailingReport    `json:"failing,omitempty"`  // the versions whose requests mostly fail at this ingress
	Served   []string           `json:"served,omitempty"`   // the apps whose requests have recently succeeded at this ingress
	Outliers []string           `json:"outliers,omitempty"` // the copies to which this ingress sends no requests

	// Reflexes.
	state.ReflexFacts
	Reflexes []api.ReflexTrouble `json:"reflexes,omitempty"` // the self-healing rules on this host that need an operator's attention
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
	ID uint64 `json:"id"` // id of the state.Transfer that this report is about
	state.TransferObs
}

// AddressReport says why a host cannot hold the address of the ingress.
type AddressReport struct {
	Why string `json:"why"`
	Own bool   `json:"own,omitempty"` // the host already has the address, set up outside ganglion
}

// KeysReport is the part of a Report about the host's keys.
type KeysReport struct {
	GossipStep      uint64 `json:"gossip_step,omitempty"` // the host's step in the rotation of the gossip key; see state.GossipRotation
	CertificateEnds int64  `json:"certificate_ends"`      // expiry of the host's certificate, in Unix seconds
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
