package pauses

import (
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use PausableCopy.
type Copy = PausableCopy

// Deprecated: Use PauseLock.
type Gate = PauseLock

// Deprecated: Use WaitToRunCommand.
func (l *PauseLock) Admit(ctx context.Context) (onStarted func(ProcessSet), onFinished func(), err error) {
	return l.WaitToRunCommand(ctx)
}

// Deprecated: Use ResumeAndBlockPauses.
func (l *PauseLock) Interrupt(cause error) (unblock func()) { return l.ResumeAndBlockPauses(cause) }

// Deprecated: Use ProcessSet.
type Part = ProcessSet

// Deprecated: Use RunPauseHelper.
func RunGuard() error { return RunPauseHelper() }

// Deprecated: Use StartHelperFunc.
type StartGuard = StartHelperFunc

// Deprecated: Use Request.
type Task = Request

// Deprecated: Use SetMainProcess.
func (r *Request) SetFirst(i workload.Instance) error { return r.SetMainProcess(i) }
