//go:build linux

package keeper

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
)

const (
	firstRequestTimeout = 15 * time.Second // how long this process waits after launch for the request to start the copy
	releaseMemoryAfter  = 2 * time.Second  // time after the start at which startup memory is released
	closeTimeout        = 2 * time.Second  // how long this process tries to send its final status before it exits
)

// Run is the main function of a lease keeper: a process that runs a singleton copy and stops it when its lease expires. Call
// it first thing in main. Standard input must be the listening control socket; the copy inherits standard output and error.
// Run returns when the copy has ended and will not be restarted. It returns an error only if initialisation fails.
func Run() error {
	tuneProcess()
	k, err := newLeaseKeeper()
	if err != nil {
		return fmt.Errorf("keeper: %w", err)
	}
	defer k.close()
	k.runMainLoop()
	return nil
}

// leaseKeeper supervises one singleton copy and stops it when its lease expires. It feeds events to the state machine and
// performs the resulting actions, all on one goroutine.
type leaseKeeper struct {
	state      stateMachine
	processes  processTree
	owner      *Account // the copy's user, if systemd started this process as that user
	server     *server
	alarm      *alarm
	watchdog   *watchdogTimer
	sigchld    chan os.Signal
	term       chan os.Signal
	ended      chan struct{} // closed when the loop stops taking calls
	startError string
	published  Status
}

func newLeaseKeeper() (k *leaseKeeper, err error) {
	k = &leaseKeeper{state: stateMachine{phase: phaseIdle}, ended: make(chan struct{}),
		sigchld: make(chan os.Signal, 1), term: make(chan os.Signal, 1)}

	// Discard signals that are meant for the agent's terminal or process group, such as Ctrl-C. Use a handler, not
	// signal.Ignore: ignored signals stay ignored across exec, so the copy would ignore them too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGPIPE, syscall.SIGTSTP)
	signal.Notify(k.sigchld, syscall.SIGCHLD)
	signal.Notify(k.term, syscall.SIGTERM)

	if k.owner, err = becomeRoot(); err != nil {
		return nil, err
	}
	if k.watchdog, err = newWatchdogTimer(); err != nil {
		return nil, err
	}
	if k.alarm, err = newAlarm(); err != nil {
		return nil, err
	}

	in := os.NewFile(0, "orders")
	if k.server, err = newServer(in); err != nil {
		k.alarm.close()
		return nil, err
	}
	in.Close()
	k.server.publish(k.status())
	return k, nil
}

// becomeRoot switches this process to root, so that the copy it supervises cannot signal or trace it. This applies when
// systemd has started the process as the copy's user, with CAP_SETUID. It returns that user, or nil if it did not switch.
func becomeRoot() (*Account, error) {
	uid, gid := os.Geteuid(), os.Getegid()
	if uid == 0 || !maySetUID() {
		return nil, nil
	}
	if err := syscall.Setresuid(0, 0, 0); err != nil {
		return nil, fmt.Errorf("become another user than the copy: %w", err)
	}
	return &Account{UID: uint32(uid), GID: uint32(gid)}, nil
}

func maySetUID() bool {
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	return unix.Capget(&hdr, &data[0]) == nil && data[0].Effective&(1<<unix.CAP_SETUID) != 0
}

// runMainLoop handles signals, timers and requests until the state machine reaches phaseOver.
func (k *leaseKeeper) runMainLoop() {
	served := make(chan struct{})
	go func() {
		defer close(served)
		k.server.serve(k.ended)
	}()

	idle := time.NewTimer(firstRequestTimeout)
	defer idle.Stop()
	rest := time.NewTimer(releaseMemoryAfter)
	defer rest.Stop()

	for k.performDueActions() {
		select {
		case <-k.alarm.C:
		case <-k.sigchld:
			k.reap()
		case <-k.term: // systemd is stopping the unit, or the host shuts down
			k.state.requestStop(bootclock.Now(), k.state.lease.Signal, k.processes.program.Grace)
		case c := <-k.server.calls:
			c.reply <- k.handleRequest(c.req)
		case <-rest.C:
			releaseMemory()
		case <-idle.C:
			if k.state.phase == phaseIdle {
				k.state.requestStop(bootclock.Now(), 0, 0) // the agent that launched this process has died
			}
		}
	}

	close(k.ended)
	k.closeServer()
	<-served
}

// closeServer sends the last status to watchers, and waits briefly for them to read it.
func (k *leaseKeeper) closeServer() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		k.server.close()
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout):
	}
}

