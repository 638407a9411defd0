package topology

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// AppState is the state of an app in one word.
type AppState string

// The states of an app.
const (
	AppPending  AppState = "pending"  // its copies have never all been healthy
	AppRolling  AppState = "rolling"  // a change of version or a restart is under way
	AppSteady   AppState = "steady"   // the app runs as declared
	AppDegraded AppState = "degraded" // some copies are not healthy
	AppHeld     AppState = "held"     // a change failed and was halted
	AppStopped  AppState = "stopped"  // a user has stopped the app
)

// AppStatus is the status of an app.
type AppStatus struct {
	App     string       `json:"app"`
	Kind    string       `json:"kind"`
	Version string       `json:"version"` // the currently declared version
	State   AppState     `json:"state"`
	Why     string       `json:"why,omitempty"`
	Want    int          `json:"want"`
	Ready   int          `json:"ready"`
	Copies  []CopyStatus `json:"copies"`
	Rollout Rollout      `json:"rollout,omitzero"` // the rollout that is under way, or else the last one
	Frozen  bool         `json:"frozen,omitempty"`

	// Created distinguishes the app from a deleted app of the same name. The app that was declared later has the higher
	// number.
	Created uint64 `json:"created,omitempty"`
	// Set names the set of apps that this app was applied with, such as a Compose project. ServiceName is the app's name
	// within that set, if it declares one.
	Set         string `json:"set,omitempty"`
	ServiceName string `json:"service_name,omitempty"`
	// AwaitsData is set while the app is stopped until apply --copy-data has copied its files.
	AwaitsData bool `json:"awaits_data,omitempty"`

	// FailedCopy names the copy that Rollout.Reason is about. WhyCopy names the copy that the Why field is about. Each is
	// empty if there is no such copy.
	FailedCopy string `json:"failed_copy,omitempty"`
	WhyCopy    string `json:"why_copy,omitempty"`

	// AwaitedJob is the job that must succeed before any copy gets Version.
	AwaitedJob string `json:"awaited_job,omitempty"`
	// Migrated is set while the version restored by a rollback fails too, possibly because the failed version
	// (Rollout.Failed) has migrated the data.
	Migrated bool `json:"migrated,omitempty"`
	// Ahead is set after this app was rolled back. It lists the other apps of the same apply that keep their new
	// versions.
	Ahead []string `json:"ahead,omitempty"`
	// Needs lists the apps that this one refers to or starts after.
	Needs []string `json:"needs,omitempty"`
	// OneHost names the host that runs all copies of the app, if there are several and rebalancing would spread them.
	OneHost string `json:"one_host,omitempty"`

	// Quorum is set for an app with peers and update.min_ready.
	Quorum *QuorumStatus `json:"quorum,omitempty"`
	// Peers is set if each copy of the app has its own service address (a port with peers = true).
	Peers bool `json:"peers,omitempty"`

	// Group is set if the app runs on one host with other apps.
	Group *GroupStatus `json:"group,omitempty"`

	// Live is set if a live program manages the app.
	Live *AppLive `json:"live,omitempty"`

	// Service is the app's fixed address; nil for an app on the host's network without ports.
	Service *ServiceStatus `json:"service,omitempty"`
	// Routes lists the app's routes through the ingress.
	Routes []RouteStatus `json:"routes,omitempty"`
	// Failing is set while most requests to a version fail at an ingress.
	Failing *Failing `json:"failing,omitempty"`
	// Served is set if most recent requests through an ingress have succeeded. Only the leader knows it.
	Served bool `json:"-"`
	// UnreachableFrom lists the hosts that cannot connect to any ready copy.
	UnreachableFrom []string `json:"unreachable_from,omitempty"`
	// Notes describes restrictions on connections from or to the app.
	Notes []string `json:"notes,omitempty"`

	Next    time.Time  `json:"next,omitzero"`     // when the next run of a schedule is due
	Last    *RunStatus `json:"last,omitempty"`    // how the last run of a job ended
	Began   time.Time  `json:"began,omitzero"`    // when the job's current run began
	Skipped int        `json:"skipped,omitempty"` // scheduled runs skipped because the current run is still going; at most 1000
	// FailedRuns counts the last runs of a job that have failed in a row.
	FailedRuns int `json:"failed_runs,omitempty"`

	Data []CopyData `json:"data,omitempty"` // the state of each copy's data, if the app has volumes
	// Undeclared lists large data outside of volumes, which a move leaves behind.
	Undeclared []AppData `json:"undeclared,omitempty"`

	// Stale is set if no leader gave this status. It may lack changes and copies.
	Stale bool `json:"stale,omitempty"`
}

