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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// launchRequest is one fork and exec, handed to a launcher thread.
type launchRequest struct {
	path string
	argv []string
	attr *syscall.ProcAttr

	volumes []workload.Volume
	binds   []workload.Bind
	copyDir string // the copy's directory, which contains the volumes

	settings workload.Settings // the launcher applies only Umask and LowPorts
	fileCaps program.Capabilities

	restart bool // the launch is a restart; see yieldCPUToRestartedCopy

	pid      int
	pidfd    int // pidfd of the started process
	executed time.Time
	err      error
	done     chan struct{}
}

// headStart is how long the agent sleeps after it has restarted a copy, to leave the CPU to the new process. It is about the
// time that a small program needs from exec to its first instruction.
const headStart = 500 * time.Microsecond

// yieldCPUToRestartedCopy sleeps briefly, so that a copy that was just restarted gets to run. Otherwise the agent, which has a
// higher priority, would preempt the copy with its own bookkeeping. On a busy host the copy would then wait a whole time
// slice. The raw system call keeps the Go runtime from waking another agent thread meanwhile.
func (l *launchRequest) yieldCPUToRestartedCopy() {
	if l.restart && l.err == nil {
		wait := unix.NsecToTimespec(headStart.Nanoseconds())
		_, _, _ = unix.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&wait)), 0, 0) // a signal may end it early
	}
}

// newLaunchRequest builds the request to fork and exec a copy's program, or an extra command such as a health check.
func (p *preparedStart) newLaunchRequest(attr *syscall.ProcAttr, copyDir string) *launchRequest {
	return &launchRequest{
		path: p.path, argv: p.argv, attr: attr, fileCaps: p.fileCaps,
		volumes: p.spec.Volumes, binds: p.spec.Binds, copyDir: copyDir, settings: program.DropUnsupportedSettings(p.spec.Settings),
	}
}

// Kinds of launcher threads.
const (
	plain    = iota // copies that run as root and keep all privileges
	confined        // for non-root copies: sets no_new_privs and drops capabilities for good
)

// fork runs l on the launcher thread of the given kind. Go's fork/exec cannot set no_new_privs, the bounding set or the
// umask of a child. All three belong to threads and are inherited, so they are set once on a thread that does nothing
// but fork. That costs each start one thread switch.
func (d *Driver) fork(kind int, l *launchRequest) error {
	l.pidfd, l.done = -1, make(chan struct{})
	if err := d.sendToLauncherThread(kind, l); err != nil {
		return err
	}
	<-l.done
	if l.err != nil || l.pidfd >= 0 {
		return l.err
	}

	// Open the pidfd here, because one from the fork would be in the launcher thread's private descriptor table. The pid
	// cannot have been reused, because only the agent reaps the child.
	var err error
	if l.pidfd, err = unix.PidfdOpen(l.pid, 0); err != nil {
		killAndReap(l.pid)
		return fmt.Errorf("watch process %d (Linux 5.10 or later is needed): %w", l.pid, err)
	}
	return nil
}

// sendToLauncherThread hands l to a launcher thread. A launch that needs mounts, a umask or capabilities gets a new thread.
func (d *Driver) sendToLauncherThread(kind int, l *launchRequest) error {
	if len(l.volumes)+len(l.binds) > 0 || l.settings.Umask != "" || l.settings.LowPorts || l.fileCaps != 0 {
		if !d.goUnlessClosed(func() { program.RunOnDedicatedThread(func() { d.launchOnOwnThread(kind, l) }) }) {
			return ErrClosed
		}
		return nil
	}
	reqs, err := d.launcherQueue(kind)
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

// run forks and execs on the launcher thread. The argument is the thread's private descriptor table, or nil if it shares the
// agent's.
func (l *launchRequest) run(privateFDs *fdTable) {
	if privateFDs != nil {
		l.pid, l.err = privateFDs.forkExec(l.path, l.argv, l.attr)
	} else {
		l.attr.Sys.PidFD = &l.pidfd
		l.pid, l.err = syscall.ForkExec(l.path, l.argv, l.attr)
	}
	l.executed = time.Now()
}

func (d *Driver) launcherQueue(kind int) (chan *launchRequest, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, ErrClosed
	}
	if d.launchers[kind] != nil {
		return d.launchers[kind], nil
	}
	reqs, ready := make(chan *launchRequest), make(chan error)
	d.wg.Go(func() { program.RunOnDedicatedThread(func() { d.launcherThread(kind, reqs, ready) }) })
	if err := <-ready; err != nil {
		return nil, fmt.Errorf("confine a thread for starting copies: %w", err)
	}
	d.launchers[kind] = reqs
	return reqs, nil
}

// launcherThread confines the calling thread and then serves launch requests. It needs a dedicated thread, so that no
// other goroutine ever runs with that confinement.
func (d *Driver) launcherThread(kind int, reqs chan *launchRequest, ready chan error) {
	warn, err := program.ConfineThread(program.Confinement{Plain: kind == plain, Privileged: d.isRoot, KeepClass: d.keepClass})
	if warn != nil {
		d.log.Warn("confine copies", "error", warn)
	}

	var privateFDs *fdTable
	if err == nil && !d.shareTable {
		privateFDs, err = newFDTable()
	}
	if errors.Is(err, errShared) {
		d.log.Info("starts take longer the more descriptors the agent holds", "error", err)
		err = nil
	}

	ready <- err
	for err == nil {
		select {
		case l := <-reqs:
			runLaunches(l, reqs, privateFDs)
		case <-d.closing:
			return
		}
	}
}

// runLaunches serves the given launch request and all that are queued behind it. It yields the CPU to the new process only
// after the last one, so that no queued launch has to wait.
func runLaunches(l *launchRequest, waiting <-chan *launchRequest, privateFDs *fdTable) {
	for l != nil {
		l.run(privateFDs)
		var next *launchRequest
		select {
		case next = <-waiting:
		default:
			l.yieldCPUToRestartedCopy()
		}
		close(l.done)
		l = next
	}
}

const oomScoreFile = "oom_score_adj"

// agentIsOOMProtected reports whether the agent has a negative oom_score_adj, which its systemd unit normally sets. Copies
// inherit that protection from the OOM killer, so it must then be reset for them.
func agentIsOOMProtected() bool {
	b, err := os.ReadFile("/proc/self/" + oomScoreFile)
	return err == nil && len(b) > 0 && b[0] == '-'
}

// resetOOMScore removes the OOM protection that a started copy has inherited from the agent. It runs after the exec, off
// the fast path; processes that the copy forked earlier stay protected.
func (d *Driver) resetOOMScore(pid int) {
	if !d.oomProtected {
		return
	}
	path := "/proc/" + strconv.Itoa(pid) + "/" + oomScoreFile
	if err := os.WriteFile(path, []byte("0"), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("copy keeps the agent's OOM score", "pid", pid, "error", err)
	}
}

// closeOnExecAll marks all descriptors above 2 close-on-exec, on kernels without close_range.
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
