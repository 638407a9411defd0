//go:build linux

package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// launch is one fork and exec, handed to a launcher thread.
type launch struct {
	path string
	argv []string
	attr *syscall.ProcAttr

	volumes []workload.Volume
	binds   []workload.Bind
	own     string // the copy's directory, which has them

	settings workload.Settings // its umask and LowPorts count here

	restart bool // see giveWay

	pid      int
	pidfd    int // of pid
	executed time.Time
	err      error
	done     chan struct{}
}

// headStart is about the time from a small program's exec to its first instruction.
const headStart = 500 * time.Microsecond

// giveWay keeps the agent still after the exec of a restart. The agent's threads have a higher
// priority than the copy, and their work after a start would take its core. On a busy host the copy
// would then wait for the time slice of another process. The call is raw so that the runtime keeps
// the processor and wakes no other thread.
func (l *launch) giveWay() {
	if l.restart && l.err == nil {
		wait := unix.NsecToTimespec(headStart.Nanoseconds())
		_, _, _ = unix.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&wait)), 0, 0) // a signal may end it early
	}
}

// launch returns the launch of a copy with the directory own, or of a command beside it.
func (p *prepared) launch(attr *syscall.ProcAttr, own string) *launch {
	return &launch{
		path: p.path, argv: p.argv, attr: attr,
		volumes: p.spec.Volumes, binds: p.spec.Binds, own: own, settings: program.Granted(p.spec.Settings),
	}
}

// Kinds of launcher threads.
const (
	plain    = iota // copies that run as root and keep all privileges
	confined        // all others: no new privileges, no capability can come back
)

// fork runs l on the launcher thread of the kind. Go's fork/exec cannot set
// no_new_privs, the bounding set or the umask of a child; but all three belong
// to threads and are inherited, so they are set once on a thread that does
// nothing but fork. It costs a start one switch of threads.
func (d *Driver) fork(kind int, l *launch) error {
	l.pidfd, l.done = -1, make(chan struct{})
	if err := d.dispatch(kind, l); err != nil {
		return err
	}
	<-l.done
	if l.err != nil || l.pidfd >= 0 {
		return l.err
	}
	// A pidfd made by the fork would be in the launcher's table. The pid cannot have
	// been reused, because only the agent reaps it.
	var err error
	if l.pidfd, err = unix.PidfdOpen(l.pid, 0); err != nil {
		abandon(l.pid)
		return fmt.Errorf("watch process %d (Linux 5.10 or later is needed): %w", l.pid, err)
	}
	return nil
}

// dispatch gives l to a thread that carries it out.
func (d *Driver) dispatch(kind int, l *launch) error {
	if len(l.volumes)+len(l.binds) > 0 || l.settings.Umask != "" || l.settings.LowPorts {
		if !d.spawn(func() { program.OwnThread(func() { d.runAlone(kind, l) }) }) {
			return ErrClosed
		}
		return nil
	}
	reqs, err := d.launcher(kind)
	if err != nil {
		return err
	}
	select {
	case reqs <- l:
		return nil
	case <-d.closing:
		return ErrClosed
	}
}

// run forks and execs on the launcher thread. own is the thread's descriptor
// table, or nil if it shares the agent's.
func (l *launch) run(own *table) {
	if own != nil {
		l.pid, l.err = own.forkExec(l.path, l.argv, l.attr)
	} else {
		l.attr.Sys.PidFD = &l.pidfd
		l.pid, l.err = syscall.ForkExec(l.path, l.argv, l.attr)
	}
	l.executed = time.Now()
}

func (d *Driver) launcher(kind int) (chan *launch, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, ErrClosed
	}
	if d.launchers[kind] != nil {
		return d.launchers[kind], nil
	}
	reqs, ready := make(chan *launch), make(chan error)
	d.wg.Go(func() { program.OwnThread(func() { d.launcherThread(kind, reqs, ready) }) })
	if err := <-ready; err != nil {
		return nil, fmt.Errorf("confine a thread for starting copies: %w", err)
	}
	d.launchers[kind] = reqs
	return reqs, nil
}

// launcherThread runs on a thread of its own, so that no other goroutine ever runs with
// its confinement.
func (d *Driver) launcherThread(kind int, reqs chan *launch, ready chan error) {
	warn, err := program.ConfineThread(program.Confinement{Plain: kind == plain, Privileged: d.root, KeepClass: d.keepClass})
	if warn != nil {
		d.log.Warn("confine copies", "error", warn)
	}
	var own *table
	if err == nil && !d.shareTable {
		own, err = newTable()
	}
	if errors.Is(err, errShared) {
		d.log.Info("starts take longer the more descriptors the agent holds", "error", err)
		err = nil
	}
	ready <- err
	for err == nil {
		select {
		case l := <-reqs:
			runAll(l, reqs, own)
		case <-d.closing:
			return
		}
	}
}

// runAll runs l and the launches that wait behind it. Only the last one gives way, because the
// others would delay a start.
func runAll(l *launch, waiting <-chan *launch, own *table) {
	for l != nil {
		l.run(own)
		var next *launch
		select {
		case next = <-waiting:
		default:
			l.giveWay()
		}
		close(l.done)
		l = next
	}
}

const oomScoreFile = "oom_score_adj"

// inheritsOOMScore reports whether the agent is protected from the OOM killer, as
// it is in its own unit. Copies must not inherit that.
func inheritsOOMScore() bool {
	b, err := os.ReadFile("/proc/self/" + oomScoreFile)
	return err == nil && len(b) > 0 && b[0] == '-'
}

// resetOOMScore frees a started copy of the agent's protection. It is done after
// the exec, off the fast path; processes that the copy forked earlier stay
// protected.
func (d *Driver) resetOOMScore(pid int) {
	if !d.oom {
		return
	}
	path := "/proc/" + strconv.Itoa(pid) + "/" + oomScoreFile
	if err := os.WriteFile(path, []byte("0"), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("copy keeps the agent's OOM score", "pid", pid, "error", err)
	}
}

// closeOnExecAll is for kernels without close_range.
func closeOnExecAll() error {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
	return nil
}