// Failing counts the requests to a version since most of them began to fail.
type Failing struct {
	Version  string   `json:"version"`
	Seconds  int      `json:"seconds"` // time from the first failure to the last
	Requests uint64   `json:"requests"`
	Failed   uint64   `json:"failed"`          // requests that got a 5xx status or hung
	Hung     uint64   `json:"hung,omitempty"`  // requests that got no answer
	Hosts    []string `json:"hosts,omitempty"` // the hosts whose ingress counted the requests
}

// AllDone reports whether each copy of the app is Done.
func (st AppStatus) AllDone() bool {
	return len(st.Copies) > 0 && !slices.ContainsFunc(st.Copies, func(c CopyStatus) bool { return !c.Done })
}

// Needed returns the first copy that update.min_ready keeps running, followed by the reason, or "" if there is none.
func (st AppStatus) Needed() string {
	for _, c := range st.Copies {
		if c.Needed != "" {
			return c.ID + " " + c.Needed
		}
	}
	return ""
}

// AppLive describes the live program that owns an app: its last change of the app, and the changes that are held back.
type AppLive struct {
	Set    string `json:"set"`
	Paused bool   `json:"paused,omitempty"`
	Last   string `json:"last,omitempty"`  // the program's last change to the app, as text; see LiveChange.String
	Holds  []Hold `json:"holds,omitempty"` // why the program's output is held back, for this app or as a whole
}

// Hold is a reason why the mesh does not apply the output of a live program, or a part of that output.
type Hold struct {
	Kind HoldKind `json:"kind"`
	App  string   `json:"app,omitempty"` // the affected app; empty if the program's whole output is held back
	Why  string   `json:"why"`
}

// HoldKind is the kind of a Hold.
type HoldKind string

// The reasons for holding back a live program's output that need no attention. They end by themselves, or when a trouble of
// the mesh ends.
const (
	HoldStarting HoldKind = "starting" // the program has not run yet, or its values have yet to be measured
	HoldPace     HoldKind = "pace"     // the program's last change is too recent
	HoldLowering HoldKind = "lowering" // a scale-down waits for the LowerAfter delay, or for reliable load figures
	HoldFrozen   HoldKind = "frozen"
	HoldGate     HoldKind = "gate"
	HoldLostHost HoldKind = "lost_host" // an app to be removed has data on a lost host
)

// The reasons for holding back a live program's output that need a person's attention. They are reported as troubles.
const (
	HoldFailed     HoldKind = "failed" // the program has failed, or the mesh rejects its output
	HoldMissing    HoldKind = "missing"
	HoldFlips      HoldKind = "flips"
	HoldLimit      HoldKind = "limit"
	HoldApproval   HoldKind = "approval"
	HoldRolledBack HoldKind = "rolled_back" // the program's change was rolled back, or its rollout is held
)

// Trouble reports whether a person should look at the hold.
func (h Hold) Trouble() bool {
	return h.Kind == HoldFailed || h.Kind == HoldMissing || h.Kind == HoldFlips || h.Kind == HoldLimit || h.Kind == HoldApproval || h.Kind == HoldRolledBack
}

// Approvable reports whether ganglion live approve lifts the hold.
func (h Hold) Approvable() bool {
	return h.Kind == HoldLowering || h.Kind == HoldFlips || h.Kind == HoldLimit || h.Kind == HoldApproval
}

// ServiceStatus is the service address of an app.
type ServiceStatus struct {
	Name  string         `json:"name"`  // the app's DNS name, such as web.main.internal
	Addr  string         `json:"addr"`  // the service address on hosts that advertise an IPv4 address
	Addr6 string         `json:"addr6"` // the service address on hosts that advertise an IPv6 address
	Ports map[string]int `json:"ports"`
	// Published maps each published port to its address on every host. 0.0.0.0 stands for all addresses of the host.
	Published map[string]netip.AddrPort `json:"published,omitempty"`
	Counts    map[string]int            `json:"counts,omitempty"` // number of ports in each port range, by port name

	Service  string                    `json:"service,omitempty"` // Service and Networks are copied from the app's declaration
	Networks map[string]intent.Network `json:"networks,omitempty"`

	Selected []string     `json:"selected,omitempty"` // the ports whose connections go only to copies that a check selects
	Peers    []PeerStatus `json:"peers,omitempty"`    // the name and address of each copy, indexed by copy number

	Of map[string]string `json:"of,omitempty"` // for each port declared with "of", the name of the port that it refers to
	// UnselectedSince is the time since which some port has had no selected copy; see AppStatus.UnselectedPorts. It is never
	// earlier than the last leader election.
	UnselectedSince time.Time `json:"unselected_since,omitzero"`
}

