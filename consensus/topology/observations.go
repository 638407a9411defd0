package topology

import (
	"net/netip"
	"time"
)

// Observations is the leader's knowledge outside the state. It is rebuilt from reports after
// an election.
type Observations struct {
	Hosts map[string]HostObs
	// Now is the time by the leader's wall clock, for jobs alone; zero: it is
	// not known, and nothing is due.
	Now time.Time
	// Settled is true once every alive host has reported to this leader, or the
	// time allowed for it has passed. Before it, Decide places nothing.
	Settled bool
	// GateShut is the last Decision.GateShut. CalmFor is how long Decision.Calm has been true
	// without a break. The failure gate shuts at once and opens after two calm minutes.
	// Followers track both with Gate, and continue from there when they lead.
	GateShut bool
	CalmFor  time.Duration
	// Leases holds the observation of each lease, by app. A missing lease counts as just
	// renewed.
	Leases map[string]LeaseObs
	Timers Timers // for the leases to grant; zero: the defaults
	// Waited holds the minimum age of each entry of State.Waits. A missing entry has age 0.
	Waited map[uint64]time.Duration
	// Moved holds the minimum age of each entry of State.Rebalanced. A missing entry has age
	// 0.
	Moved map[uint64]time.Duration
	// Repaid are the entries of State.Loans whose tokens are free again.
	Repaid []uint64
	// Freeze lists the frozen apps.
	Freeze Freeze
	// Leader is the host that leads; empty: not known.
	Leader string
	// Staged holds the minimum age of each entry of State.StageSteps. A missing entry has age
	// 0.
	Staged map[uint64]time.Duration
	// Spent holds the minimum age of each entry of State.SpentChanges. A missing entry has age 0.
	Spent map[uint64]time.Duration `json:"-"`
	// Maintained is the minimum time since the last change of State.Maintenance or the last freeze.
	Maintained time.Duration `json:"-"`
	// Voters holds, by host, whether each voter answers the leader.
	Voters map[string]bool `json:"-"`
	// Taken holds the copies that a reflex has the permit to stop. TakenUnknown is set while a permit
	// of the previous leader may be in use.
	Taken        map[CopyKey]bool `json:"-"`
	TakenUnknown bool             `json:"-"`
}

// HostObs is the leader's observation of one host. A host unknown to gossip is not Alive, and
// its ReportAge counts from when the leader took office. Ages use the leader's monotonic
// clock.
type HostObs struct {
	Alive     bool          // by gossip
	Suspect   bool          // gossip suspects a failure
	Hung      bool          // its kernel takes connections, though it is not Alive: its agent hangs, and its copies run on
	Asking    bool          // the probe for Hung is under way
	Left      bool          // the host left gossip deliberately
	DownFor   time.Duration // how long gossip has called it failed or left; known also from before the leader led
	Reported  bool          // whether it has reported to this leader at all
	ReportAge time.Duration // since its last report, or since this leader took office; scaled to a heartbeat of two seconds
	Labels    map[string]string
	CPU       float64 // cores
	Memory    int64   // bytes
	PortMin   int
	PortMax   int
	Ports     []int  // ports that cannot be assigned: found taken by something else, never by the copy they are assigned to
	CanUser   bool   // whether it can run copies as another user (root)
	Boot      string // the kernel's boot id
	// Joining says that the host has just been enrolled, and has yet to gossip or to report. It
	// counts as Alive meanwhile.
	Joining bool `json:"-"`
	// Disk is the reason why the host's disk rejects writes, or "". Such a host gets no new
	// copies. Snapshot files omit the field, because the first release could not read them
	// otherwise.
	Disk string `json:"-"`
	// Cordon is the cause for which the host has taken itself out of service.
	Cordon Cordon `json:"-"`
	// Unreachable is set while no host that has tried can connect to it. Its cordon follows from that.
	Unreachable bool `json:"-"`
	// Undeclared lists the apps that have data there outside of volumes; only while the host is cordoned.
	Undeclared []string `json:"-"`
	// Misses lists the hosts that it cannot connect to.
	Misses []MissedHost `json:"-"`
	// LevelsBehind is Level minus the level of its agent; 0: the agent is of this level, a later
	// one, or unknown. See UnknownFeature.
	LevelsBehind uint `json:"-"`
	// NoServices says that its agent is of an earlier release or has services = "off". It can
	// fill no references, and does not wait for the apps in after.
	NoServices bool `json:"-"`
	// NoImages says that it cannot run images. ImageArch is the architecture of those that it
	// runs; empty: unknown, as in a snapshot file.
	NoImages  bool   `json:"-"`
	ImageArch string `json:"-"`
	// NoNetwork says why it cannot give a copy a network of its own; empty: it can.
	NoNetwork NoNetwork `json:"-"`
	// Paths says which of its paths copies may mount; nil: unknown, as in a snapshot file.
	Paths *HostPathsObs `json:"-"`
	// Settings is nil for a host that takes no host blocks. OwnLabels are Labels without the declared ones.
	Settings  *SettingsReport   `json:"-"`
	OwnLabels map[string]string `json:"-"`
	// Restic reports whether restic is installed, which backups need.
	Restic bool `json:"-"`
	// Maintenance is nil for an agent of an earlier release.
	Maintenance *MaintenanceReport `json:"-"`
	// Transfers holds the progress of incoming transfers, by Transfer.ID.
	Transfers map[uint64]TransferObs `json:"-"`
	// Checkpoints are those that the host has not yet seen in its assignments.
	Checkpoints []CopyCheckpoint `json:"-"`
	// Lineages and Rests describe the data in the directories of its copies.
	Lineages []CopyLineage `json:"-"`
	Rests    []CopyRest    `json:"-"`
	// Kept includes the data of its copies that are not placed.
	Kept []KeptData `json:"-"`
	// Free is about how many bytes are free beside the data of its copies; 0: not known.
	Free int64 `json:"-"`
	// Mirrors are those that the host holds.
	Mirrors map[CopyKey]MirrorObs `json:"-"`
	// Backups are those that the host makes as the home.
	Backups map[CopyKey]BackupObs `json:"-"`
	// Ingress reports whether its ingress answers.
	Ingress bool `json:"-"`
	// Trials holds the counts of its ingress for each app with App.CountsErrors.
	Trials map[string]TrialObs `json:"-"`
	// WellFor is how long this leader has seen the host healthy without a break. It restarts
	// with each new leader.
	WellFor time.Duration
	Slice   uint64     // index of the assignments that the last report is based on
	Stages  []StageObs // of staged reflexes that it has
	Wants   []string   // addresses that it would take over, as leases name them
	// OwnsAddress says that the host has the address of the ingress as its own.
	OwnsAddress bool `json:"-"`
	// Copies is every copy the host has, from its first report on: one that is
	// missing here has no process there.
	Copies map[CopyKey]CopyObs
}

