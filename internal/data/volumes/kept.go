//go:build linux

package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// Inventory describes the data on a host for the leader: the lineage of each copy's data, the old data that is being
// kept, and the free disk space.
type Inventory struct {
	Lineages []state.CopyLineage
	// Kept lists the data that no copy on this host uses. That is the content of the trash directory (removed/), plus the
	// directories of copies that are not assigned here at present. The latter may still be needed; only the leader knows.
	Kept   []topology.KeptData
	Free   int64        // free disk space in bytes, rounded down so that it seldom changes
	Inodes state.Inodes // rounded like Free
}

// Inventory returns the most recently collected list of the data on this host.
func (mgr *Manager) Inventory() Inventory {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return mgr.inventory
}

func (mgr *Manager) updateDataInventory() {
	coarse := func(n int64) int64 {
		dropped := max(bits.Len64(uint64(n))-5, 0)
		return n >> dropped << dropped
	}
	freeInodes, allInodes := durable.Inodes(mgr.cfg.Dir)
	inv := Inventory{
		Free:   coarse(max(durable.AvailableBytes(mgr.cfg.Dir), 1)),
		Inodes: state.Inodes{Free: coarse(freeInodes), Used: coarse(allInodes - freeInodes)},
	}

	var left []unusedDataDir
	mgr.dirMu.Lock()
	s, _ := mgr.currentAssignments()
	for _, id := range mgr.metadata.copyIDs() {
		m, key := mgr.metadata.readFromDisk(id), topology.CopyKey(id)
		if m.Lineage != "" {
			inv.Lineages = append(inv.Lineages, state.CopyLineage{Copy: key, Data: m.ID, Lineage: m.Lineage.AtStartOfBranch()})
		}
		// The data of a deleted app stays in place until the copy of its successor starts.
		ownsData := func(a state.Assignment) bool { return assignedCopyID(a) == id && !m.isOfDeletedApp(a.Created) }
		if m.ID != 0 && !slices.ContainsFunc(s.Assignments, ownsData) {
			left = append(left, unusedDataDir{
				mgr.cfg.Dirs.CopyDir(id),
				topology.KeptData{ID: mgr.keptDataIDOfCopy(id, m), Copy: key, Number: m.ID, Lineage: m.Lineage.Next()},
			})
		}
	}
	all := append(left, mgr.trashedCopyDirs()...)
	mgr.dirMu.Unlock()
	inv.Kept = mgr.measureUnusedDataDirs(all[:min(len(all), state.MaxKept)])

	mgr.mu.Lock()
	changed := !slices.Equal(inv.Lineages, mgr.inventory.Lineages) || !slices.Equal(inv.Kept, mgr.inventory.Kept)
	mgr.inventory = inv
	mgr.mu.Unlock()
	if changed {
		mgr.cfg.Changed()
	}
}

// unusedDataDir is a data directory that no copy on this host uses, but that has not been deleted yet. Its size fields are
// left zero.
type unusedDataDir struct {
	path string
	topology.KeptData
}

// trashedCopyDirs returns the data directories and mirrors in the trash directory, newest first.
func (mgr *Manager) trashedCopyDirs() (list []unusedDataDir) {
	for _, e := range slices.Backward(mgr.cfg.Removed.List()) {
		n, mirror := strings.CutSuffix(e.Part, mirrorTrashSuffix)
		if id, err := workload.ParseCopyID(e.App + "/" + n); err == nil && !id.IsOneOff() && len(list) < state.MaxKept {
			list = append(list, unusedDataDir{
				e.Path,
				topology.KeptData{ID: mgr.trashEntryID(e), Copy: topology.CopyKey(id), Mirror: mirror, Until: e.Until, Lineage: mgr.lineageOfTrashEntry(e)},
			})
		}
	}
	return list
}

// measureUnusedDataDirs computes the size of each unused data directory, and leaves out the empty directories of unassigned
// copies. Sizes are cached. After maxMeasuredFiles files, it defers the remaining directories to its next call.
func (mgr *Manager) measureUnusedDataDirs(dirs []unusedDataDir) (list []topology.KeptData) {
	before, budget := mgr.keptSizes, maxMeasuredFiles
	mgr.keptSizes = map[unusedDataDir]diskUsageCounter{}
	for _, d := range dirs {
		t, known := before[d]
		if !known && budget <= 0 {
			wakeup.Send(mgr.wake)
			continue
		}
		if !known {
			t.entriesLeft = maxMeasuredFiles
			t.addCopy(d.path)
			budget -= t.files
		}
		if mgr.keptSizes[d] = t; t.files > 0 || d.Number == 0 {
			d.Bytes, d.More, d.Written = t.Bytes, t.entriesLeft <= 0, t.Written.UTC()
			list = append(list, d.KeptData)
		}
	}
	return list
}

