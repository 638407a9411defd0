//go:build amd64 || arm64

package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// executable is a program in a sealed memfd.
type executable struct{ file *os.File }

func newExecutable() (*executable, error) {
	const flags = unix.MFD_CLOEXEC | unix.MFD_ALLOW_SEALING
	fd, err := unix.MemfdCreate(processName, flags|unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // before Linux 6.3
		fd, err = unix.MemfdCreate(processName, flags)
	}
	if errors.Is(err, unix.EACCES) {
		err = fmt.Errorf("%w; set the sysctl vm.memfd_noexec to 0 or 1", err)
	}
	if err != nil {
		return nil, fmt.Errorf("make an executable file in memory: %w", err)
	}
	return &executable{os.NewFile(uintptr(fd), processName)}, nil
}

func (e *executable) seal() error {
	_, err := unix.FcntlInt(e.file.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_SEAL|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_WRITE)
	return os.NewSyscallError("seal the copy", err)
}

func (e *executable) close() error { return e.file.Close() }

// run runs the program and waits for it to exit. It kills the program if ctx is cancelled. The kernel also kills the program
// if the thread that started it dies.
func (e *executable) run(ctx context.Context, stdin io.Reader, stdout, stderr io.Writer, limits Limits) (status syscall.WaitStatus, err error) {
	var ours, theirs [3]*os.File
	defer closeAll(&ours)
	defer closeAll(&theirs)
	for i := range ours {
		if ours[i], theirs[i], err = os.Pipe(); err != nil {
			return 0, fmt.Errorf("it cannot be started: %w", err)
		}
	}
	ours[0], theirs[0] = theirs[0], ours[0]

	done := make(chan struct{})
	go program.RunOnDedicatedThread(func() {
		defer close(done)
		var process *os.Process
		if process, err = e.start(theirs, limits); err != nil {
			err = fmt.Errorf("it cannot be started: %w", err)
			return
		}
		closeAll(&theirs)
		// Close the pipes on cancellation, so that reading them cannot hang. Where seccomp is unavailable the program can
		// fork, and its child could hold them open.
		defer context.AfterFunc(ctx, func() { closeAll(&ours) })()

		var streams sync.WaitGroup
		var cut error
		streams.Go(func() { _, _ = io.Copy(ours[0], stdin); ours[0].Close() }) // a program need not read its input
		streams.Go(func() { _, cut = io.Copy(stdout, ours[1]) })
		streams.Go(func() { _, _ = io.Copy(stderr, ours[2]) })
		status, err = supervise(ctx, process, limits)
		if streams.Wait(); err == nil && cut != nil {
			err = cmp.Or(context.Cause(ctx), cut)
		}
	})
	<-done
	return status, err
}

func closeAll(files *[3]*os.File) {
	for _, f := range files {
		f.Close() // closing a nil or closed file is harmless
	}
}

// memoryInterval is the time between two measurements of a program's memory.
const memoryInterval = 5 * time.Millisecond

// supervise waits for a process and reaps it. It kills the process if ctx ends or the process uses too much memory.
func supervise(ctx context.Context, process *os.Process, limits Limits) (syscall.WaitStatus, error) {
	var state *os.ProcessState
	ended := make(chan error)
	go func() {
		var err error
		state, err = process.Wait()
		ended <- err
	}()

	tick := time.NewTicker(memoryInterval)
	defer tick.Stop()
	var reason error
	for cancelled := ctx.Done(); ; {
		select {
		case <-cancelled:
			cancelled, reason = nil, context.Cause(ctx)
			tick.Stop()
			_ = process.Kill()
		case <-tick.C:
			stat, _ := program.ReadStat(process.Pid)
			if stat.Resident > limits.Memory {
				reason = limits.memoryError()
			}
			// Also kill a process whose main thread has ended, because its memory can no longer be measured. If the whole
			// process is exiting anyway, the signal does not change its exit status.
			if reason != nil || stat.Exiting {
				_ = process.Kill()
			}
		case err := <-ended:
			if err != nil {
				return 0, fmt.Errorf("it cannot be awaited: %w", err)
			}
			return state.Sys().(syscall.WaitStatus), cmp.Or(reason, context.Cause(ctx)) // report an ended ctx even after a clean exit: the input may have been cut off
		}
	}
}
