package mirrors

import (
	"context"
	"net/http"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use RemoveAllMirrors.
func (mgr *Manager) Clear() error { return mgr.RemoveAllMirrors() }

// Deprecated: Use TriggerFinalUpdates.
func (mgr *Manager) Fetch(stoppedCopies []topology.CopyRest) { mgr.TriggerFinalUpdates(stoppedCopies) }

// Deprecated: Use UpdateMirrorNow.
func (mgr *Manager) Refresh(ctx context.Context, id workload.CopyID, mirrorID uint64) (transfer.MirrorState, error) {
	return mgr.UpdateMirrorNow(ctx, id, mirrorID)
}

// Deprecated: Use LockMirrorDir.
func (mgr *Manager) Rest(ctx context.Context, id workload.CopyID, mirrorID uint64) (tree string, _ topology.Lineage, release func(), err error) {
	return mgr.LockMirrorDir(ctx, id, mirrorID)
}

// Deprecated: Use CopiesWithoutWriters.
func (mgr *Manager) Rests(writersStopped func(workload.CopyID) (runs uint64, ok bool)) (list []topology.CopyRest) {
	return mgr.CopiesWithoutWriters(writersStopped)
}

// Deprecated: Use AllStoppedCopiesMirrored.
func (mgr *Manager) Sent() bool { return mgr.AllStoppedCopiesMirrored() }

// Deprecated: Use MirrorUpdateHandler.
func (mgr *Manager) Serve(holder topology.Holder, id workload.CopyID) (http.Handler, error) {
	return mgr.MirrorUpdateHandler(holder, id)
}

// Deprecated: Use SetAssignments.
func (mgr *Manager) Set(s topology.HostAssignments) { mgr.SetAssignments(s) }

// Deprecated: Use PromoteMirror.
func (mgr *Manager) Take(ctx context.Context, id workload.CopyID, mirrorID uint64, destDir string) error {
	return mgr.PromoteMirror(ctx, id, mirrorID, destDir)
}

// Deprecated: Use FindCompleteMirror.
func (mgr *Manager) Whole(id workload.CopyID) (mirrorID uint64) { return mgr.FindCompleteMirror(id) }

// Deprecated: Use AlignVolumeDirs.
func MatchVolumes(tree string, wanted []string) error { return AlignVolumeDirs(tree, wanted) }

// Deprecated: Use DataManager.
type Owner = DataManager
