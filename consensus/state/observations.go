package state

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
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
	// GateShut is true while automatic failover is suspended because too many hosts look unhealthy at once. This circuit
	// breaker is called the failure gate. CalmFor is how long the number of unhealthy hosts has been acceptable; failover
	// resumes after two minutes of that. Followers track both values too, so that they survive a change of leader.
	GateShut bool
	CalmFor  time.Duration
	// Leases holds the observation of each lease, by app. A missing lease counts as just
	// renewed.
	Leases map[string]LeaseObs
	Timers Timers // timers for newly granted leases; zero means the defaults
	// Waited says how long, at least, each blocked rollout has waited for free capacity. The key is the log index at which
	// the wait began. A missing entry counts as 0.
	Waited map[uint64]time.Duration
	// Moved says how long ago, at least, each recent rebalancing move began. The key is the move's log index. A missing
	// entry counts as 0.
	Moved map[uint64]time.Duration
	// Repaid holds the ids of the grants that are too old to count against the rate limit on automatic actions.
	Repaid []uint64
	// Freeze lists the frozen apps.
	Freeze Freeze
	// Leader is the host that leads; empty: not known.
	Leader string
	// Staged says how long ago, at least, each step in the staged rollout of a reflex rule took place. The key is the step's
	// log index. A missing entry counts as 0.
	Staged map[uint64]time.Duration
	// Spent says how long ago, at least, live programs made each of their recent changes. It serves to
	// rate-limit them. The key is the change's log index. A missing entry counts as 0.
	Spent map[uint64]time.Duration `json:"-"`
	// Maintained is how long, at least, the rolling reboot or upgrade has gone without progress. The count restarts after an
	// operator's freeze of automatic actions.
	Maintained time.Duration `json:"-"`
	// Voters holds, by host, whether each voter answers the leader.
	Voters map[string]bool `json:"-"`
	// Taken holds the copies that may go down at any moment, because the leader has allowed a self-healing rule to stop
	// them. TakenUnknown is true shortly after an election, while the previous leader's permissions may still be in use.
	Taken        map[topology.CopyKey]bool `json:"-"`
	TakenUnknown bool                      `json:"-"`
	// Programs describes the programs in the packages of apps. It is nil unless the hosts differ in their architecture.
	Programs map[PackagedProgram]ProgramObs `json:"-"`
	// Lacks holds, by host, the recent answers about needs that some host does not meet.
	Lacks map[Needs]map[string]Lack `json:"-"`
}

// HostObs is the leader's observation of one host. A host unknown to gossip is not Alive, and its ReportAge counts from
// the start of the leader's term. Ages use the leader's monotonic clock.
type HostObs struct {
	// The facts of the host's last report.
	HostFacts
	DataFacts `json:"-"`
	ReflexFacts

	Alive    bool          // whether gossip lists the host as alive
	Suspect  bool          // gossip suspects a failure
	Hung     bool          // gossip has lost the host, but its kernel still answers: only the agent hangs
	Asking   bool          // whether the probe that detects a hung agent is still running
	Left     bool          // the host left gossip deliberately
	DownFor  time.Duration // how long gossip has listed it as failed or left, also before this leader's term
	Reported bool          // whether it has reported to this leader at all
	// ReportAge is the time since the host's last report, or since this leader took over. It is normalised so that each
	// missed heartbeat counts as 2 s, whatever the real interval.
	ReportAge time.Duration
	// Joining is set if the host has just been enrolled, and has yet to appear in gossip or to report. It counts as
	// Alive meanwhile.
	Joining bool `json:"-"`
	// Cordon is the cause for which the host has taken itself out of service.
	Cordon topology.Cordon `json:"-"`
	// CordonedFor is how long this leader has seen the present cause of the cordon.
	CordonedFor time.Duration `json:"-"`
	// Unmeasured is set while a host with a full disk has not measured the files of its copies since its cordon began.
	Unmeasured bool `json:"-"`
	// NoAgent is set if gossip has lost the host, and its kernel refuses connections to the agent. Its copies may run on.
	NoAgent bool `json:"-"`
	// Unreachable is set while every host that has tried fails to connect to this host. The host is then cordoned.
	Unreachable bool `json:"-"`
	// Undeclared lists the apps that have data outside of volumes on this host. It is set only while the host is
	// cordoned.
	Undeclared []string `json:"-"`
	// Files lists the copies that have files in their directory on this host, also those that are no longer placed there.
	Files map[topology.CopyKey]bool `json:"-"`
	// Misses lists the hosts that this host cannot connect to.
	Misses []MissedHost `json:"-"`
	// LevelsBehind says how much older the host's agent is than this binary, counted in mesh levels. It is 0 if the agent
	// is as new, newer, or of unknown age.
	LevelsBehind uint `json:"-"`
	// NoServices is true if the host has no service discovery, because it has services = "off". Such a
	// host cannot resolve the addresses of other apps, or delay an app until its dependencies are up.
	NoServices bool `json:"-"`
	// Arch is the host's architecture, or empty if that is unknown.
	Arch string `json:"-"`
	// NoImages is set if the host has reported that it cannot run container images.
	NoImages bool `json:"-"`
	// NoNetwork explains why the host cannot give a copy its own network. It is empty if the host can.
	NoNetwork NoNetwork `json:"-"`
	// Paths describes the host paths that copies may mount. It is nil if they are unknown, as in a snapshot file.
	Paths *HostPathsObs `json:"-"`
	// OwnLabels holds only the labels that come from the host itself, without the centrally declared ones.
	OwnLabels map[string]string `json:"-"`
	// Transfers holds the progress of incoming transfers, by Transfer.ID.
	Transfers map[uint64]TransferObs `json:"-"`
	// Mirrors holds the state of the mirrors that the host keeps for other hosts.
	Mirrors map[topology.CopyKey]MirrorObs `json:"-"`
	// Backups holds the state of the backups that the host makes of its own copies.
	Backups map[topology.CopyKey]BackupObs `json:"-"`
	// Ingress reports whether the host's ingress answers requests.
	Ingress bool `json:"-"`
	// Trials holds the request counts of the host's ingress, for each app whose rollout is judged by its error rate; see
	// App.RolloutWatchesErrorRate and RolloutComparesVersions.
	Trials map[string]TrialObs `json:"-"`
	// WellFor is how long this leader has seen the host healthy without a break. It restarts
	// with each new leader.
	WellFor time.Duration
	// OwnsAddress is set if the ingress's floating address is one of the host's own addresses.
	OwnsAddress bool `json:"-"`
	// Copies holds the state of every copy on the host. Even a host's first report is complete, so a copy that is missing
	// from it has no process there.
	Copies map[topology.CopyKey]CopyObs
}

