package keeper

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const testFence = 300 * time.Millisecond

// world simulates a copy with random behaviour under a machine, in virtual time.
type world struct {
	t       *testing.T
	r       *rand.Rand
	m       stateMachine
	now     time.Duration
	wake    time.Duration
	first   bool // the first process runs
	rest    int  // kills that the rest of the group takes; 0: nothing runs
	exitAt  time.Duration
	heeds   bool // ends on a signal
	starts  int
	renewed time.Duration // the deadline as last moved
	asked   bool
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(seed, 1)), m: stateMachine{phase: phaseIdle}, now: time.Hour}
	w.renewed = w.now + time.Second
	l := workload.Lease{Token: 7, Deadline: w.renewed, Fence: testFence, Signal: syscall.SIGTERM}
	if err := w.m.scheduleFirstStart(w.now, l, 1); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("at %s: %s\n%+v", w.now, fmt.Sprintf(format, args...), w.m)
}

func (w *world) runs() bool { return w.first || w.rest > 0 }

// turn executes the machine's actions, as the keeper's loop does.
func (w *world) turn() {
	for range 1000 {
		late := w.runs() && w.now >= w.m.lease.Deadline
		do, wake := w.m.nextAction(w.now)
		if late && !w.m.killed && do != actionKill {
			w.fail("the lease is over and something runs, and it says %d", do)
		}
		switch do {
		case actionNone:
			w.wake = wake
			w.settled()
			return
		case actionStart:
			w.start()
		case actionSignal:
			if w.heeds && w.first {
				w.exitAt = w.now + time.Duration(w.r.IntN(200))*time.Millisecond
			}
		case actionKill:
			w.kill()
		case actionCheck:
			w.cleared()
		}
	}
	w.fail("it never comes to rest")
}

func (w *world) start() {
	if w.runs() {
		w.fail("a second copy is started")
	}
	if w.now >= w.m.lease.Deadline-testFence {
		w.fail("started with no time left")
	}
	if w.m.frozen {
		w.fail("started though it is held")
	}
	w.starts++
	if w.m.startNumber != w.starts {
		w.fail("start %d bears number %d", w.starts, w.m.startNumber)
	}
	ok := w.r.IntN(10) > 0
	if ok {
		w.first, w.rest, w.heeds = true, w.r.IntN(4), w.r.IntN(2) == 0
		w.exitAt = w.now + time.Duration(w.r.IntN(3000))*time.Millisecond
	}
	w.m.onStartResult(w.now, ok)
}

func (w *world) kill() {
	if w.first {
		w.first = false
		w.m.onMainProcessExit(w.now, ExitStatus{Signal: syscall.SIGKILL})
	}
	w.rest = max(0, w.rest-1)
	w.cleared()
}

func (w *world) cleared() {
	if !w.runs() {
		w.m.onAllProcessesGone(w.now)
	}
}

// settled checks the invariants of a machine that has no pending action.
func (w *world) settled() {
	switch {
	case w.m.phase == phaseOver && w.runs():
		w.fail("it is over, and something runs")
	case w.m.phase == phaseOver:
		return
	case w.wake == 0:
		w.fail("it never wakes again in phase %s", w.m.phase)
	case w.wake <= w.now:
		w.fail("it wakes in the past, at %s", w.wake)
	case w.runs() && !w.m.killed && w.wake > w.m.lease.Deadline:
		w.fail("it sleeps over the deadline, until %s", w.wake)
	case w.runs() && !w.m.killed && w.m.watchdogDeadline() != w.m.lease.Deadline+Allowance:
		w.fail("the kernel's timer stands at %s", w.m.watchdogDeadline())
	case !w.runs() && w.m.watchdogDeadline() != 0:
		w.fail("the kernel's timer stands at %s for nothing", w.m.watchdogDeadline())
	}
}

