//go:build !linux || !(amd64 || arm64)

package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// MissingProtections returns the parts of the isolation that this process cannot enforce, as short phrases.
func MissingProtections() []string {
	return []string{ownUser, emptyRoot, ownPIDs, noAccess, memoryLimit}
}

// executable is a program in a temporary file.
type executable struct{ file *os.File }

func newExecutable() (*executable, error) {
	file, err := os.CreateTemp("", "ganglion-program-")
	return &executable{file}, err
}

func (e *executable) seal() error { return errors.Join(e.file.Chmod(0o500), e.file.Close()) }

func (e *executable) close() error {
	e.file.Close() // the file is still open only if Load has refused the program
	return os.Remove(e.file.Name())
}

// run runs the program until it exits or ctx is cancelled. Then it kills the program's process group.
func (e *executable) run(ctx context.Context, stdin io.Reader, stdout, stderr io.Writer, limits Limits) (syscall.WaitStatus, error) {
	cmd := exec.CommandContext(ctx, e.file.Name())
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = "/", limits.environment(), stdin, stdout, stderr
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setsid: true}, time.Second
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("it cannot be started: %w", err)
	}
	err := cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	if err != nil && ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		return 0, fmt.Errorf("it left its output open: %w", err)
	}
	return cmd.ProcessState.Sys().(syscall.WaitStatus), nil
}