// keptDataIDOfCopy returns the ID that "ganglion volume list" shows for a copy's directory once it is unused. The ID stays
// the same when the directory moves to the trash.
func (mgr *Manager) keptDataIDOfCopy(id workload.CopyID, m copyDirMetadata) string {
	return state.RetainedDataID(mgr.cfg.Host, id.String(), strconv.FormatUint(m.ID, 10), string(m.Lineage))
}

func (mgr *Manager) trashEntryID(e removed.Entry) string {
	return cmp.Or(mgr.cfg.Removed.Label(e).ID, state.RetainedDataID(mgr.cfg.Host, e.Path))
}

func (mgr *Manager) lineageOfTrashEntry(e removed.Entry) topology.Lineage {
	return topology.ParseLineage(mgr.cfg.Removed.Label(e).Lineage)
}

// trashEntryByID looks up an entry of the trash directory by the ID that "ganglion volume list" shows.
func (mgr *Manager) trashEntryByID(id string) (removed.Entry, bool) {
	list := mgr.cfg.Removed.List()
	if i := slices.IndexFunc(list, func(e removed.Entry) bool { return mgr.trashEntryID(e) == id }); i >= 0 {
		return list[i], true
	}
	return removed.Entry{}, false
}

var errNotKept = errors.New("the data is no longer kept (ganglion volume list)")

// ensureDataInTrash finds unused data by its ID, and returns its entry in the trash directory. Data that is still in a copy's
// directory is moved to the trash first.
func (mgr *Manager) ensureDataInTrash(ctx context.Context, dataID string) (removed.Entry, error) {
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	s, _ := mgr.currentAssignments()
	for _, id := range mgr.metadata.copyIDs() {
		m := mgr.metadata.readFromDisk(id)
		inUse := slices.ContainsFunc(s.Assignments, func(a state.Assignment) bool {
			return assignedCopyID(a) == id && (a.Data.ID == m.ID || a.Data.ID == 0)
		})
		if mgr.keptDataIDOfCopy(id, m) == dataID && !inUse {
			if err := mgr.moveCopyDirToTrash(ctx, id); err != nil {
				return removed.Entry{}, err
			}
		}
	}
	if e, ok := mgr.trashEntryByID(dataID); ok {
		return e, nil
	}
	return removed.Entry{}, errNotKept
}

// IsTrashEntryInUse reports whether data in the trash directory must not be deleted yet. That is so if a copy is about to start on that
// data, or is still loading the dump that replaces it.
func (mgr *Manager) IsTrashEntryInUse(e removed.Entry) bool {
	s, _ := mgr.currentAssignments()
	id := mgr.trashEntryID(e)
	if owner, err := workload.ParseCopyID(e.App + "/" + e.Part); err == nil && dumpfile.IsWaitingToLoad(mgr.cfg.Dirs.CopyDir(owner)) {
		return true // keep the old data: loading the dump may fail, for example by filling the disk
	}
	return slices.ContainsFunc(s.Transfers, func(o state.TransferOrder) bool { return o.Source.Kept == id }) ||
		mgr.hasTransferRecord(func(record transferRecord) bool { return record.Kept == id })
}

// NoRoom implements mirrors.DataManager. It describes a lack of disk space to the user, including how much space removed/ takes.
func (mgr *Manager) NoRoom(e *transfer.FreeSpaceError) string {
	why := fmt.Sprintf("no room on the disk of host %s: %s are needed and %s are free", mgr.cfg.Host, bytesize.Decimal(e.Need), bytesize.Decimal(e.Free))
	var kept int64
	for _, d := range mgr.Inventory().Kept {
		if d.Number == 0 {
			kept += d.Bytes
		}
	}
	if kept >= 1e6 {
		why += fmt.Sprintf("; removed/ has %s, which ganglion volume list shows and ganglion volume clear deletes", bytesize.Decimal(kept))
	}
	return why
}
