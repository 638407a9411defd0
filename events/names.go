package events

// This file gives each event its type name. The names are methods rather than map entries, so that each struct implements
// Payload. Passing any other type to New is then a compile error.
//
// A new event needs a struct in fields_*.go, a method here and an entry in Catalogue. Each field that can hold text needs
// a tag "show", which says what a subscriber without credentials gets of it. Package internal/eventlog/redact has the values.

func (HostJoined) EventType() string        { return "host.joined" }
func (HostSuspect) EventType() string       { return "host.suspect" }
func (HostFailed) EventType() string        { return "host.failed" }
func (HostRecovered) EventType() string     { return "host.recovered" }
func (HostLeft) EventType() string          { return "host.left" }
func (HostDraining) EventType() string      { return "host.draining" }
func (HostDrained) EventType() string       { return "host.drained" }
func (HostUndrained) EventType() string     { return "host.undrained" }
func (HostRemoved) EventType() string       { return "host.removed" }
func (HostVitals) EventType() string        { return "host.vitals" }
func (HostBooted) EventType() string        { return "host.booted" }
func (HostPaused) EventType() string        { return "host.paused" }
func (HostDiverted) EventType() string      { return "host.diverted" }
func (HostUndiverted) EventType() string    { return "host.undiverted" }
func (HostCordoned) EventType() string      { return "host.cordoned" }
func (HostUncordoned) EventType() string    { return "host.uncordoned" }
func (HostDiskBlocked) EventType() string   { return "host.disk_blocked" }
func (HostDiskRecovered) EventType() string { return "host.disk_recovered" }

func (HostCertificateRenewed) EventType() string { return "host.certificate_renewed" }
func (HostConfigured) EventType() string         { return "host.configured" }
func (HostMaintenance) EventType() string        { return "host.maintenance" }
func (HostMaintenanceFailed) EventType() string  { return "host.maintenance_failed" }

func (AppPlaced) EventType() string       { return "app.placed" }
func (AppUnplaced) EventType() string     { return "app.unplaced" }
func (AppStarted) EventType() string      { return "app.started" }
func (AppReady) EventType() string        { return "app.ready" }
func (AppUnhealthy) EventType() string    { return "app.unhealthy" }
func (AppExited) EventType() string       { return "app.exited" }
func (AppRestarted) EventType() string    { return "app.restarted" }
func (AppStopped) EventType() string      { return "app.stopped" }
func (AppMoved) EventType() string        { return "app.moved" }
func (AppFenced) EventType() string       { return "app.fenced" }
func (AppAfterTimeout) EventType() string { return "app.after_timeout" }

func (AppSelected) EventType() string { return "app.selected" }

func (AppDiverted) EventType() string       { return "app.diverted" }
func (AppUndiverted) EventType() string     { return "app.undiverted" }
func (AppDeselected) EventType() string     { return "app.deselected" }
func (AppScratchDropped) EventType() string { return "app.scratch_dropped" }
func (AppFilesKept) EventType() string      { return "app.files_kept" }
func (AppReloaded) EventType() string       { return "app.reloaded" }
func (AppNeedsHuman) EventType() string     { return "app.needs_human" }
func (AppDataRemoved) EventType() string    { return "app.data_removed" }
func (AppDataDeleted) EventType() string    { return "app.data_deleted" }
func (AppExec) EventType() string           { return "app.exec" }
func (AppFilesCopied) EventType() string    { return "app.files_copied" }

func (RolloutStarted) EventType() string    { return "rollout.started" }
func (RolloutProgressed) EventType() string { return "rollout.progressed" }
func (RolloutDone) EventType() string       { return "rollout.done" }
func (RolloutFailed) EventType() string     { return "rollout.failed" }
func (RolloutRolledback) EventType() string { return "rollout.rolledback" }
func (RolloutHeld) EventType() string       { return "rollout.held" }

func (ReleaseStarted) EventType() string { return "release.started" }
func (ReleaseEnded) EventType() string   { return "release.ended" }

func (ReflexFired) EventType() string      { return "reflex.fired" }
func (ReflexObserved) EventType() string   { return "reflex.observed" }
func (ReflexSuppressed) EventType() string { return "reflex.suppressed" }
func (ReflexCleared) EventType() string    { return "reflex.cleared" }
func (ReflexStaged) EventType() string     { return "reflex.staged" }
func (ReflexReverted) EventType() string   { return "reflex.reverted" }

func (LeaderElected) EventType() string { return "leader.elected" }
func (LeaderLost) EventType() string    { return "leader.lost" }

func (IntentApplied) EventType() string { return "intent.applied" }
func (IntentRemoved) EventType() string { return "intent.removed" }

func (MeshChanged) EventType() string { return "mesh.changed" }
func (MeshMissed) EventType() string  { return "mesh.missed" }

func (MeshCertificateIssued) EventType() string { return "mesh.certificate_issued" }
func (MeshCertificateFailed) EventType() string { return "mesh.certificate_failed" }

func (FreezeFrozen) EventType() string { return "freeze.frozen" }
func (FreezeThawed) EventType() string { return "freeze.thawed" }

func (UserEmitted) EventType() string { return "user.emitted" }
