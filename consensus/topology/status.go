package topology

import (
	"net/netip"
	"slices"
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
	AppStopped  AppState = "stopped"  // a user has stopped the app, or each of its copies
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

	// Orphans lists the copies that were taken from a host, and may still run there. While the app has copies to run, it
	// lists only those whose hosts do not answer.
	Orphans []CopyStatus `json:"orphans,omitempty"`

	// Created distinguishes the app from a deleted app of the same name. The app that was declared later has the higher
	// number.
	Created uint64 `json:"created,omitempty"`
	// Set names the set of apps that this app was applied with, such as a Compose project. ServiceName is the app's name
	// within that set, if it declares one.
	Set         string `json:"set,omitempty"`
	ServiceName string `json:"service_name,omitempty"`
	// Release is the present release of the app's project.
	Release Release `json:"release,omitzero"`
	// FailsRelease is set if that release has failed, and this app is a cause.
	FailsRelease bool `json:"fails_release,omitempty"`
	// AwaitsData is set while the app is stopped until apply --copy-data has copied its files.
	AwaitsData bool `json:"awaits_data,omitempty"`

	// FailedCopy names the copy that Rollout.Reason is about. WhyCopy names the copy that the Why field is about. Each is
	// empty if there is no such copy.
	FailedCopy string `json:"failed_copy,omitempty"`
	WhyCopy    string `json:"why_copy,omitempty"`

	// FailedMove is set if a copy has failed to start on the host to which the last move or drain brought it.
	FailedMove *Unfit `json:"failed_move,omitempty"`

	// AwaitedJob names a job, such as a schema migration, that must succeed before the rollout of the new version can start.
	AwaitedJob string `json:"awaited_job,omitempty"`
	// Migrated is set while the version restored by a rollback fails too, possibly because the failed version
	// (Rollout.Failed) has migrated the data.
	Migrated bool `json:"migrated,omitempty"`
	// ChangedData names the ways on for an update that is held, and whose failed version may have changed the data. Why ends
	// with this text.
	ChangedData string `json:"changed_data,omitempty"`
	// NoRollback is why the leader would refuse to roll a held app back.
	NoRollback string `json:"no_rollback,omitempty"`
	// Ahead is set after this app was rolled back. It lists the other apps of the same apply that keep their new
	// versions.
	Ahead []string `json:"ahead,omitempty"`
	// Needs lists the apps that this one refers to or starts after.
	Needs []string `json:"needs,omitempty"`
	// OneHost warns that the app has several copies, but that they all run on the host named here. It is set only if
	// rebalancing could spread them out.
	OneHost string `json:"one_host,omitempty"`

	// Quorum says how well a clustered app, such as etcd, would survive the loss of a host. It is set only if the app
	// declares both peers = true and update.min_ready.
	Quorum *QuorumStatus `json:"quorum,omitempty"`
	// Peers is set if each copy of the app has its own service address (a port with peers = true).
	Peers bool `json:"peers,omitempty"`

	// Group is set if the app runs on one host with other apps.
	Group *GroupStatus `json:"group,omitempty"`

	// Live is set if the app is managed by a live program rather than by hand.
	Live *AppLive `json:"live,omitempty"`

	// Service is the app's fixed address; nil for an app on the host's network without ports.
	Service *ServiceStatus `json:"service,omitempty"`
	// Routes lists the app's routes through the ingress.
	Routes []RouteStatus `json:"routes,omitempty"`
	// Failing is set while most requests to a version fail at an ingress.
	Failing *Failing `json:"failing,omitempty"`
	// Served is true if the majority of the requests that an ingress has lately sent to the app have succeeded. Only the
	// leader knows this.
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
	// NewMountHome is a mounted path of the host that gives a copy a home, in an app that was declared before mounts did that.
	NewMountHome string `json:"new_mount_home,omitempty"`
	// ExposedTo is a worker that may get the app's secrets or volumes, in an app that was declared before it had to allow that.
	ExposedTo string `json:"exposed_to,omitempty"`
	// KeptOpen lists the ports and routes that admit every client, because they were declared before private was the default.
	KeptOpen KeptOpen `json:"kept_open,omitzero"`
	// KeptHostNetwork is set if the app's image is on the host's network, because that was the default when it was declared.
	KeptHostNetwork bool `json:"kept_host_network,omitempty"`
	// WithoutBackup lists the app's volumes and written directories of hosts that the backups of its project leave out.
	WithoutBackup []string `json:"without_backup,omitempty"`
	// Undeclared lists large data outside of volumes, which nothing protects.
	Undeclared []AppData `json:"undeclared,omitempty"`

	// Stale is set if no leader gave this status. It may lack changes and copies.
	Stale bool `json:"stale,omitempty"`
}

// Failing describes an ongoing outage, in which most requests to one version of an app fail. The counts cover the time since
// the outage began.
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

// Needed returns a message about the first copy that cannot be stopped without violating update.min_ready. It returns "" if
// there is no such copy.
func (st AppStatus) Needed() string {
	for _, c := range st.Copies {
		if c.Needed != "" {
			return c.ID + " " + c.Needed
		}
	}
	return ""
}

