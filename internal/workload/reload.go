package workload

import (
	"time"
)

// ReloadPolicy says whether a running copy can be brought up to date by a reload instead of a restart. That depends on the
// generation that it runs. The zero value always requires a restart.
type ReloadPolicy struct {
	Since  uint64 // instances of this generation or a later one can be reloaded
	Signal uint64 // an instance of a generation before this one needs a SIGHUP when it is reloaded
}

// Allows reports whether a reload can move a running instance from one generation to the other.
func (p ReloadPolicy) Allows(fromGeneration, toGeneration uint64) bool {
	return p.Since != 0 && p.Since <= fromGeneration && fromGeneration < toGeneration
}

// reloadSettle is how long health checks wait after a reload, so that the copy can load its new secrets. An earlier check
// could pass while the copy still uses the old ones.
const reloadSettle = 500 * time.Millisecond

// reloadState tracks the reloads of the running instance's secrets.
type reloadState struct {
	from   uint64 // the instance's generation before its first reload; 0 if it was never reloaded
	failed string // why the reload to the current generation failed
}

// mayReload reports whether a reload, without a restart, can bring inst to the wanted generation.
func (r reloadState) mayReload(inst *Instance, want *DesiredState) bool {
	return want != nil && want.Stopped == "" && r.failed == "" && want.Continues.Allows(inst.Spec.Generation, want.Generation)
}

// withVersion returns inst as an instance of another version and generation.
func withVersion(inst Instance, version string, generation uint64) *Instance {
	inst.Spec.Version, inst.Spec.Generation = version, generation
	return &inst
}

// replacementInstance returns the new process if the copy was already restarted without the agent, for example by systemd.
// Otherwise it returns nil. The driver reports the version of the original start, which a reload may have outdated. So the
// version and generation are taken from the process that exited.
func replacementInstance(exited *Instance, exit Exit) *Instance {
	if exit.Successor == nil {
		return nil
	}
	return withVersion(*exit.Successor, exited.Spec.Version, exited.Spec.Generation)
}

// onReloaded moves the running instance to the current generation, and restarts its health checks. If the reload
// failed, the next step restarts the copy.
func onReloaded(s *Supervisor, now time.Time, result Reloaded, out *Output) {
	s.inFlight = ""
	if result.Err != nil {
		s.reload.failed = result.Err.Error()
		return
	}

	if s.reload.from == 0 {
		s.reload.from = s.inst.Spec.Generation
	}
	s.inst = withVersion(*s.inst, s.desired.Version, s.desired.Generation)
	s.starts, s.restartCause, s.readySince, s.emittedUnhealthy = s.inst.Start, NoteReloaded, time.Time{}, false

	if s.health.began.IsZero() { // the instance was adopted just before the reload
		s.startup = newStartup(now, s.desired.Policy)
	}
	s.health = newHealthTracker(now, s.desired.Policy, false)
	for i := range s.health.checks {
		s.health.checks[i].due = now.Add(reloadSettle)
	}
	out.emitEvent(CopyEvent{Kind: NoteReloaded, Instance: *s.inst, Signalled: result.Signalled})
}
