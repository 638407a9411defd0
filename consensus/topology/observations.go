package topology

import (
	"net/netip"
	"time"
)

// Observations is the leader's knowledge outside the state. It is rebuilt from reports after
// an election.
type Observations struct {
	Hosts map[string]HostObs
	// Now is the leader's wall-clock time, and is used only to schedule jobs. If it is zero, no job is due.
	Now time.Time
	// Settled is true once every live host has reported to this leader, or the time allowed for that has passed. Until
	// then, the planner places no copies.
	Settled bool
	// GateShut is set if the last decision found the failure gate shut. The gate stops failover as soon as many hosts fail,
	// and reopens after two calm minutes. CalmFor is how long Decision.Calm has been true without a break. Followers track
	// both values with Gate, and continue from them when they become leader.
	GateShut bool
	CalmFor  time.Duration
	// Leases holds the observation of each lease, by app. A missing lease counts as just
	// renewed.
	Leases map[string]LeaseObs
	Timers Timers // timers for newly granted leases; zero means the defaults
	// Waited holds, for each index in State.Waits, a lower bound on how long that rollout has waited. A missing entry
	// counts as 0.
	Waited map[uint64]time.Duration
	// Moved holds, for each index in State.Rebalanced, a lower bound on the time since that move. A missing entry
	// counts as 0.
	Moved map[uint64]time.Duration
	// Repaid lists the ids of the loans whose budget tokens are free again.
	Repaid []uint64
	// Freeze lists the frozen apps.
	Freeze Freeze
	// Leader is the host that leads; empty: not known.
	Leader string
	// Staged holds, for each index in State.StageSteps, a lower bound on the time since that step. A missing entry
	// counts as 0.
	Staged map[uint64]time.Duration
	// Spent holds, for each index in State.SpentChanges, a lower bound on the time since that change by a live program.
	// A missing entry counts as 0.
	Spent map[uint64]time.Duration `json:"-"`
	// Maintained is a lower bound on the time since State.Maintenance last changed, or since the last freeze.
	Maintained time.Duration `json:"-"`
	// Voters holds, by host, whether each voter answers the leader.
	Voters map[string]bool `json:"-"`
	// Taken holds the copies that a reflex has been permitted to stop. TakenUnknown is set while a permit from the
	// previous leader may still be in use.
	Taken        map[CopyKey]bool `json:"-"`
	TakenUnknown bool             `json:"-"`
}