// performDueActions performs all actions that are due, publishes the status if it has changed, and sets the timers. It returns false when
// this process should exit.
func (k *leaseKeeper) performDueActions() bool {
	for {
		do, wake := k.state.nextAction(bootclock.Now())
		if do != actionNone {
			k.perform(do)
			continue
		}

		if st := k.status(); st != k.published {
			k.published = st
			k.server.publish(st)
		}
		if k.state.phase == phaseOver {
			return false
		}

		// Only a bug can make these fail, and the lease cannot be enforced without a
		// timer.
		if err := errors.Join(k.watchdog.setDeadline(k.state.watchdogDeadline()), k.alarm.setDeadline(wake)); err != nil {
			panic("keeper: set timer: " + err.Error())
		}
		return true
	}
}

func (k *leaseKeeper) perform(do processAction) {
	switch do {
	case actionStart:
		// Set the timer before the exec, so that the copy never runs without it.
		if err := k.watchdog.setDeadline(k.state.watchdogDeadline()); err != nil {
			panic("keeper: set timer: " + err.Error())
		}
		err := k.processes.start(k.state.startNumber)
		k.startError = ""
		if err != nil {
			k.startError = err.Error()
		}
		k.state.onStartResult(bootclock.Now(), err == nil)
	case actionSignal:
		k.processes.signalAll(k.state.signal)
	case actionKill:
		k.processes.kill()
		k.reap()
	case actionCheck:
		k.reap()
	}
}

// reap reaps exited children, and informs the state machine when the main process has exited and when no process is left.
func (k *leaseKeeper) reap() {
	if e, ok := k.processes.reap(); ok {
		if k.state.onMainProcessExit(bootclock.Now(), e); k.state.phase == phaseEnding {
			k.processes.image.InitProcess().End() // quicker than finding and killing each process
		}
	}
	if !k.state.alive && k.processes.allExited() {
		k.state.onAllProcessesGone(bootclock.Now())
	}
}

// handleRequest handles a request.
func (k *leaseKeeper) handleRequest(req request) (r reply) {
	var err error
	switch req.Op {
	case opStart:
		err = k.handleStartRequest(req)
	case opExtend:
		// Reset the watchdog timer before replying. A client that has got the reply can then be sure that the timer will not
		// fire at the old deadline.
		err = errors.Join(k.state.extendLease(bootclock.Now(), req.Token, req.Deadline), k.watchdog.setDeadline(k.state.watchdogDeadline()))
	case opStop:
		k.state.requestStop(bootclock.Now(), req.Signal, req.Grace)
	case opSignal:
		err = k.signalMainProcess(req.Signal)
	case opFreeze:
		k.state.suspendRestarts(req.Hold)
	case opCancelRestart:
		k.state.leaveRestartToAgent(req.Start)
	case opStatus:
	default:
		err = fmt.Errorf("request %q is not known", req.Op)
	}
	r.Status = k.status()
	if err != nil {
		r.Err, r.Errno = err.Error(), errnoOf(err)
	}
	return r
}

func (k *leaseKeeper) signalMainProcess(sig syscall.Signal) error {
	if k.processes.pid == 0 || sig <= 0 {
		return syscall.ESRCH
	}
	return syscall.Kill(k.processes.pid, sig)
}

// handleStartRequest handles the agent's initial request to start the copy. A failed start is not retried: the agent gets
// the error, and this process exits.
func (k *leaseKeeper) handleStartRequest(req request) error {
	if req.Program == nil || req.Lease == nil || len(req.Program.Argv) == 0 {
		return errors.New("start: no program or no lease")
	}
	if err := k.state.scheduleFirstStart(bootclock.Now(), *req.Lease, req.Start); err != nil {
		return err
	}

	p := *req.Program
	if p.User == nil && k.owner != nil {
		p.User, p.KeepGroups = k.owner, true
	}
	if err := k.processes.prepare(p); err != nil {
		k.state.requestStop(bootclock.Now(), 0, 0)
		return fmt.Errorf("start: %w", err)
	}

	k.state.phase = phaseStarting
	k.state.startNumber++
	if err := k.watchdog.setDeadline(k.state.watchdogDeadline()); err != nil {
		return err
	}
	err := k.processes.start(k.state.startNumber)
	k.state.onStartResult(bootclock.Now(), err == nil)
	if err != nil {
		k.state.requestStop(bootclock.Now(), 0, 0)
	}
	return err
}

// status returns the current state of the copy and its lease.
func (k *leaseKeeper) status() Status {
	st := Status{
		Phase: string(k.state.phase), Start: k.state.startNumber, Lease: k.state.lease, Why: k.startError,
		Delayed: k.state.phase == phaseWaiting && k.state.delayed,
	}
	if k.processes.pid != 0 {
		st.Pid, st.StartTime, st.Began = k.processes.pid, k.processes.startTime, k.state.startedAt
	}
	if k.state.exit.Start != 0 {
		st.Last = k.state.exit
	}
	return st
}

func (k *leaseKeeper) close() { k.alarm.close() }
