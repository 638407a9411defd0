//go:build linux

package volumes

import (
	"context"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// CopyOfTrashEntry returns the copy whose directory or mirror an entry of the trash directory was.
func CopyOfTrashEntry(e removed.Entry) (id workload.CopyID, ok bool) {
	id, err := workload.ParseCopyID(e.App + "/" + strings.TrimSuffix(e.Part, mirrorTrashSuffix))
	return id, err == nil
}

// IsTrashEntrySuperseded reports whether the present data of a copy has every write of an entry, on a host that answers.
// It asks the leader, and returns false without an answer.
func (mgr *Manager) IsTrashEntrySuperseded(ctx context.Context, e removed.Entry) bool {
	id, ok := CopyOfTrashEntry(e)
	kept := mgr.lineageOfTrashEntry(e)
	if !ok || kept == "" {
		return false
	}
	return supersedes(mgr.fetchHomes(ctx, id.App).forCopy(id), kept)
}

func supersedes(present topology.CopyData, kept topology.Lineage) bool {
	return present.Available && present.Lineage.AtEndOfBranch().HasAllWritesOf(kept)
}