// HostObs is the leader's observation of one host. A host unknown to gossip is not Alive, and its ReportAge counts from
// the start of the leader's term. Ages use the leader's monotonic clock.
type HostObs struct {
	Alive     bool          // whether gossip lists the host as alive
	Suspect   bool          // gossip suspects a failure
	Hung      bool          // gossip has lost the host, but its kernel still answers: only the agent hangs
	Asking    bool          // whether the probe that detects a hung agent is still running
	Left      bool          // the host left gossip deliberately
	DownFor   time.Duration // how long gossip has listed it as failed or left, also before this leader's term
	Reported  bool          // whether it has reported to this leader at all
	ReportAge time.Duration // time since the last report or the term's start, scaled to a 2 s heartbeat interval
	Labels    map[string]string
	CPU       float64 // cores
	Memory    int64   // bytes
	PortMin   int
	PortMax   int
	Ports     []int  // ports that cannot be assigned, because something other than their copy uses them
	CanUser   bool   // whether it can run copies as another user (root)
	Boot      string // the kernel's boot id
	// Joining is set if the host has just been enrolled, and has yet to appear in gossip or to report. It counts as
	// Alive meanwhile.
	Joining bool `json:"-"`
	// Disk is the reason why the host's disk rejects writes, or "". Such a host gets no new
	// copies. Snapshot files omit the field, because the first release could not read them
	// otherwise.
	Disk string `json:"-"`
	// Cordon is the cause for which the host has taken itself out of service.
	Cordon Cordon `json:"-"`
	// Unreachable is set while every host that has tried fails to connect to this host. The host is then cordoned.
	Unreachable bool `json:"-"`
	// Undeclared lists the apps that have data outside of volumes on this host. It is set only while the host is
	// cordoned.
	Undeclared []string `json:"-"`
	// Misses lists the hosts that this host cannot connect to.
	Misses []MissedHost `json:"-"`
	// LevelsBehind is how many mesh levels the host's agent is behind this release. It is 0 if the agent has the same
	// level, a later one, or an unknown one. See UnknownFeature.
	LevelsBehind uint `json:"-"`
	// NoServices is set if the host's agent is of an earlier release or has services = "off". Such an agent cannot
	// resolve references to other apps, and does not wait for the apps listed in after.
	NoServices bool `json:"-"`
	// NoImages is set if the host cannot run container images. ImageArch is the architecture of the images that it
	// runs, or empty if that is unknown, as in a snapshot file.
	NoImages  bool   `json:"-"`
	ImageArch string `json:"-"`
	// NoNetwork explains why the host cannot give a copy its own network. It is empty if the host can.
	NoNetwork NoNetwork `json:"-"`
	// Paths describes the host paths that copies may mount. It is nil if they are unknown, as in a snapshot file.
	Paths *HostPathsObs `json:"-"`
	// Settings is nil if the host's agent does not support host blocks. OwnLabels is Labels without the labels from
	// host blocks.
	Settings  *SettingsReport   `json:"-"`
	OwnLabels map[string]string `json:"-"`
	// Restic reports whether restic is installed, which backups need.
	Restic bool `json:"-"`
	// Maintenance reports whether the host can be rebooted or upgraded. It is nil for an agent of an earlier release.
	Maintenance *MaintenanceReport `json:"-"`
	// Transfers holds the progress of incoming transfers, by Transfer.ID.
	Transfers map[uint64]TransferObs `json:"-"`
	// Checkpoints holds the data checkpoints that the host has made, and that its assignments do not yet show as stored.
	Checkpoints []CopyCheckpoint `json:"-"`
	// Lineages holds the history of each copy's data on the host. Rests lists the copies whose data is not being
	// written.
	Lineages []CopyLineage `json:"-"`
	Rests    []CopyRest    `json:"-"`
	// Kept lists the unused data directories on the host, including those of copies that have no placement.
	Kept []KeptData `json:"-"`
	// Free is the approximate free disk space for the data of copies, in bytes, or 0 if it is unknown.
	Free int64 `json:"-"`
	// Mirrors holds the state of the mirrors that the host keeps for other hosts.
	Mirrors map[CopyKey]MirrorObs `json:"-"`
	// Backups holds the state of the backups that the host makes of its own copies.
	Backups map[CopyKey]BackupObs `json:"-"`
	// Ingress reports whether the host's ingress answers requests.
	Ingress bool `json:"-"`
	// Trials holds the request counts of the host's ingress, for each app whose rollout is judged by its error rate; see
	// App.CountsErrors.
	Trials map[string]TrialObs `json:"-"`
	// WellFor is how long this leader has seen the host healthy without a break. It restarts
	// with each new leader.
	WellFor time.Duration
	Slice   uint64     // index of the assignments that the last report is based on
	Stages  []StageObs // the host's reports on the reflexes that are being rolled out in stages
	Wants   []string   // floating addresses that the host is willing to take over, as in Lease.App
	// OwnsAddress is set if the ingress's floating address is one of the host's own addresses.
	OwnsAddress bool `json:"-"`
	// Copies holds every copy that the host has, starting with its first report. A copy that is missing here has no
	// process on the host.
	Copies map[CopyKey]CopyObs
}

// Reports reports whether the host's last report is recent enough to describe it now.
func (o HostObs) Reports() bool { return o.Reported && o.ReportAge < MissedReport }

// Runs returns the current state of a copy on the host. The second result is false if the host lacks the copy, or if the
// host is not alive and reporting, so that its last report may be stale.
func (o HostObs) Runs(key CopyKey) (CopyObs, bool) {
	if c, ok := o.Copies[key]; ok && o.Alive && o.Reports() {
		return c, true
	}
	return CopyObs{}, false
}

// NoNetwork is a reason why a host cannot give a copy a network of its own.
type NoNetwork string

// The values of NoNetwork, as users read them. A host of an earlier release is recognised by LevelsBehind instead.
const (
	NoNetworkServices NoNetwork = "its service addresses do not use the kernel; run ganglion services there"
	NoNetworkIPv6     NoNetwork = "it advertises an IPv6 address"
)

