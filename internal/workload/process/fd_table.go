//go:build linux

package process

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// fdTable is the private file descriptor table of a thread that starts copies. A fork duplicates the calling thread's table,
// and the exec then closes most of it. Keeping this table nearly empty makes both steps fast, however many files the agent
// has open.
//
// On a thread with a private table, descriptor numbers refer to different files than in the rest of the process. Code on
// that thread must therefore not share descriptors with other threads. This rules out os.File and logging.
type fdTable struct {
	agent int // pidfd of the agent's process, for fetching descriptors with pidfd_getfd
}

// errShared means that a launcher thread cannot get a descriptor table of its own, and has to share the agent's.
var errShared = errors.New("the launcher shares the agent's descriptors")

// newFDTable gives the calling thread its own descriptor table. The thread must be locked, must not be the main thread and
// must end with its goroutine. The error errShared is permanent, and leaves the thread unchanged. After any other error the
// thread must end, but a retry on a new thread may succeed.
func newFDTable() (*fdTable, error) {
	keep, err := pollerDescriptors()
	if err != nil {
		return nil, err
	}
	if err := checkCanFetchFDs(); err != nil {
		return nil, wrapIfPermanentError(err)
	}

	last := keep[len(keep)-1] // descriptors above this one are not copied into the new table
	if err := unix.CloseRange(uint(last+1), math.MaxInt32, unix.CLOSE_RANGE_UNSHARE); err != nil {
		return nil, wrapIfPermanentError(err)
	}
	next := 3
	for _, fd := range keep {
		if next < fd {
			if err := unix.CloseRange(uint(next), uint(fd-1), 0); err != nil {
				return nil, err
			}
		}
		unix.CloseOnExec(fd)
		next = fd + 1
	}

	agent, err := unix.PidfdOpen(os.Getpid(), 0)
	return &fdTable{agent: agent}, err
}

// wrapIfPermanentError wraps the error of a system call in errShared, unless it is a temporary
// lack of resources.
func wrapIfPermanentError(err error) error {
	for _, passes := range []error{unix.EMFILE, unix.ENFILE, unix.ENOMEM} {
		if errors.Is(err, passes) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", errShared, err)
}

// pollerDescriptors returns the descriptors of the Go runtime's poller, in ascending order. Launcher threads must keep them,
// because the runtime uses them on any thread: it polls at the end of a garbage collection, and wakes the poller when a
// timer is set. The result includes all other epoll and eventfd descriptors, which cannot be distinguished and do no harm.
func pollerDescriptors() ([]int, error) {
	r, w, err := os.Pipe() // opening a pipe makes the runtime create its poller
	if err != nil {
		return nil, err
	}
	r.Close()
	w.Close()
	const dir = "/proc/self/fd"
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	var fds []int
	found := map[string]bool{"anon_inode:[eventpoll]": false, "anon_inode:[eventfd]": false}
	for _, e := range entries {
		target, _ := os.Readlink(filepath.Join(dir, e.Name()))
		fd, err := strconv.Atoi(e.Name())
		if _, ok := found[target]; ok && err == nil && fd > 2 {
			found[target] = true
			fds = append(fds, fd)
		}
	}

	for kind, ok := range found {
		if !ok {
			return nil, fmt.Errorf("%w: the runtime has no %s", errShared, kind)
		}
	}
	slices.Sort(fds)
	return fds, nil
}

// checkCanFetchFDs checks that pidfd_getfd(2) works. A thread with a private descriptor table needs it to copy descriptors
// from the process's main table.
func checkCanFetchFDs() error {
	agent, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return err
	}
	defer unix.Close(agent)
	fd, err := unix.PidfdGetfd(agent, agent, 0)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// forkExec is syscall.ForkExec for a thread with a private descriptor table. The descriptors in attr were opened on other
// threads, and are not valid on this one. So it duplicates them with pidfd_getfd(2) first, and closes the duplicates
// afterwards.
func (t *fdTable) forkExec(path string, argv []string, attr *syscall.ProcAttr) (int, error) {
	localAttr, sys := *attr, *attr.Sys
	localAttr.Sys, localAttr.Files = &sys, make([]uintptr, 0, len(attr.Files))
	fetched := make([]int, 0, len(attr.Files)+1)
	defer func() {
		for _, fd := range fetched {
			unix.Close(fd)
		}
	}()
	fetch := func(fd int) (int, error) {
		got, err := unix.PidfdGetfd(t.agent, fd, 0)
		if err != nil {
			return 0, fmt.Errorf("hand over descriptor %d: %w", fd, err)
		}
		fetched = append(fetched, got)
		return got, nil
	}

	for _, file := range attr.Files {
		fd, err := fetch(int(file))
		if err != nil {
			return 0, err
		}
		localAttr.Files = append(localAttr.Files, uintptr(fd))
	}
	if sys.UseCgroupFD {
		var err error
		if sys.CgroupFD, err = fetch(sys.CgroupFD); err != nil {
			return 0, err
		}
	}
	return syscall.ForkExec(path, argv, &localAttr)
}
