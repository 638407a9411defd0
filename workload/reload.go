package workload

import (
	"time"
)

// Continues says which running instances can be moved to a target's generation by a reload, without a restart. The zero
// value allows none.
type Continues struct {
	Since  uint64 // instances of this generation or a later one can be reloaded
	Signal uint64 // an instance of an earlier generation than this one needs SIGHUP
}

// Allows reports whether an instance of generation from can become generation to.
func (c Continues) Allows(from, to uint64) bool { return c.Since != 0 && c.Since <= from && from < to }

// reloadSettle is how long a copy has to act on new secrets before its checks judge it. A check
// that came sooner could pass with the old ones.
const reloadSettle = 500 * time.Millisecond

// reloadState tracks the reloads of the running instance's secrets.
type reloadState struct {
	from   uint64 // the generation that the driver started; 0: the instance was not reloaded
	failed string // why the reload to the current generation failed
}

// mayReload reports whether a reload, without a restart, can bring inst to the wanted generation.
func (r reloadState) mayReload(inst *Instance, want *Target) bool {
	return want != nil && want.Stopped == "" && r.failed == "" && want.Continues.Allows(inst.Spec.Generation, want.Generation)
}

// withVersion returns inst as an instance of another version and generation.
func withVersion(inst Instance, version string, generation uint64) *Instance {
	inst.Spec.Version, inst.Spec.Generation = version, generation
	return &inst
}

// replacementInstance returns the instance that PID 1 or a keeper process started in place of gone, or nil. Drivers know
// nothing of reloads, so the successor inherits gone's version and generation.
func replacementInstance(gone *Instance, exit Exit) *Instance {
	if exit.Successor == nil {
		return nil
	}
	return withVersion(*exit.Successor, gone.Spec.Version, gone.Spec.Generation)
}

// onReloaded moves the running instance to the current generation, and restarts its health checks. If the reload
// failed, the next step restarts the copy.
func onReloaded(s *Supervisor, now time.Time, in Reloaded, out *Output) {
	s.inFlight = ""
	if in.Err != nil {
		s.reload.failed = in.Err.Error()
		return
	}

	if s.reload.from == 0 {
		s.reload.from = s.inst.Spec.Generation
	}
	s.inst = withVersion(*s.inst, s.want.Version, s.want.Generation)
	s.starts, s.restartCause, s.readySince, s.emittedUnhealthy = s.inst.Start, NoteReloaded, time.Time{}, false

	s.health = newHealthTracker(now, s.want.Policy, false)
	for i := range s.health.checks {
		s.health.checks[i].due = now.Add(reloadSettle)
	}
	out.emit(Note{Kind: NoteReloaded, Instance: *s.inst, Signalled: in.Signalled})
}
