package events

// HostJoined: a host has become a member of the mesh.
type HostJoined struct {
	ID string `json:"id" show:"all"`           // the host's identity; a later host of the same name gets another
	By string `json:"by,omitempty" show:"all"` // the token that admitted it, as token/ID
}

// HostSuspect: the host may have failed; nothing has been moved yet.
type HostSuspect struct {
	Reason string `json:"reason" show:"all"` // why the host is suspected to have failed
}

// HostFailed: the host counts as lost.
type HostFailed struct {
	Reason   string `json:"reason" show:"all"`   // evidence: gossip, missed reports
	SilentMS int64  `json:"silent_ms,omitempty"` // how long nothing was heard of it
}

// HostRecovered: a suspected or failed host is back.
type HostRecovered struct {
	AfterMS int64 `json:"after_ms"` // how long it was suspect or failed
}

// HostLeft: the host left voluntarily.
type HostLeft struct {
	Reason string `json:"reason,omitempty" show:"all"` // the reason that the host gave, if any
}

// HostDraining: the host's copies are being moved to other hosts.
type HostDraining struct {
	By     string `json:"by,omitempty" show:"all"` // who asked for it
	Copies int    `json:"copies"`                  // how many copies have to move
}

// HostDrained: nothing runs on the host any more.
type HostDrained struct {
	TookMS int64 `json:"took_ms"` // time from draining to drained
}

// HostUndrained: the host's drain has ended, and it takes copies again.
type HostUndrained struct {
	By string `json:"by,omitempty" show:"all"` // who asked for it
}

// HostRemoved: the host was decommissioned and may not come back by itself.
type HostRemoved struct {
	By       string   `json:"by,omitempty" show:"all"` // who removed it
	ID       string   `json:"id" show:"all"`           // the host's identity, which is refused from now on
	Proved   []string `json:"proved" show:"all"`       // parts verified to be gone: copies, files, peer (its Raft server), identity
	Unproved []string `json:"unproved" show:"all"`     // cleanup steps not verified, because the host was unreachable or the step failed
}

// HostVitals: a periodic summary of the host's resource usage; ratios are 0–1.
type HostVitals struct {
	CPU      float64 `json:"cpu"`      // share of all cores in use
	Memory   float64 `json:"memory"`   // share of memory in use
	Disk     float64 `json:"disk"`     // share of the data disk in use
	Pressure float64 `json:"pressure"` // highest of the pressure values in /proc/pressure
	Copies   int     `json:"copies"`   // copies on the host
}

// HostBooted: the agent runs for the first time since the host booted.
type HostBooted struct {
	Clean    bool   `json:"clean"`                       // whether the agent was shut down cleanly before the boot
	Reason   string `json:"reason,omitempty" show:"all"` // the likely cause of an unclean shutdown
	SilentMS int64  `json:"silent_ms"`                   // time since the last event that the host has on disk
}

// HostConfigured: the host's agent has applied new settings from the mesh's host declarations.
type HostConfigured struct{}

// HostMaintenance: the reboot or upgrade of the host has entered a phase.
type HostMaintenance struct {
	Step  string `json:"step" show:"all"`         // reboot or upgrade
	Phase string `json:"phase" show:"all"`        // moving, stopping, ordered (told to reboot or upgrade), returning, finished or cancelled
	By    string `json:"by,omitempty" show:"all"` // who asked for it
}

// HostMaintenanceFailed: a reboot or an upgrade of hosts has stopped at this host.
type HostMaintenanceFailed struct {
	Step   string `json:"step" show:"all"`        // reboot or upgrade
	Reason string `json:"reason" show:"sentence"` // what the host reported, or what did not happen in time
}

// HostPaused: the host noticed that it had not been running for a while.
type HostPaused struct {
	GapMS int64 `json:"gap_ms"` // length of the gap between two clock ticks
}

// HostCordoned: the host has taken itself out of service. It gets no new copies, and its traffic is diverted.
type HostCordoned struct {
	Cause string `json:"cause" show:"all"` // disk, disk-full, unreachable or rule
}

// HostUncordoned: the host is in service again.
type HostUncordoned struct {
	AfterMS int64 `json:"after_ms"` // for how long this leader has seen it cordoned
}

// HostDiverted: other hosts send their traffic past the copies of this host, because their paths to it fail.
type HostDiverted struct {
	Cause string   `json:"cause" show:"all"` // silence, or mtu if only large packets are lost
	By    []string `json:"by" show:"all"`    // the first hosts that have reported it
}

// DivertedForMTU is a cause of HostDiverted, as DivertedForSilence is.
const DivertedForMTU = "mtu"

// HostUndiverted: all hosts use their paths to this host again.
type HostUndiverted struct {
	AfterMS int64 `json:"after_ms"` // for how long this leader has seen the diversion
}

// HostDiskBlocked: the disk below the host's data_dir takes no writes.
type HostDiskBlocked struct {
	Reason    string `json:"reason" show:"all"` // disk full, disk out of inodes, disk quota exceeded, file system read-only, I/O errors or disk hangs
	FreeBytes int64  `json:"free_bytes"`        // free space
}

// HostDiskRecovered: the host's data disk is writable again.
type HostDiskRecovered struct {
	AfterMS int64 `json:"after_ms"` // how long the disk was blocked
}

// HostCertificateRenewed: the host has a new certificate.
type HostCertificateRenewed struct {
	Ends    string `json:"ends" show:"all"`   // when the new certificate expires, in RFC 3339
	Expired bool   `json:"expired,omitempty"` // the old certificate had expired
}
