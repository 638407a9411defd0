package units

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

func (s *service) isOneshot() bool { return s.last("Service", "Type") == "oneshot" }

// convertKind decides whether the service becomes a job, and when it is started again.
func (s *service) convertKind([]setting) (err error) {
	switch {
	case s.timer != nil:
		if s.app.Schedule, err = s.convertTimer(); err != nil {
			return err
		}
	case s.isOneshot():
		s.app.Once = true
		s.note(setting{"Service", "Type", "oneshot"}, "it becomes a job that runs once, at apply, and not at a boot; if a timer starts it, convert them together")
	}

	if !s.isJob() {
		s.app.Update.Order = intent.OrderStopFirst // the program may listen on a fixed port
	}
	s.convertRestart(setting{"Service", "Restart", cmp.Or(s.last("Service", "Restart"), "no")})
	return nil
}

func (s *service) convertRestart(st setting) {
	restart := &s.app.Restart
	switch st.value {
	case "no", "on-watchdog": // an app has no watchdog
		if !s.isJob() && s.startsAtBoot() {
			restart.On = intent.RestartOnBoot
		} else if restart.Never = true; !s.isJob() {
			s.note(st, "no boot starts the unit, so the app runs only at apply and by ganglion start; otherwise replace its block by restart { on = \"boot\" }")
		}
	case "on-failure", "on-abnormal", "on-abort":
		if !s.isJob() {
			restart.On = intent.RestartOnFailure
		}
		if st.value != "on-failure" {
			s.note(st, "the program is restarted after each signal, and also after each exit code but 0")
		}
	case "always", "on-success":
		if s.isJob() {
			s.note(st, "a job ends with its first success, and is tried again after a failure")
		} else if st.value != "always" {
			s.note(st, "a copy is restarted after a failure too")
		}
	}
}

// startsAtBoot reports whether the unit can be enabled, or another unit of the machine links to it. A unit that is disabled
// counts, because that is a step of moving it.
func (s *service) startsAtBoot() bool {
	return s.canBeEnabled || slices.Contains(newUnitIndex(s.machine, unitDirs).enabledUnits(), s.name)
}