// AppLive is the status of the live program that manages an app. It shows the program's
// last change, and why further ones are being held back.
type AppLive struct {
	Set    string `json:"set"`
	Paused bool   `json:"paused,omitempty"`
	Last   string `json:"last,omitempty"`  // description of the program's last change to the app
	Holds  []Hold `json:"holds,omitempty"` // why changes that the program wants are not being applied
}

// Hold explains why the mesh is not applying some or all of the changes that a live program, such as an autoscaler,
// asks for.
type Hold struct {
	Kind HoldKind `json:"kind"`
	App  string   `json:"app,omitempty"` // the app whose change is blocked; empty if all of the program's changes are
	Why  string   `json:"why"`
}

// HoldKind classifies the reasons why a live program's changes are not being applied.
type HoldKind string

// Harmless reasons for delaying a live program's changes. They raise no alert, because they pass with time, or when some other
// trouble of the mesh is resolved.
const (
	HoldStarting HoldKind = "starting" // the program has not run yet, or its input metrics are not available yet
	HoldPace     HoldKind = "pace"     // too little time has passed since the program's last change
	HoldLowering HoldKind = "lowering" // a scale-down waits for the LowerAfter delay, or for reliable load figures
	HoldFrozen   HoldKind = "frozen"
	HoldGate     HoldKind = "gate"
	HoldLostHost HoldKind = "lost_host" // an app to be removed has data on a lost host
)

// Reasons that block a live program's changes until someone intervenes. They are reported to users as troubles.
const (
	HoldFailed     HoldKind = "failed" // the program failed, or produced declarations that the mesh rejects
	HoldMissing    HoldKind = "missing"
	HoldFlips      HoldKind = "flips"
	HoldLimit      HoldKind = "limit"
	HoldApproval   HoldKind = "approval"
	HoldRolledBack HoldKind = "rolled_back" // the rollout of the program's change failed, and was rolled back or halted
)

// NeedsAttention reports whether the program is blocked for a reason that needs a person's attention.
func (h Hold) NeedsAttention() bool {
	return h.Kind == HoldFailed || h.Kind == HoldMissing || h.Kind == HoldFlips || h.Kind == HoldLimit || h.Kind == HoldApproval || h.Kind == HoldRolledBack
}

// Approvable reports whether an operator can let the blocked change through by running "ganglion live approve".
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

	Selected []string     `json:"selected,omitempty"` // ports served only by copies that pass a role check, such as the primary
	Peers    []PeerStatus `json:"peers,omitempty"`    // the name and address of each copy, indexed by copy number

	Of map[string]string `json:"of,omitempty"` // maps each alias port to the name of the port that it forwards to
	// UnselectedSince says since when a role-based port has had no copy to serve it, as when a database has no primary. The
	// time is never earlier than the mesh's last leader election.
	UnselectedSince time.Time `json:"unselected_since,omitzero"`
}

// UnselectedPorts returns the ports that nobody serves because no copy passes their role check, as when a database has no
// primary. It returns nil if no copy is ready at all.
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
	HostNote string         `json:"host_note,omitempty"` // a trouble that impairs the copy's host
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
	// DataWait is set if the copy is waiting for the host that has its data. It holds the message about that, which also
	// appears in the Why field.
	DataWait string `json:"data_wait,omitempty"`
	// Remedies is the end of Why that has the text of CopyData.Recovery, of the copy's own data or that of its group.
	Remedies string `json:"remedies,omitempty"`
	// Stays is why the copy cannot leave its host, which is draining.
	Stays string `json:"stays,omitempty"`
	// Returning is set while the copy goes back to its former host, after a failed move.
	Returning bool `json:"returning,omitempty"`
	// Needed is set if stopping, moving or updating this copy would violate update.min_ready. It holds the explanation.
	Needed string `json:"needed,omitempty"`
	// OutOfMemory is true if the copy's last exit was an out-of-memory kill. It stays true while the restarted process runs.
	// MemoryLimit is the limit that the copy reached, in bytes, or 0 if the host had no memory left.
	OutOfMemory bool  `json:"out_of_memory,omitempty"`
	MemoryLimit int64 `json:"memory_limit,omitempty"`
	// SlowStart is true if the copy has not passed its first check in time, but keeps running because it may be
	// migrating data.
	SlowStart bool `json:"slow_start,omitempty"`
	// GaveUp is true if the copy has failed, and its app says that it is never restarted.
	GaveUp bool `json:"gave_up,omitempty"`
	// StoppedBy is the reflex that keeps the copy stopped.
	StoppedBy string `json:"stopped_by,omitempty"`
	// Selected lists the role-based ports that this copy serves, for example because a health check found it to be the
	// primary.
	Selected []string `json:"selected,omitempty"`
	// Crashes is how often the copy has recently failed, either by exiting or by being restarted as unhealthy. It is 0
	// unless that has happened several times.
	Crashes int `json:"crashes,omitempty"`
	// LeftOutBy lists the hosts whose ingress has ejected this copy as an outlier. That happens when requests fail on this
	// copy but succeed on the app's other copies.
	LeftOutBy []string `json:"left_out_by,omitempty"`
	// Presumed is true if the copy presumably serves, although it does not count as ready: its host runs, but does not report.
	Presumed bool `json:"presumed,omitempty"`
	// Settling is true while the copy is ready, but has not yet been so for update.healthy_for since its last start.
	Settling bool `json:"settling,omitempty"`
	// Retrying is true if the copy has failed, and a later command starts it again.
	Retrying bool `json:"retrying,omitempty"`
	// Stop is set if the copy is not meant to run.
	Stop StopState `json:"stop,omitempty"`
}