// UnselectedPorts returns the ports for which no copy is selected, although a copy is ready.
func (st AppStatus) UnselectedPorts() []string {
	if st.Service == nil || st.Ready == 0 || st.Want == 0 || st.State == AppStopped {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(st.Service.Selected), func(port string) bool {
		return slices.ContainsFunc(st.Copies, func(c CopyStatus) bool { return c.Role != RoleStandby && slices.Contains(c.Selected, port) })
	})
}

// CopyStatus is the status of a copy. The agent on the copy's host has the most current Addr, Pid, Restarts and Since.
type CopyStatus struct {
	ID       string         `json:"id"`
	Host     string         `json:"host"`
	Addr     string         `json:"addr"` // IP address at which the copy listens: the host's, or the copy's own
	Version  string         `json:"version"`
	State    CopyState      `json:"state"`
	Ready    bool           `json:"ready"`
	Done     bool           `json:"done,omitempty"` // it has exited with 0, and its app has restart.on = "failure"
	Pid      int            `json:"pid"`
	Restarts int            `json:"restarts"`
	Token    uint64         `json:"token"` // fencing token of the lease, if the app is a singleton
	Since    time.Time      `json:"since,omitzero"`
	Ports    map[string]int `json:"ports"`
	Why      string         `json:"why"`
	Role     CopyRole       `json:"role,omitempty"`
	HostNote string         `json:"host_note,omitempty"` // a problem that impairs the copy's host
	// Network is run.network of the running version, or empty for the host's network. If Network is set, HostAddr holds
	// the host's address.
	Network  string `json:"network,omitempty"`
	HostAddr string `json:"host_addr,omitempty"`
	// NoPlace is the reason why no host runs the copy; the app continues without it. WaitsFor names a host that would run
	// the copy but is down or drained, if any. HadPlace is true if the copy was placed before, for example on a removed
	// host.
	NoPlace  string `json:"no_place,omitempty"`
	WaitsFor string `json:"waits_for,omitempty"`
	HadPlace bool   `json:"had_place,omitempty"`
	// DataWait is the part of Why which explains that the copy waits for the host that has its data.
	DataWait string `json:"data_wait,omitempty"`
	// Stays is why the copy cannot leave its host, which is draining.
	Stays string `json:"stays,omitempty"`
	// Needed is why update.min_ready keeps the copy from being changed, moved or stopped.
	Needed string `json:"needed,omitempty"`
	// OutOfMemory is true if the copy's last exit was an out-of-memory kill. It stays true while the restarted process runs.
	// MemoryLimit is the limit that the copy reached, in bytes, or 0 if the host had no memory left.
	OutOfMemory bool  `json:"out_of_memory,omitempty"`
	MemoryLimit int64 `json:"memory_limit,omitempty"`
	// SlowStart is true if the copy has not passed its first check in time, but keeps running because it may be
	// migrating data.
	SlowStart bool `json:"slow_start,omitempty"`
	// Selected lists the ports for which a check has selected this copy to get the connections.
	Selected []string `json:"selected,omitempty"`
	// Crashes counts the copy's recent exits and restarts after failed checks. It is set only if there were several.
	Crashes int `json:"crashes,omitempty"`
	// LeftOutBy lists the hosts whose ingress has stopped sending requests to this copy, because it fails them while
	// the app's other copies do not.
	LeftOutBy []string `json:"left_out_by,omitempty"`
}

// SetHostAddr records the address of the copy's host.
func (c *CopyStatus) SetHostAddr(addr string) {
	if c.Network == "" {
		c.Addr = addr
	} else {
		c.HostAddr = addr
	}
}

// SetOwnAddr records the address of a copy with a network of its own, if it is valid.
func (c *CopyStatus) SetOwnAddr(addr netip.Addr) {
	if addr.IsValid() {
		c.Network, c.Addr = intent.NetworkOwn, addr.String()
	}
}

