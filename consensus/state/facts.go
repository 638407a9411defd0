package state

import (
	"net/netip"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
)

// The sections in this file hold the facts that a host measures and the planner reads. A host's report and the leader's
// observation embed the same sections, so a new fact is one field here and the line of the agent that measures it.
//
// The json tag is the fact's key in a report. The cbor tag is its key in a snapshot file; give a new fact "-".

// HostFacts describes a host's resources and its agent.
type HostFacts struct {
	// SliceIndex is the Raft index of the assignments that the reported copies reflect. It is 0 until the agent has adopted
	// the running copies.
	SliceIndex uint64 `json:"slice_index" cbor:"Slice"`
	// Kernel is the boot id of the host's kernel. A lease is valid only within one boot.
	Kernel string            `json:"kernel,omitempty" cbor:"Boot"`
	Labels map[string]string `json:"labels,omitempty" cbor:"Labels"`

	CPU     float64 `json:"cpu" cbor:"CPU"`       // cores
	Memory  int64   `json:"memory" cbor:"Memory"` // bytes
	PortMin int     `json:"port_min" cbor:"PortMin"`
	PortMax int     `json:"port_max" cbor:"PortMax"`
	// PortsTaken lists the ports that cannot be assigned, because an unrelated process is using them.
	PortsTaken []int `json:"ports_taken,omitempty" cbor:"Ports"`
	// Disk says why the host's disk rejects writes, or is empty if it works. A host with such a disk gets no new copies.
	Disk string `json:"disk,omitempty" cbor:"-"`

	CanUser  bool `json:"can_user" cbor:"CanUser"`     // the host can run copies as another user
	Emulates bool `json:"emulates,omitempty" cbor:"-"` // the kernel runs the programs of other architectures too
	// ImageArch is the architecture of the images that the host runs. It is empty if the host runs none, and in a snapshot file.
	ImageArch string `json:"image_arch,omitempty" cbor:"-"`
	// Sandbox says which settings of an app's sandbox the host can enforce. It is nil if that is unknown, as in a snapshot file.
	Sandbox *hardening.Support `json:"sandbox,omitempty" cbor:"-"`

	// Settings says which centrally declared settings are in effect. It is nil if the host accepts none.
	Settings *SettingsReport `json:"settings,omitempty" cbor:"-"`
	// Maintenance is the state of reboots and upgrades. It is nil if the agent can do neither.
	Maintenance *MaintenanceReport `json:"maintenance,omitempty" cbor:"-"`
}

// DataFacts describes the data of copies on a host. Snapshot files omit the whole section.
type DataFacts struct {
	// Checkpoints holds new summaries of the copies' volumes, which the host wants the leader to commit. The host repeats
	// each one until it learns that it was committed.
	Checkpoints []CopyCheckpoint `json:"data,omitempty"`
	// Lineages holds the version history of each copy's data.
	Lineages []CopyLineage `json:"lineages,omitempty"`
	// Rests lists the idle copies, which have not written to their volumes for a while.
	Rests []CopyRest `json:"rests,omitempty"`
	// Kept lists the unused data directories, including those of copies that have no placement.
	Kept []topology.KeptData `json:"kept,omitempty"`

	// Free is the approximate free disk space for the data of copies, in bytes, or 0 if it is unknown.
	Free   int64  `json:"free,omitempty"`
	Inodes Inodes `json:"inodes,omitzero"`  // of the same disk as Free
	Restic bool   `json:"restic,omitempty"` // restic is installed, which backups need
}

// Inodes are the approximate numbers of free and used inodes of a disk. Both are 0 if they are unknown, or if the file system
// has no limit.
type Inodes struct {
	Free int64 `json:"free,omitempty"`
	Used int64 `json:"used,omitempty"`
}

// ReflexFacts describes the reflexes on a host.
type ReflexFacts struct {
	// Stages says how each reflex that is being rolled out behaves on the host.
	Stages []StageObs `json:"stages,omitempty" cbor:"Stages"`
	// Wants lists the floating addresses that the host holds or would take over, without prefix lengths.
	Wants []string `json:"wants,omitempty" cbor:"Wants"`
}

