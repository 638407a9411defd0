package hook

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
)

// Result describes one run of a command. It is plain data, because it can come from another process (see Runner).
type Result struct {
	Started  bool   // the program was executed
	Exited   bool   // it exited by itself
	TimedOut bool   // it was killed because its timeout had passed
	Status   int    // its exit status, if it exited
	Cause    string // why it did not start, or did not exit by itself
	Output   []byte
	Stderr   []byte // the end of stderr; empty with Command.Errors
}

// Err returns why the command has failed, or nil if it exited with status 0.
func (r Result) Err() error {
	switch {
	case !r.Exited:
		return errors.New(r.Cause)
	case r.Status != 0:
		return fmt.Errorf("it ended with status %d", r.Status)
	}
	return nil
}

// Execute runs a command as Run does, and describes how it ended.
func Execute(ctx context.Context, c Command) Result {
	e := newExecution(c, cgroupParent{dir: ownCgroupDir()})
	return e.resultOf(e.run(ctx))
}

// resultOf describes an execution that has ended with err.
func (e *execution) resultOf(err error) Result {
	r := Result{Started: e.started, TimedOut: errors.Is(err, ErrTooSlow), Output: e.stdout.b, Stderr: e.stderr.b}

	exit, isExit := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // status 0, even if a remaining process has kept a pipe open
		r.Exited = true
	case isExit && exit.Exited():
		r.Exited, r.Status = true, exit.ExitCode()
	case isExit:
		r.Cause = "it was ended by a signal: " + exit.Error()
	default:
		r.Cause = err.Error()
	}
	return r
}
