package workload

import "time"

// recordPortSelectorResult records the result of a check that selects the copy for a port. A negative answer ends the
// selection at once, because another copy may have the role by now. Timeouts end it only after p.Failures in a row,
// because the copy may just be busy.
func (c *checkState) recordPortSelectorResult(in Probed, p CheckPolicy) {
	switch in.Outcome {
	case Passed:
		c.selected, c.passed, c.timeouts = true, true, 0
	case Failed:
		if c.timeouts++; !in.Timeout || c.timeouts >= p.Failures {
			c.selected, c.passed = false, true
		}
	case Unknown:
	}
}

// selectedPorts returns the ports whose checks select the copy.
func (h *healthTracker) selectedPorts() (ports []string) {
	for i := range h.checks {
		if h.checks[i].selected {
			ports = append(ports, h.policy.Checks[i].Selects)
		}
	}
	return ports
}

// onProbed records the result of a probe, and emits a change of the selection.
func (s *Supervisor) onProbed(now time.Time, in Probed, out *Output) {
	if s.inst == nil || in.Check < 0 || in.Check >= len(s.health.checks) {
		return
	}
	c, p := &s.health.checks[in.Check], s.health.policy.Checks[in.Check]
	before := *c
	switch s.health.recordProbeResult(now, in); {
	case c.selected == before.selected, s.health.adopted && !before.passed: // an earlier agent has already emitted an adopted copy's selection
	case c.selected:
		out.emit(Note{Kind: NoteSelected, Cause: s.restartCause, Instance: *s.inst, Port: p.Selects})
	default:
		out.emit(Note{Kind: NoteDeselected, Instance: *s.inst, Port: p.Selects, Why: in.Why})
	}
}