// step advances the time and applies random input.
func (w *world) step() {
	next := w.wake
	if w.first {
		next = min(next, w.exitAt)
	}
	switch w.r.IntN(20) {
	case 0: // late: the keeper was stopped, or the host
		next += time.Duration(w.r.IntN(2000)) * time.Millisecond
	case 1, 2, 3, 4:
		next = min(next, w.now+time.Duration(w.r.IntN(300))*time.Millisecond)
	}
	w.now = max(w.now, next)
	if w.first && w.now >= w.exitAt && w.r.IntN(4) > 0 {
		w.first = false
		w.m.onMainProcessExit(w.now, ExitStatus{})
		w.cleared()
	}
	w.order()
	w.turn()
}

// order applies a random request of the agent.
func (w *world) order() {
	switch w.r.IntN(12) {
	case 0, 1, 2, 3, 4:
		old, deadline := w.m.lease.Deadline, w.now+time.Duration(w.r.IntN(1500))*time.Millisecond
		err := w.m.extendLease(w.now, 7, deadline)
		switch {
		case err == nil && (deadline < old || w.now >= old || w.m.lease.Deadline != deadline):
			w.fail("extended from %s to %s", old, deadline)
		case err != nil && w.m.lease.Deadline != old:
			w.fail("refused, and moved: %v", err)
		}
	case 5:
		old := w.m.lease
		if err := w.m.extendLease(w.now, uint64(w.r.IntN(7)), w.now+time.Hour); err == nil || w.m.lease != old {
			w.fail("another token was taken")
		}
	case 6:
		if w.r.IntN(10) == 0 {
			w.m.requestStop(w.now, syscall.SIGTERM, time.Duration(w.r.IntN(500))*time.Millisecond)
			w.asked = true
		}
	case 7:
		if w.r.IntN(10) == 0 {
			w.m.leaveRestartToAgent(w.m.startNumber)
		}
	case 8:
		w.m.suspendRestarts(w.r.IntN(3) == 0)
	}
}

// Whatever the copy and the agent do and however late the keeper is: nothing is
// started without a lease, one copy at a time, all of it is killed at the
// deadline, and the machine comes to an end.
func TestStateMachineNeverRunsWithoutALease(t *testing.T) {
	fenced, restarted, stopped := 0, 0, 0
	for _, seed := range tiertest.Seeds(t, 3000) {
		w := newWorld(t, seed)
		w.turn()
		for n := 0; w.m.phase != phaseOver; n++ {
			if n > 20_000 {
				w.fail("seed %d: it does not end", seed)
			}
			w.step()
		}
		if w.runs() {
			w.fail("seed %d: something runs at the end", seed)
		}
		if w.m.exit.Fenced {
			fenced++
		}
		if w.starts > 1 {
			restarted++
		}
		if w.asked {
			stopped++
		}
	}
	if fenced < 100 || restarted < 100 || stopped < 100 {
		tiertest.TooFew(t, "the faults did not bite: %d fenced, %d restarted, %d stopped", fenced, restarted, stopped)
	}
}

// leased returns a machine whose copy runs.
func leased(t *testing.T, deadline time.Duration) *stateMachine {
	t.Helper()
	m := &stateMachine{phase: phaseIdle}
	l := workload.Lease{Token: 7, Deadline: deadline, Fence: time.Second, Signal: syscall.SIGINT}
	if err := m.scheduleFirstStart(0, l, 1); err != nil {
		t.Fatal(err)
	}
	if do, _ := m.nextAction(0); do != actionStart {
		t.Fatalf("it says %d, not to start", do)
	}
	m.onStartResult(0, true)
	return m
}

func expect(t *testing.T, m *stateMachine, now time.Duration, do processAction, wake time.Duration) {
	t.Helper()
	if gotDo, gotWake := m.nextAction(now); gotDo != do || (do == actionNone && gotWake != wake) {
		t.Fatalf("at %s: does %d and wakes at %s, want %d and %s", now, gotDo, gotWake, do, wake)
	}
}

