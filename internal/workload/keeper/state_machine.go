package keeper

import (
	"fmt"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// phase is the lifecycle state of the supervised copy.
type phase string

const (
	phaseIdle     phase = "idle"     // nothing was started yet
	phaseStarting phase = "starting" // an exec is under way
	phaseRunning  phase = "running"  // at least one process of the copy is running
	phaseEnding   phase = "ending"   // the copy's processes are being killed
	phaseWaiting  phase = "waiting"  // nothing runs, until the back-off is over
	phaseOver     phase = "over"     // nothing runs, and nothing will
)

// processAction is an operation on the copy's processes that the state machine asks its caller to perform.
type processAction int

const (
	actionNone   processAction = iota
	actionStart                // start the copy, and report the result to the state machine
	actionSignal               // send the state machine's chosen signal to the copy
	actionKill                 // kill all of the copy's processes, then proceed as for actionCheck
	actionCheck                // check whether all of the copy's processes are gone; if so, inform the state machine
)

const (
	stableRunTime   = time.Minute // a copy that has run this long is restarted without back-off
	maxBackoff      = time.Minute // the longest wait between two restarts
	firstCheckDelay = time.Millisecond
	maxCheckDelay   = 20 * time.Millisecond // longest delay between two checks whether the copy's processes are gone
)

// stateMachine decides when to start, signal, kill and restart a copy that may run only while its lease is valid. It does no I/O.
// The caller reports each event by a method call, with the current CLOCK_BOOTTIME. It then asks for the next action and
// performs it, until it gets actionNone.
type stateMachine struct {
	phase       phase
	lease       workload.Lease
	startNumber int // number of the last start

	startedAt     time.Duration // time of the last start
	alive         bool          // the copy's main process is still running
	exit          ExitStatus    // exit status of the main process that ended last
	fenced        bool          // the current run was signalled or killed because its lease was expiring
	signalled     bool          // the stop signal for the current lease deadline was sent
	fenceSignalAt time.Duration // when the copy was last signalled because its lease was expiring; 0: never
	stopping      bool          // a stop was requested
	killAt        time.Duration // end of the grace period, during a stop or after the main process has exited
	killed        bool          // the copy was killed at or after the lease's deadline
	signal        syscall.Signal
	signalPending bool // the stop signal still has to be sent to the copy

	failures   int           // consecutive exits without a stable run between them
	restartAt  time.Duration // in phaseWaiting: when to restart
	delayed    bool          // in phaseWaiting: the restart is postponed by a back-off or a freeze
	frozen     bool          // a hard freeze: nothing is restarted until the thaw
	checkAt    time.Duration // when to check again whether the copy's processes are gone
	checkDelay time.Duration
}

// scheduleFirstStart stores the initial lease and schedules an immediate start of the copy. A start number above 1 means that the copy
// has run before and the agent is restarting it. That counts as one failure, so the next restart has a back-off.
func (m *stateMachine) scheduleFirstStart(now time.Duration, lease workload.Lease, startNumber int) error {
	if m.phase != phaseIdle {
		return fmt.Errorf("start: the keeper has a copy already, in phase %s", m.phase)
	}
	if err := checkLeaseLive(now, lease); err != nil {
		return err
	}
	m.lease, m.startNumber, m.phase, m.restartAt = lease, startNumber-1, phaseWaiting, now
	if startNumber > 1 {
		m.failures = 1
	}
	return nil
}

func checkLeaseLive(now time.Duration, lease workload.Lease) error {
	if !lease.Live(now) {
		return fmt.Errorf("the lease with token %d ends in %s, its copy would be asked to end %s before that; it needs to be renewed first",
			lease.Token, (lease.Deadline - now).Round(time.Millisecond), lease.Fence)
	}
	return nil
}

// extendLease moves the lease's deadline. A lease that has already expired cannot be extended.
func (m *stateMachine) extendLease(now time.Duration, token uint64, deadline time.Duration) error {
	switch {
	case m.phase == phaseIdle || m.phase == phaseOver:
		return fmt.Errorf("extend: the keeper has no copy, in phase %s", m.phase)
	case token != m.lease.Token:
		return fmt.Errorf("extend: token %d is not the lease's, %d", token, m.lease.Token)
	case now >= m.lease.Deadline:
		return fmt.Errorf("extend: the lease with token %d has ended %s ago", token, now-m.lease.Deadline)
	case deadline < m.lease.Deadline:
		return fmt.Errorf("extend: the deadline %s is older than the lease's, %s", deadline, m.lease.Deadline)
	}
	m.lease.Deadline = deadline
	if m.alive && m.signalled && now < deadline-m.lease.Fence {
		// The lease was renewed after the stop signal was sent. If the copy exits anyway, it is restarted.
		m.signalled, m.fenced = false, false
	}
	return nil
}

// requestStop begins to stop the copy for good, with sig and a kill after grace. A second stop may shorten the grace period,
// but never extends it.
func (m *stateMachine) requestStop(now time.Duration, sig syscall.Signal, grace time.Duration) {
	killAt := now + max(0, grace)
	if m.stopping {
		killAt = min(killAt, m.killAt)
	} else if sig > 0 && grace > 0 && m.phase == phaseRunning {
		m.signal, m.signalPending = sig, true
	}
	m.stopping, m.killAt = true, killAt
}

// onStartResult records the result of an exec.
func (m *stateMachine) onStartResult(now time.Duration, ok bool) {
	if !ok {
		m.backOff(now, 0)
		return
	}
	m.phase, m.startedAt, m.alive = phaseRunning, now, true
	m.fenced, m.signalled, m.killed, m.signalPending, m.fenceSignalAt = false, false, false, false, 0
}

// onMainProcessExit records the exit of the copy's main process. If a grace period is under way, the remaining processes get the
// rest of it; otherwise they are killed at once.
func (m *stateMachine) onMainProcessExit(now time.Duration, e ExitStatus) {
	e.Start, e.Ran, e.Fenced = m.startNumber, now-m.startedAt, m.fenced || m.exitCausedByLeaseExpiry(now)
	m.exit, m.alive = e, false
	m.checkAt, m.checkDelay = now, firstCheckDelay
	switch {
	case m.phase != phaseRunning || m.stopping:
	case m.signalled:
		m.killAt = m.lease.Deadline
	default:
		m.phase = phaseEnding
	}
}

// exitCausedByLeaseExpiry reports whether the copy was recently told to stop because its lease was about to expire. An exit
// in that window is not the copy's fault, even if the lease has since been renewed.
func (m *stateMachine) exitCausedByLeaseExpiry(now time.Duration) bool {
	return m.fenceSignalAt > 0 && now-m.fenceSignalAt <= m.lease.Fence
}

// onAllProcessesGone is called once all of the copy's processes are gone. It schedules a restart, unless a stop was requested.
func (m *stateMachine) onAllProcessesGone(now time.Duration) {
	if m.alive || (m.phase != phaseRunning && m.phase != phaseEnding) {
		return
	}
	if m.stopping {
		m.phase = phaseOver
		return
	}
	if m.exit.Fenced { // not a failure of the copy
		m.scheduleStart(now, 0)
		return
	}
	m.backOff(now, now-m.startedAt)
}

func (m *stateMachine) backOff(now, ran time.Duration) {
	if ran >= stableRunTime {
		m.failures = 0
	}
	var wait time.Duration
	if m.failures > 0 {
		wait = doubling.Nth(m.failures-1, time.Second, maxBackoff)
	}
	m.failures++
	m.scheduleStart(now, wait)
}

// scheduleStart makes the machine wait for the given time before the next start.
func (m *stateMachine) scheduleStart(now, wait time.Duration) {
	m.phase, m.restartAt, m.delayed = phaseWaiting, now+wait, wait > 0 || m.frozen
}

// suspendRestarts suspends or resumes automatic restarts. If the copy exits while they are suspended, the agent decides whether to
// restart it. If no agent is connected, this process waits for the lease to run out and then exits.
func (m *stateMachine) suspendRestarts(frozen bool) {
	m.frozen = frozen
	m.delayed = m.delayed || frozen && m.phase == phaseWaiting
}

// leaveRestartToAgent cancels the pending restart, so that the agent can apply the app's restart policy instead. It does
// nothing if the restart is immediate, or if the request is stale, which shows in an outdated start number.
func (m *stateMachine) leaveRestartToAgent(startNumber int) {
	if m.phase == phaseWaiting && m.delayed && m.startNumber == startNumber {
		m.phase = phaseOver
	}
}

// nextAction returns the action to take now. If none is due, it returns actionNone and the time at which to ask again, or 0 if no
// timer is needed.
func (m *stateMachine) nextAction(now time.Duration) (due processAction, wakeAt time.Duration) {
	switch m.phase {
	case phaseIdle:
		if m.stopping {
			m.phase = phaseOver
		}
	case phaseWaiting:
		return m.nextActionWhileWaiting(now)
	case phaseRunning:
		return m.nextActionWhileRunning(now)
	case phaseEnding:
		return m.pollForExitIfDue(now, actionKill)
	}
	return actionNone, 0
}

func (m *stateMachine) nextActionWhileWaiting(now time.Duration) (processAction, time.Duration) {
	switch {
	case m.stopping, !m.lease.Live(now):
		m.phase = phaseOver
		return actionNone, 0
	case m.frozen:
		return actionNone, m.lease.Deadline - m.lease.Fence
	case now < m.restartAt:
		return actionNone, min(m.restartAt, m.lease.Deadline-m.lease.Fence)
	}
	m.phase = phaseStarting
	m.startNumber++
	return actionStart, 0
}

func (m *stateMachine) nextActionWhileRunning(now time.Duration) (processAction, time.Duration) {
	late := now >= m.lease.Deadline
	if late || (m.stopping || !m.alive) && now >= m.killAt {
		if late {
			m.markFenced()
		}
		m.phase, m.checkAt, m.checkDelay = phaseEnding, now, firstCheckDelay
		return m.pollForExitIfDue(now, actionKill)
	}

	if m.signalPending {
		m.signalPending = false
		return actionSignal, 0
	}

	// Signal the copy ahead of the lease's deadline, by the margin lease.Fence, so that it can exit in time.
	wake := m.lease.Deadline
	if m.stopping || !m.alive {
		wake = min(wake, m.killAt)
	} else if at := m.lease.Deadline - m.lease.Fence; !m.signalled {
		if now >= at {
			m.signalled, m.signal, m.fenceSignalAt = true, m.lease.Signal, now
			m.markFenced()
			return actionSignal, 0
		}
		wake = at
	}

	if m.alive {
		return actionNone, wake
	}
	do, again := m.pollForExitIfDue(now, actionCheck)
	return do, min(again, wake)
}

// markFenced records that the current run of the copy is being ended because its lease expires.
func (m *stateMachine) markFenced() {
	m.fenced = true
	if !m.alive {
		m.exit.Fenced = true
	}
}

// pollForExitIfDue paces the polling for the copy's remaining processes. It returns the given action if a poll is due, and
// otherwise the time to wake up. The delay between polls doubles, up to maxCheckDelay.
func (m *stateMachine) pollForExitIfDue(now time.Duration, pollAction processAction) (processAction, time.Duration) {
	if m.phase == phaseEnding && now >= m.lease.Deadline && !m.killed {
		m.checkAt = now // repeat the kill at once when the lease's deadline is reached
	}
	if now < m.checkAt {
		wake := m.checkAt
		if m.phase == phaseEnding && !m.killed {
			wake = min(wake, m.lease.Deadline)
		}
		return actionNone, wake
	}

	m.checkAt = now + m.checkDelay
	m.checkDelay = doubling.Next(m.checkDelay, firstCheckDelay, maxCheckDelay)
	if pollAction == actionKill && now >= m.lease.Deadline {
		m.killed = true
	}
	return pollAction, m.checkAt
}

// watchdogDeadline returns when the kernel's watchdog timer must kill this process, and with it the copy. This enforces the
// lease even if this process is suspended, starved of CPU or stuck. It returns 0 if no timer is needed.
func (m *stateMachine) watchdogDeadline() time.Duration {
	switch m.phase {
	case phaseStarting, phaseRunning, phaseEnding:
		if !m.killed {
			return m.lease.Deadline + Allowance
		}
	}
	return 0
}