// StopState says how far the stop of a copy has come.
type StopState string

// The states of a stop.
const (
	StopUnderWay    StopState = "under_way"
	StopConfirmed   StopState = "confirmed"   // the copy has no process
	StopUnconfirmed StopState = "unconfirmed" // the copy's host does not answer, so the copy may run on
)

// PublishedAt returns the address at which the host of a copy publishes a port. It is not valid if
// the port is not published. s may be nil.
func (s *ServiceStatus) PublishedAt(c CopyStatus, port string) netip.AddrPort {
	if s == nil || c.Network != intent.NetworkOwn {
		return netip.AddrPort{}
	}
	published := s.Published[port]
	if published.Addr().IsUnspecified() {
		host, _ := netip.ParseAddr(c.HostAddr)
		return netip.AddrPortFrom(host, published.Port())
	}
	return published
}

// CopyRole is the purpose of an extra copy that an app has during an update.
type CopyRole string

// The roles of copies beyond the count.
const (
	RoleSurge   CopyRole = "surge"   // the copy serves traffic while another copy is being updated
	RoleStandby CopyRole = "standby" // in the idle set of a blue-green update
)

// CopyData describes the data of a copy with volumes.
type CopyData struct {
	Copy    string    `json:"copy"`
	Host    string    `json:"host"`
	Bytes   int64     `json:"bytes,omitempty"`  // size of the data in the host's last report; 0 if empty or unknown
	Written time.Time `json:"written,omitzero"` // time of the last write, by the host's clock
	// OlderHost and Emptied are set if the copy was restarted with empty volumes. They say which host still has its previous
	// data, and when that restart happened.
	OlderHost string    `json:"older_host,omitempty"`
	Emptied   time.Time `json:"emptied,omitzero"`
	Moving    *Moving   `json:"moving,omitempty"`
	Stayed    string    `json:"stayed,omitempty"` // why the last move of the copy did not take place
	// RestoreFailed is set if the copy's last restore of a backup failed, and no user has dismissed the warning.
	RestoreFailed bool `json:"restore_failed,omitempty"`
	// Loss is why the copy may have lost writes in the last 7 days.
	Loss string `json:"loss,omitempty"`
	// FoundOlder is set with Loss if the host has found older files than the copy had, which no command or setting explains.
	FoundOlder bool `json:"found_older,omitempty"`
	// Number is an id that changes when the copy's data is replaced or moves to another host.
	Number  uint64  `json:"number,omitempty"`
	Lineage Lineage `json:"lineage,omitempty"`
	Missing bool    `json:"missing,omitempty"` // a volume is gone from its host
	// MissingVolume names the first volume that is gone.
	MissingVolume string `json:"missing_volume,omitempty"`
	// Stranded is set if the host with the data was removed, and the copy cannot start without that data.
	Stranded bool `json:"stranded,omitempty"`
	// Available is set if the host with the data is alive, and no volume is gone.
	Available bool `json:"available,omitempty"`
	// Kept suggests kept data that could help to recover this copy. It is set if
	// the copy's data is missing or unreachable, or if the directory may hold writes that the copy has lost.
	Kept *KeptData `json:"kept,omitempty"`
	// Recovery holds the ways to start the copy while its data is missing or out of reach. A leader of 0.6 does not set it.
	Recovery *Recovery `json:"recovery,omitempty"`
	// Stays is why the data could not leave its host in a drain. It is set only while that host is cordoned.
	Stays string `json:"stays,omitempty"`
	// Unsaved is set if the data is missing or out of reach, and the leader has found no mirror, backup or kept data that a
	// start without data would pass over. SavedOn names a host that has such data, and does not answer.
	Unsaved bool   `json:"unsaved,omitempty"`
	SavedOn string `json:"saved_on,omitempty"`
	// Client is set if the copy only makes dumps of another app's data, and has no data itself.
	Client bool `json:"client,omitempty"`
	// Returns is true if loading a database dump has failed, and the copy is about to get its previous data back.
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

// KeptOpen names ports and routes of an app.
type KeptOpen struct {
	Ports  []string `json:"ports,omitempty"`
	Routes []string `json:"routes,omitempty"` // each with its name and path
}

// IsZero reports whether o names nothing.
func (o KeptOpen) IsZero() bool { return len(o.Ports)+len(o.Routes) == 0 }