func TestExpiringLeaseSignalsThenKills(t *testing.T) {
	m := leased(t, 10*time.Second)
	expect(t, m, 0, actionNone, 9*time.Second)
	expect(t, m, 9*time.Second, actionSignal, 0)
	if m.signal != syscall.SIGINT {
		t.Errorf("signal %v", m.signal)
	}
	expect(t, m, 9*time.Second, actionNone, 10*time.Second)
	expect(t, m, 10*time.Second, actionKill, 0)
	if m.watchdogDeadline() != 0 {
		t.Error("it has killed, and the kernel's timer is not off")
	}
	m.onMainProcessExit(10*time.Second, ExitStatus{Signal: syscall.SIGKILL})
	m.onAllProcessesGone(10 * time.Second)
	expect(t, m, 10*time.Second, actionNone, 0)
	if m.phase != phaseOver || !m.exit.Fenced {
		t.Errorf("%+v", m)
	}
}

// A keeper that wakes after the deadline kills without a stop signal.
func TestCopyIsKilledWithoutAStopSignalIfItsLeaseHasAlreadyExpired(t *testing.T) {
	m := leased(t, 10*time.Second)
	if err := m.extendLease(10*time.Second, 7, time.Hour); err == nil {
		t.Error("a lease that is over was extended")
	}
	expect(t, m, time.Minute, actionKill, 0)
}

func TestLeaseExtensionCancelsFencing(t *testing.T) {
	m := leased(t, 10*time.Second)
	expect(t, m, 9*time.Second, actionSignal, 0)
	if err := m.extendLease(9500*time.Millisecond, 7, 20*time.Second); err != nil {
		t.Fatal(err)
	}
	expect(t, m, 9500*time.Millisecond, actionNone, 19*time.Second)
	m.onMainProcessExit(9600*time.Millisecond, ExitStatus{}) // the copy still exits on the signal
	expect(t, m, 9600*time.Millisecond, actionKill, 0)
	m.onAllProcessesGone(9600 * time.Millisecond)
	expect(t, m, 9600*time.Millisecond, actionStart, 0)
	if m.startNumber != 2 || !m.exit.Fenced || m.failures != 0 {
		t.Errorf("an end by the lease's signal was taken for the copy's own: %+v", m)
	}
	m.onStartResult(9600*time.Millisecond, true)
	m.onMainProcessExit(9700*time.Millisecond, ExitStatus{})
	if m.exit.Fenced {
		t.Errorf("an end of the next start was taken for the lease's: %+v", m)
	}
}

func TestRestartDelayDoublesAndResets(t *testing.T) {
	m := leased(t, time.Hour)
	now := time.Second
	for _, want := range []time.Duration{0, 1, 2, 4, 8, 16, 32, 60, 60} {
		m.onMainProcessExit(now, ExitStatus{Code: 1})
		expect(t, m, now, actionKill, 0)
		m.onAllProcessesGone(now)
		if want > 0 {
			expect(t, m, now, actionNone, now+want*time.Second)
		}
		if m.delayed != (want > 0) {
			t.Errorf("delayed is %v before a wait of %d s", m.delayed, want)
		}
		now += want * time.Second
		expect(t, m, now, actionStart, 0)
		m.onStartResult(now, true)
	}
	now += stableRunTime
	m.onMainProcessExit(now, ExitStatus{})
	expect(t, m, now, actionKill, 0)
	m.onAllProcessesGone(now)
	expect(t, m, now, actionStart, 0) // at once, after a stable time
}