// PublishedAt returns the address at which the host of a copy publishes a port. It is not valid if
// the port is not published. s may be nil.
func (s *ServiceStatus) PublishedAt(c CopyStatus, port string) netip.AddrPort {
	if s == nil || c.Network != intent.NetworkOwn {
		return netip.AddrPort{}
	}
	at := s.Published[port]
	if at.Addr().IsUnspecified() {
		host, _ := netip.ParseAddr(c.HostAddr)
		return netip.AddrPortFrom(host, at.Port())
	}
	return at
}

// CopyRole is the purpose of an extra copy that an app has during an update.
type CopyRole string

// The roles of copies beyond the count.
const (
	RoleSurge   CopyRole = "surge"   // the copy serves traffic while another copy is being updated
	RoleStandby CopyRole = "standby" // in the idle set of a blue-green update
)

// CopyReason formats a copy's name, host and problem as one line, for rollouts and statuses alike. The format of the
// line's beginning must not change: Rollout.Reason stores it, and is the state's only record of which copy failed.
func CopyReason(id, host, why string) string {
	if host == "" {
		return id + ": " + why
	}
	return fmt.Sprintf("%s on %s: %s", id, host, why)
}

// MuchData is the size of STATE_DIR, in bytes, at which an app without volumes gets a warning
// that a move leaves the data behind.
const MuchData = 1_000_000

// CopyData describes the data of a copy with volumes.
type CopyData struct {
	Copy    string    `json:"copy"`
	Host    string    `json:"host"`
	Bytes   int64     `json:"bytes,omitempty"`  // size of the data in the host's last report; 0 if empty or unknown
	Written time.Time `json:"written,omitzero"` // time of the last write, by the host's clock
	// OlderHost is the host that has the copy's earlier data. Emptied is the time at which the copy started without
	// that data.
	OlderHost string    `json:"older_host,omitempty"`
	Emptied   time.Time `json:"emptied,omitzero"`
	Moving    *Moving   `json:"moving,omitempty"`
	Stayed    string    `json:"stayed,omitempty"` // why the last move of the copy did not take place
	// RestoreFailed is set if the copy's last restore of a backup failed, and no user has dismissed the warning.
	RestoreFailed bool `json:"restore_failed,omitempty"`
	// Loss is why the copy may have lost writes in the last 7 days.
	Loss string `json:"loss,omitempty"`
	// Number is an id that changes when the copy's data is replaced or moves to another host.
	Number  uint64  `json:"number,omitempty"`
	Lineage Lineage `json:"lineage,omitempty"`
	Missing bool    `json:"missing,omitempty"` // a volume is gone from its host
	// Kept is the best unused data directory for a copy whose own data is missing or unreachable. If the copy may have lost
	// writes, it is the directory that may contain them.
	Kept *KeptData `json:"kept,omitempty"`
	// Client is set if the copy only makes dumps of another app's data, and has no data itself.
	Client bool `json:"client,omitempty"`
	// Returns is set if the load of a dump has failed, and the copy is about to return to its former data.
	Returns bool `json:"returns,omitempty"`

	Mirror *MirrorStatus `json:"mirror,omitempty"` // nil: the app declares none
	Backup *BackupStatus `json:"backup,omitempty"`
}

// Moving is the progress of a data transfer.
type Moving struct {
	To      string `json:"to"`
	Bytes   int64  `json:"bytes"` // copied so far
	Total   int64  `json:"total"`
	Stopped bool   `json:"stopped"`        // the copy has stopped; its last writes are being copied
	Why     string `json:"why,omitempty"`  // why the transfer is stalled
	From    string `json:"from,omitempty"` // in a recovery, the mirror or backup that the data comes from
}

// RunStatus is how a run of a job ended. Its times are those of the leader's
// clock.
type RunStatus struct {
	Outcome RunOutcome `json:"outcome"`
	Version string     `json:"version"`
	Host    string     `json:"host,omitempty"` // the host on which the run ended
	Due     time.Time  `json:"due,omitzero"`   // the scheduled time; zero if a user requested the run
	Began   time.Time  `json:"began,omitzero"`
	Ended   time.Time  `json:"ended,omitzero"`
	Why     string     `json:"why,omitempty"`
	Index   uint64     `json:"index,omitempty"` // log index at which the run began, which is later than that of its request
}

// AheadReason returns the message that lists the apps in AppStatus.Ahead.
func AheadReason(apps []string) string {
	return "these apps of the same apply keep their new versions: " + strings.Join(apps, ", ")
}