// Reports reports whether the host's last report is recent enough to describe it now.
func (o HostObs) Reports() bool { return o.Reported && o.ReportAge < MissedReport }

// Runs returns a copy as the host has it now. It reports false if the host lacks the copy, or if the
// host's state is unknown: Copies then holds an old report.
func (o HostObs) Runs(key CopyKey) (CopyObs, bool) {
	if c, ok := o.Copies[key]; ok && o.Alive && o.Reports() {
		return c, true
	}
	return CopyObs{}, false
}

// NoNetwork is a reason why a host cannot give a copy a network of its own.
type NoNetwork string

// The values of NoNetwork, as users read them. A host of an earlier release has LevelsBehind.
const (
	NoNetworkServices NoNetwork = "its service addresses do not use the kernel; run ganglion services there"
	NoNetworkIPv6     NoNetwork = "it advertises an IPv6 address"
)

// CopyObs is a copy as its host reports it. A stopped copy may be left out or
// reported as stopped.
type CopyObs struct {
	Version    string
	Generation uint64 // of the placement that the copy runs, or is being brought to
	State      CopyState
	Ready      bool
	ReadyFor   time.Duration
	UnreadyFor time.Duration // since it was last ready, or else first worked on; 0: not known, Age stands in, and a short lapse of an old copy may look like a failure to become ready
	Age        time.Duration // since the host first worked on this generation
	BestReady  time.Duration // its longest stretch of being ready, the present one included; 0: not known
	Failed     bool          // this generation cannot work as it is: bad binary, limit of restarts reached, unhealthy past its grace
	Why        string
	// LapsedAfter is how long this generation had been ready before it exited or failed its
	// checks. It is the longest such time, or 0 if the host remembers none.
	LapsedAfter time.Duration
	LapsedWhy   string
	Done        uint64 // the last generation that ran to completion; 0: none

	Smoke    uint64     // of the Assignment whose smoke checks were last begun; 0: none
	SmokeEnd SmokeState // how they ended; empty: they run
	SmokeWhy string     // why they failed

	Restarts int // within the generation
	// SlowStart is set while a copy with Assignment.MayMigrate runs on, although a check has failed too often.
	SlowStart bool `json:"-"`
	// Selected is empty unless the copy is ready.
	Selected Selection `json:"-"`

	// For Status alone.
	Crashes int `json:"-"` // see CopyStatus
	Pid     int
	Since   time.Time
	Addr    netip.Addr `json:"-"` // of a copy with a network of its own
	// OutOfMemory and MemoryLimit are those of CopyStatus.
	OutOfMemory bool  `json:"-"`
	MemoryLimit int64 `json:"-"`

	// DataBytes is the size of the copy's volumes, and DataWritten the time of the last write;
	// zero: unknown. Snapshot files omit both, like HostObs.Disk.
	DataBytes   int64     `json:"-"`
	DataWritten time.Time `json:"-"`
}

// SmokeState is how the smoke checks of a copy ended.
type SmokeState string

// The ends of smoke checks. Why they failed is in CopyObs.SmokeWhy.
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
	Has     bool   `json:"has,omitempty"`     // the host has a target of the reflex
	Trouble string `json:"trouble,omitempty"` // the problem with the reflex on this host
	// Repairing is set from just before a local repair until a minute after it. The log has no record of one.
	Repairing bool `json:"repairing,omitempty"`
}

// MissedReport is the HostObs.ReportAge at which a host counts as silent.
const MissedReport = 5 * time.Second