// A start that the agent asked for with a number above 1 is one of its own
// restarts: the next end is not answered at once.
func TestKeeperDelaysItsNextRestartAfterARestartByTheAgent(t *testing.T) {
	m := &stateMachine{phase: phaseIdle}
	if err := m.scheduleFirstStart(0, workload.Lease{Deadline: time.Hour}, 5); err != nil {
		t.Fatal(err)
	}
	expect(t, m, 0, actionStart, 0)
	m.onStartResult(0, true)
	m.onMainProcessExit(0, ExitStatus{})
	expect(t, m, 0, actionKill, 0)
	m.onAllProcessesGone(0)
	if !m.delayed || m.startNumber != 5 {
		t.Errorf("%+v", m)
	}
	m.leaveRestartToAgent(4)
	expect(t, m, 0, actionNone, time.Second)
	m.leaveRestartToAgent(5)
	expect(t, m, 0, actionNone, 0)
	if m.phase != phaseOver {
		t.Errorf("phase %s after the agent took over", m.phase)
	}
}

func TestRemainingProcessesGetTheGracePeriodAfterTheMainOneExits(t *testing.T) {
	m := leased(t, time.Hour)
	m.requestStop(0, syscall.SIGTERM, 10*time.Second)
	expect(t, m, 0, actionSignal, 0)
	expect(t, m, 0, actionNone, 10*time.Second)
	m.onMainProcessExit(time.Second, ExitStatus{})
	expect(t, m, time.Second, actionCheck, 0) // not a kill: the rest has the grace
	m.requestStop(2*time.Second, syscall.SIGTERM, time.Second)
	expect(t, m, 3*time.Second, actionKill, 0)
	m.onAllProcessesGone(3 * time.Second)
	if m.phase != phaseOver || m.exit.Fenced {
		t.Errorf("%+v", m)
	}
}

func TestStateMachineRefusesInvalidStartsAndExtensions(t *testing.T) {
	m := &stateMachine{phase: phaseIdle}
	if err := m.scheduleFirstStart(10*time.Second, workload.Lease{Deadline: 11 * time.Second, Fence: time.Second}, 1); err == nil {
		t.Error("started with no time to run")
	}
	if err := m.extendLease(0, 0, time.Hour); err == nil {
		t.Error("extended with nothing to extend")
	}
	m = leased(t, 10*time.Second)
	if err := m.scheduleFirstStart(0, m.lease, 1); err == nil {
		t.Error("started twice")
	}
	if err := m.extendLease(0, 7, 9*time.Second); err == nil {
		t.Error("taken an older deadline")
	}
	if err := m.extendLease(0, 8, 20*time.Second); err == nil {
		t.Error("taken another token")
	}
	if err := m.extendLease(0, 7, 10*time.Second); err != nil {
		t.Errorf("the same deadline again: %v", err)
	}
}

// A frozen keeper restarts nothing, and its agent may take over at once. After a thaw the
// keeper continues. Without either, it ends with the lease.
func TestLeaseKeeperRestartsNothingDuringAFreeze(t *testing.T) {
	ended := func(held bool) *stateMachine {
		m := leased(t, 10*time.Second)
		m.suspendRestarts(held)
		m.onMainProcessExit(time.Second, ExitStatus{})
		m.nextAction(time.Second)
		m.onAllProcessesGone(time.Second)
		return m
	}
	m := ended(true)
	if do, wake := m.nextAction(time.Second); do != actionNone || wake != 9*time.Second || !m.delayed {
		t.Fatalf("held: it says %d and wakes at %s; to be taken over: %v", do, wake, m.delayed)
	}
	m.suspendRestarts(false)
	if do, _ := m.nextAction(2 * time.Second); do != actionStart {
		t.Fatalf("let go of: it says %d", do)
	}
	m = ended(false)
	m.suspendRestarts(true) // it was about to start
	if do, _ := m.nextAction(time.Second); do != actionNone {
		t.Fatalf("held while it waits: it says %d", do)
	}
	m.leaveRestartToAgent(1)
	if m.phase != phaseOver {
		t.Fatalf("taken over: %s", m.phase)
	}
	m = ended(true)
	if do, _ := m.nextAction(9 * time.Second); do != actionNone || m.phase != phaseOver {
		t.Fatalf("at the end of the lease: it says %d, %s", do, m.phase)
	}
}
