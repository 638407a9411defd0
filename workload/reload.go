package workload

import (
	"time"
)

// Continues says which running instances can become a target's generation without a restart.
// The zero value allows none.
type Continues struct {
	Since  uint64 // instances of this generation and later ones can
	Signal uint64 // an instance of an earlier generation than this one needs SIGHUP
}

// Allows reports whether an instance of generation from can become generation to.
func (c Continues) Allows(from, to uint64) bool { return c.Since != 0 && c.Since <= from && from < to }

// reloadSettle is how long a copy has to act on new secrets before its checks judge it. A check
// that came sooner could pass with the old ones.
const reloadSettle = 500 * time.Millisecond

// reload is the state of the running instance's reloads.
type reload struct {
	from   uint64 // the generation that the driver started; 0: the instance was not reloaded
	failed string // why the reload to the current generation failed
}

// mayReload reports whether the next step is a reload.
func (r reload) mayReload(inst *Instance, want *Target) bool {
	return want != nil && want.Stopped == "" && r.failed == "" && want.Continues.Allows(inst.Spec.Generation, want.Generation)
}

// relabelled returns inst as an instance of another version and generation.
func relabelled(inst Instance, version string, generation uint64) *Instance {
	inst.Spec.Version, inst.Spec.Generation = version, generation
	return &inst
}

// successor returns the instance that PID 1 or a keeper started in place of gone, or nil. Drivers
// know nothing of reloads, so it inherits the version and generation.
func successor(gone *Instance, exit Exit) *Instance {
	if exit.Successor == nil {
		return nil
	}
	return relabelled(*exit.Successor, gone.Spec.Version, gone.Spec.Generation)
}

// onReloaded makes the running instance one of the current generation, and judges its health
// anew. After a failure, the next step restarts the copy.
func onReloaded(s *Supervisor, now time.Time, in Reloaded, out *Output) {
	s.inFlight = ""
	if in.Err != nil {
		s.reload.failed = in.Err.Error()
		return
	}
	if s.reload.from == 0 {
		s.reload.from = s.inst.Spec.Generation
	}
	s.inst = relabelled(*s.inst, s.want.Version, s.want.Generation)
	s.starts, s.restart, s.readySince, s.emittedUnhealthy = s.inst.Start, NoteReloaded, time.Time{}, false
	s.health = newHealth(now, s.want.Policy, false)
	for i := range s.health.checks {
		s.health.checks[i].due = now.Add(reloadSettle)
	}
	out.emit(Note{Kind: NoteReloaded, Instance: *s.inst, Signalled: in.Signalled})
}