// CopyFacts describes one copy. Its times are not here, because a report and a CopyObs hold them in different units.
type CopyFacts struct {
	Version string `json:"version" cbor:"Version"`
	// Generation is that of the placement that the copy runs or is switching to.
	Generation uint64             `json:"generation" cbor:"Generation"`
	State      topology.CopyState `json:"state" cbor:"State"`
	Why        string             `json:"why,omitempty" cbor:"Why"`
	LapsedWhy  string             `json:"lapsed_why,omitempty" cbor:"LapsedWhy"` // see CopyObs.LapsedAfter
	Done       uint64             `json:"done,omitempty" cbor:"Done"`            // the last generation that ran to completion; 0: none
	Restarts   int                `json:"restarts,omitempty" cbor:"Restarts"`    // within this generation

	Ready bool `json:"ready" cbor:"Ready"`
	// Failed is true if this generation cannot work: bad binary, restart limit reached, or unhealthy for too long.
	Failed bool `json:"failed,omitempty" cbor:"Failed"`
	// GaveUp is true if the copy has failed in its only run; see intent.App.RunsOnce.
	GaveUp bool `json:"gave_up,omitempty" cbor:"-"`
	// StoppedBy names the reflex that has stopped this generation. Resumed is true if a user has since started it on its host.
	StoppedBy string `json:"stopped_by,omitempty" cbor:"-"`
	Resumed   bool   `json:"resumed,omitempty" cbor:"-"`
	// StoppedLocally is true while a user's stop --local keeps this generation stopped.
	StoppedLocally bool `json:"stopped_locally,omitempty" cbor:"-"`
	// Spared is true while the host waits for run.before or for the start of a copy with data, and sees progress. The
	// copy then has no deadline.
	Spared bool `json:"spared,omitempty" cbor:"-"`
	// SlowStart is true if such a copy has failed its health checks too often.
	SlowStart bool `json:"slow_start,omitempty" cbor:"-"`
	// DataChanged is true if a version that DataGuard.Watch covers may have changed the copy's data.
	DataChanged bool `json:"data_changed,omitempty" cbor:"-"`
	// Selected lists the role-based ports whose traffic this copy gets, for example because a health check found it to be
	// the database primary. It is empty unless the copy is ready.
	Selected Selection `json:"selected,omitempty" cbor:"-"`

	Smoke    uint64     `json:"smoke,omitempty" cbor:"Smoke"`        // Assignment.Smoke of the latest smoke checks; 0 if none began
	SmokeEnd SmokeState `json:"smoke_end,omitempty" cbor:"SmokeEnd"` // their outcome; empty while they run
	SmokeWhy string     `json:"smoke_why,omitempty" cbor:"SmokeWhy"` // why they failed

	// The fields below are used only for status output.
	Pid       int        `json:"pid,omitempty" cbor:"Pid"`
	Addr      netip.Addr `json:"addr,omitzero" cbor:"-"`        // the copy's IP address, if it has a network of its own
	Crashes   int        `json:"crashes,omitempty" cbor:"-"`    // recent exits and restarts after failed checks; see CopyStatus.Crashes
	DataBytes int64      `json:"data_bytes,omitempty" cbor:"-"` // the size of the copy's volumes; 0 if unknown
	// Loading is set while the copy has yet to load its dump, and must get no clients. LoadFailed is set while the copy is
	// down, because the command that loads its dump has failed.
	Loading    bool `json:"loading,omitempty" cbor:"-"`
	LoadFailed bool `json:"load_failed,omitempty" cbor:"-"`
	// OutOfMemory and MemoryLimit describe the last kill for lack of memory; see CopyStatus.
	OutOfMemory bool  `json:"out_of_memory,omitempty" cbor:"-"`
	MemoryLimit int64 `json:"memory_limit,omitempty" cbor:"-"`
}