// HasRecentReport returns true if the host's last status report is recent enough to rely on.
func (o HostObs) HasRecentReport() bool { return o.Reported && o.ReportAge < MissedReport }

// Runs returns the current state of a copy on the host. The second result is false if the host lacks the copy, or if the
// host is not alive and reporting, so that its last report may be stale.
func (o HostObs) Runs(key topology.CopyKey) (CopyObs, bool) {
	if c, ok := o.Copies[key]; ok && o.Alive && o.HasRecentReport() {
		return c, true
	}
	return CopyObs{}, false
}

// NoNetwork is a reason why a host cannot give a copy a network of its own.
type NoNetwork string

// The reasons, worded for users. There is no value for an agent that is too old, because the general check of agent versions
// covers that case.
const (
	NoNetworkServices NoNetwork = "its service addresses do not use the kernel; run ganglion services there"
	NoNetworkIPv6     NoNetwork = "it advertises an IPv6 address"
)

// CopyObs is a copy as its host reports it. A stopped copy may be left out or
// reported as stopped.
type CopyObs struct {
	CopyFacts

	ReadyFor time.Duration
	// UnreadyFor is the time since the copy was last ready, or since it began starting. If it is 0, the planner falls back
	// to the copy's age, which can make a brief outage look like a failed start.
	UnreadyFor time.Duration
	Age        time.Duration // time since the host began working on this generation
	BestReady  time.Duration // the longest time that the copy has stayed ready, up to now; 0 if unknown
	// LapsedAfter is how long the copy stayed ready before it exited or failed its checks. If that has happened several
	// times in this generation, it is the longest of those periods. It is 0 if the host knows of no such failure.
	LapsedAfter time.Duration

	Since time.Time // used only for status output
	// DataWritten is the time of the last write to the copy's volumes, or zero if it is unknown.
	DataWritten time.Time `json:"-"`
}

// SmokeState is how the smoke checks of a copy ended.
type SmokeState string

// The outcomes of smoke checks. CopyFacts.SmokeWhy has the reason for a failure.
const (
	SmokePassed SmokeState = "passed"
	SmokeFailed SmokeState = "failed"
)

// IsStopped reports whether a copy has stopped for good. A failed copy may still be retried.
func (o CopyObs) IsStopped() bool { return o.State == topology.CopyStopped }

// Completed reports whether a generation of the copy has ended with success, and is not started again.
func (o CopyObs) Completed(generation uint64) bool {
	return o.IsStopped() && o.Done != 0 && o.Done == generation && o.Generation == generation
}

// StageObs is a host's report on a new or changed self-healing rule (a reflex) during its gradual rollout.
type StageObs struct {
	Rule    string `json:"rule"`
	Begun   uint64 `json:"begun"`
	Has     bool   `json:"has,omitempty"`     // whether the rule applies to anything on this host
	Trouble string `json:"trouble,omitempty"` // what went wrong with the rule on this host, if anything
	// Repairing is true while the rule runs a repair command that needs no approval from the leader, and for a minute
	// afterwards. Such repairs are not in the Raft log, so the leader learns of them only here.
	Repairing bool `json:"repairing,omitempty"`
}

// MissedReport is the HostObs.ReportAge at which a host counts as silent.
const MissedReport = 5 * time.Second
