package copies

import (
	"context"
	"io"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use RemoveSavedState.
func Forget(dir string) error { return RemoveSavedState(dir) }

// Deprecated: Use StartWithoutLeader.
func (m *Manager) Alone() { m.StartWithoutLeader() }

// Deprecated: Use ConfirmAssignments.
func (m *Manager) Confirm() { m.ConfirmAssignments() }

// Deprecated: Use RunBackupDumpCommand.
func (m *Manager) Dump(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
	return m.RunBackupDumpCommand(ctx, id, argv, w)
}

// Deprecated: Use ReleaseUnusedLeases.
func (m *Manager) Ended() []topology.LeaseRef { return m.ReleaseUnusedLeases() }

// Deprecated: Use ExtendLease.
func (m *Manager) Extend(ctx context.Context, app string, token uint64, until time.Duration) error {
	return m.ExtendLease(ctx, app, token, until)
}

// Deprecated: Use LeaseTimeRemaining.
func (m *Manager) LeasesLeft() map[string]time.Duration { return m.LeaseTimeRemaining() }

// Deprecated: Use NotifyFreezeChanged.
func (m *Manager) Look() { m.NotifyFreezeChanged() }

// Deprecated: Use SaveLocallyStoppedCopies.
func (m *Manager) SaveLocal() error { return m.SaveLocallyStoppedCopies() }

// Deprecated: Use ReportsWithIndex.
func (m *Manager) Survey() (copies []CopyReport, assignmentsIndex uint64) {
	return m.ReportsWithIndex()
}

// Deprecated: Use ExecOverrides.
type Override = ExecOverrides

// Deprecated: Use ListUnsyncedStateFiles.
func Unflushed(dir string) (paths []string) { return ListUnsyncedStateFiles(dir) }
