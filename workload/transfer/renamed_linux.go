package transfer

import (
	"context"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use SnapshotOptions.
type Capture = SnapshotOptions

// Deprecated: Use ErrOnSourceHost.
var ErrAtHome = ErrOnSourceHost

// Deprecated: Use ErrSourceDiskFull.
var ErrHomeFull = ErrSourceDiskFull

// Deprecated: Use LockForReading.
func (m *Mirror) Rest(ctx context.Context) (dir string, st MirrorState, release func(), err error) {
	return m.LockForReading(ctx)
}

// Deprecated: Use UpdateFromSource.
func (m *Mirror) Round(ctx context.Context, cfg UpdateConfig) (MirrorState, error) {
	return m.UpdateFromSource(ctx, cfg)
}

// Deprecated: Use MoveDataOut.
func (m *Mirror) Surrender(ctx context.Context, moveDir func(tree string, st MirrorState) error) error {
	return m.MoveDataOut(ctx, moveDir)
}

// Deprecated: Use IsDiskFull.
func NoRoom(err error) bool { return IsDiskFull(err) }

// Deprecated: Use SyncOnce.
func (r *Receiver) Pass(ctx context.Context) (Result, error) { return r.SyncOnce(ctx) }

// Deprecated: Use FreeSpaceError.
type RoomError = FreeSpaceError

// Deprecated: Use UpdateConfig.
type RoundConfig = UpdateConfig
