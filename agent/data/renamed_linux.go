package data

import (
	"context"
	"io"
	"net/http"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use DeleteRetainedData.
func (mgr *Manager) Delete(ctx context.Context, id string) error {
	return mgr.DeleteRetainedData(ctx, id)
}

// Deprecated: Use IsTrashEntryInUse.
func (mgr *Manager) Needs(e removed.Entry) bool { return mgr.IsTrashEntryInUse(e) }

// Deprecated: Use IncomingTransfers.
func (mgr *Manager) Reports() (out []TransferProgress) { return mgr.IncomingTransfers() }

// Deprecated: Use OutgoingTransferHandler.
func (mgr *Manager) Serve(ctx context.Context, destHost string, transferID uint64) (http.Handler, error) {
	return mgr.OutgoingTransferHandler(ctx, destHost, transferID)
}

// Deprecated: Use SetAssignments.
func (mgr *Manager) Set(s topology.HostAssignments) { mgr.SetAssignments(s) }

// Deprecated: Use PrepareCopyData.
func (mgr *Manager) Settle(ctx context.Context, id workload.CopyID, want topology.Data) error {
	return mgr.PrepareCopyData(ctx, id, want)
}

// Deprecated: Use WriteFilesPreservingOwners.
func (mgr *Manager) WriteOwnedFiles(ctx context.Context, id workload.CopyID, p string, r io.Reader) error {
	return mgr.WriteFilesPreservingOwners(ctx, id, p, r)
}

// Deprecated: Use DefaultDirLayout.
type Plain = DefaultDirLayout

// Deprecated: Use TransferProgress.
type Report = TransferProgress

// Deprecated: Use WithSharedVolumeOwners.
func WithLenders(placed []topology.Assignment) []topology.Assignment {
	return WithSharedVolumeOwners(placed)
}