// CopyObs is a copy as its host reports it. A stopped copy may be left out or
// reported as stopped.
type CopyObs struct {
	Version    string
	Generation uint64 // generation of the placement that the copy runs or is switching to
	State      CopyState
	Ready      bool
	ReadyFor   time.Duration
	UnreadyFor time.Duration // time since the copy was last ready or began starting; if 0, Age is used, so a brief lapse may look like a failed start
	Age        time.Duration // time since the host began working on this generation
	BestReady  time.Duration // the longest time that the copy has stayed ready, up to now; 0 if unknown
	Failed     bool          // this generation cannot work: bad binary, restart limit reached, or unhealthy for too long
	Why        string
	// LapsedAfter is how long this generation had been ready before it exited or failed its
	// checks. It is the longest such time, or 0 if the host remembers none.
	LapsedAfter time.Duration
	LapsedWhy   string
	Done        uint64 // the last generation that ran to completion; 0: none

	Smoke    uint64     // id (Assignment.Smoke) of the latest run of smoke checks; 0 if none began
	SmokeEnd SmokeState // outcome of the smoke checks; empty while they run
	SmokeWhy string     // why the smoke checks failed

	Restarts int // number of restarts within this generation
	// SlowStart is set while a copy that may be migrating data keeps running, although a check has failed too often.
	SlowStart bool `json:"-"`
	// Selected holds the ports for which a check has selected this copy. It is empty unless the copy is ready.
	Selected Selection `json:"-"`

	// The fields below are used only for status output.
	Crashes int `json:"-"` // number of recent exits and restarts after failed checks; see CopyStatus.Crashes
	// LoadFailed is set while the copy is down, because the command that loads its dump has failed.
	LoadFailed bool `json:"-"`
	Loading    bool `json:"-"` // the copy has yet to load its dump, and must get no clients
	Pid        int
	Since      time.Time
	Addr       netip.Addr `json:"-"` // the copy's IP address, if it has a network of its own
	// OutOfMemory and MemoryLimit describe the last kill for lack of memory; see CopyStatus.
	OutOfMemory bool  `json:"-"`
	MemoryLimit int64 `json:"-"`

	// DataBytes is the size of the copy's volumes, and DataWritten the time of the last write;
	// zero: unknown. Snapshot files omit both, like HostObs.Disk.
	DataBytes   int64     `json:"-"`
	DataWritten time.Time `json:"-"`
}

// SmokeState is how the smoke checks of a copy ended.
type SmokeState string

// The outcomes of smoke checks. CopyObs.SmokeWhy has the reason for a failure.
const (
	SmokePassed SmokeState = "passed"
	SmokeFailed SmokeState = "failed"
)

// CopyState is the lifecycle state of a copy, as users see it.
type CopyState string

// The states of a copy.
const (
	CopyPending  CopyState = "pending"
	CopyFetching CopyState = "fetching"
	CopyStarting CopyState = "starting"
	CopyRunning  CopyState = "running"
	CopyBackoff  CopyState = "backoff"
	CopyStopping CopyState = "stopping"
	CopyStopped  CopyState = "stopped"
	CopyFailed   CopyState = "failed"
	CopyLost     CopyState = "lost"
)

// Over reports whether a copy has stopped for good. A failed copy may still be retried.
func (o CopyObs) Over() bool { return o.State == CopyStopped }

// Completed reports whether a generation of the copy has ended with success, and is not started again.
func (o CopyObs) Completed(generation uint64) bool {
	return o.Over() && o.Done != 0 && o.Done == generation && o.Generation == generation
}

// StageObs is a host's report on a staged reflex.
type StageObs struct {
	Rule    string `json:"rule"`
	Begun   uint64 `json:"begun"`
	Has     bool   `json:"has,omitempty"`     // whether the host has anything that the reflex applies to
	Trouble string `json:"trouble,omitempty"` // the problem with the reflex on this host
	// Repairing is set from just before a local repair until a minute after it. The host reports this because the Raft
	// log does not record local repairs.
	Repairing bool `json:"repairing,omitempty"`
}

// MissedReport is the HostObs.ReportAge at which a host counts as silent.
const MissedReport = 5 * time.Second
