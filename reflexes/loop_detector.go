package reflexes

import "time"

const (
	// runsBeforeLoopTest is the length of a series after which the next command is held back.
	runsBeforeLoopTest = 30
	// silentHoldsToStop is the number of holds in a row without an event that prove a loop.
	silentHoldsToStop = 3
)

// loopDetector finds a command that sets its own rule off, directly or through other rules. The effects of a command, such as a
// changed file, carry no chain of causes, and look like a stream of events from outside. So after a long series of commands,
// each followed by an event, the detector holds the next command back. A stream goes on, which ends the hold at once. A loop
// stays silent until the command runs again.
type loopDetector struct {
	startedAt, endedAt Uptime        // of the last command
	runs               int           // commands in the series
	longestDelay       time.Duration // in the series, from the start of a command to the next event
	holdUntil          Uptime        // 0 unless the next command is held back
	silentHolds        int
	stopped            bool // a loop was found, and no event has come since
}

// holdTime is longer than any delay after which the series would have another event.
func (d *loopDetector) holdTime() time.Duration { return 2*d.longestDelay + 2*reactionInterval }

// noteStart takes the start of a command. A command without a new event, such as a retry, begins a new series.
func (d *loopDetector) noteStart(now Uptime, hasNewEvent bool) {
	switch {
	case !hasNewEvent:
		*d = loopDetector{}
	case d.holdUntil != 0:
		d.silentHolds++
	}
	d.startedAt, d.endedAt, d.holdUntil = now, never, 0
	d.runs++
}

// noteEvent takes an event that triggers the rule. first says that it is the first since the last command began.
func (d *loopDetector) noteEvent(now Uptime, first bool) {
	switch delay := now - d.startedAt; {
	case d.stopped:
		*d = loopDetector{runs: runsBeforeLoopTest - 1, longestDelay: d.longestDelay} // the event gets its command, and then the test
	case d.holdUntil != 0:
		*d = loopDetector{}
	case !first || d.runs == 0:
	case now-d.endedAt >= stablePeriod, d.runs >= runsBeforeLoopTest && delay > d.holdTime():
		*d = loopDetector{} // too late to be an effect of the command
	default:
		d.longestDelay = max(d.longestDelay, delay)
	}
}

// holdCommandIfDue begins a hold after a long series, and returns why and until when the next command must wait.
// ReasonLoop means that it must not run.
func (d *loopDetector) holdCommandIfDue(now Uptime) (Reason, Uptime) {
	if d.runs < runsBeforeLoopTest {
		return ReasonNone, 0
	}
	if d.holdUntil == 0 {
		d.holdUntil = now + d.holdTime()
	}

	switch {
	case now < d.holdUntil:
		return ReasonPaced, d.holdUntil
	case d.silentHolds+1 >= silentHoldsToStop:
		return ReasonLoop, never
	}
	return ReasonNone, 0
}

// stopLoop drops the event that the rule's own command has caused, and calls an operator.
func (m *stateMachine) stopLoop(now Uptime, inst *ruleInstance) {
	inst.reaction.loop.stopped = true
	inst.pendingEdges, inst.failure = 0, inst.currentStep().text+" keeps setting the rule off"
	inst.enterState(now, StateOff)
	m.alertOperator(now, inst, Off, ReasonLoop)
}
