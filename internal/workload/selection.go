package workload

import "time"

// recordRoleCheckResult records the result of a check that decides whether the copy serves a port, for example as a
// primary. A negative answer deselects the copy at once, because another copy may have that role by now. Timeouts deselect
// it only after p.Failures in a row, because the copy may just be busy.
func (c *checkState) recordRoleCheckResult(result Probed, p CheckPolicy) {
	switch result.Outcome {
	case Passed:
		c.selected, c.passed, c.timeouts = true, true, 0
	case Failed:
		if c.timeouts++; !result.Timeout || c.timeouts >= p.Failures {
			c.selected, c.passed = false, true
		}
	case Unknown:
	}
}

// portsPassingRoleCheck returns the ports that the copy is selected to serve, because it passes their checks.
func (h *healthTracker) portsPassingRoleCheck() (ports []string) {
	for i := range h.checks {
		if h.checks[i].selected {
			ports = append(ports, h.policy.Checks[i].Selects)
		}
	}
	return ports
}

// onProbed records the result of a health check. Some checks decide whether the copy gets a port's traffic, for example as a
// database primary. If that decision changes, or the copy's traffic is diverted or returns, onProbed emits an event.
func (s *Supervisor) onProbed(now time.Time, result Probed, out *Output) {
	if s.inst == nil || result.Check < 0 || result.Check >= len(s.health.checks) {
		return
	}
	c, p := &s.health.checks[result.Check], s.health.policy.Checks[result.Check]
	before := *c
	s.health.spared, s.health.stalled = s.startup.sparedByChecks(), s.startup.hasLostSparing()
	switch s.health.recordProbeResult(now, result); {
	// Emit nothing if the decision is unchanged. Also emit nothing for the first probe after an agent restart, which only
	// rediscovers the existing state.
	case c.selected == before.selected, s.health.adopted && !before.passed:
	case c.selected:
		out.emitEvent(CopyEvent{Kind: NoteSelected, Cause: s.restartCause, Instance: *s.inst, Port: p.Selects})
	default:
		out.emitEvent(CopyEvent{Kind: NoteDeselected, Instance: *s.inst, Port: p.Selects, Why: result.Why})
	}

	switch diverted := s.health.trafficDivertReason() != ""; {
	case diverted && !s.health.diverted && s.health.isReady(now):
		s.health.diverted = true
		out.emitEvent(CopyEvent{Kind: NoteDiverted, Instance: *s.inst, Why: p.Name + ": " + result.Why})
	case !diverted && s.health.diverted:
		s.health.diverted = false
		out.emitEvent(CopyEvent{Kind: NoteUndiverted, Cause: NoteDiverted, Instance: *s.inst})
	}
}
