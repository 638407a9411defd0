//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/internal/dump"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// Inventory describes the data on a host for the leader: the history of each copy's data, the old data that is being
// retained, and the free disk space.
type Inventory struct {
	Lineages []topology.CopyLineage
	// Kept lists the data that no copy on this host uses. That is the content of the trash directory (removed/), plus the
	// directories of copies that are not assigned here at present. The latter may still be needed; only the leader knows.
	Kept []topology.KeptData
	Free int64 // free disk space in bytes, rounded down so that it seldom changes
}

// Inventory returns the most recently collected list of the data on this host.
func (k *Keeper) Inventory() Inventory {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory
}

func (k *Keeper) updateDataInventory() {
	free := max(durable.Free(k.cfg.Dir), 1)
	coarse := max(bits.Len64(uint64(free))-5, 0)
	inv := Inventory{Free: free >> coarse << coarse}

	var left []keptDataDir
	k.dirMu.Lock()
	s, _ := k.currentAssignments()
	for _, id := range k.markers.copyIDs() {
		m, key := k.markers.readFromDisk(id), topology.CopyKey(id)
		if m.Lineage != "" {
			inv.Lineages = append(inv.Lineages, topology.CopyLineage{Copy: key, Data: m.ID, Lineage: m.Lineage.Begun()})
		}
		if m.ID != 0 && !isAssignedHere(s, id) {
			left = append(left, keptDataDir{k.cfg.Dirs.CopyDir(id), topology.KeptData{ID: k.keptDataIDOfCopy(id, m), Copy: key, Number: m.ID, Lineage: m.Lineage.Next()}})
		}
	}
	all := append(left, k.removedCopyDirs()...)
	k.dirMu.Unlock()
	inv.Kept = k.measureKeptData(all[:min(len(all), topology.MaxKept)])

	k.mu.Lock()
	changed := !slices.Equal(inv.Lineages, k.inventory.Lineages) || !slices.Equal(inv.Kept, k.inventory.Kept)
	k.inventory = inv
	k.mu.Unlock()
	if changed {
		k.cfg.Changed()
	}
}

// keptDataDir is a data directory that no copy on this host uses, but that has not been deleted yet. Its size fields are
// left zero.
type keptDataDir struct {
	path string
	topology.KeptData
}

// removedCopyDirs returns the data directories and mirrors in the trash directory, newest first.
func (k *Keeper) removedCopyDirs() (list []keptDataDir) {
	for _, e := range slices.Backward(k.cfg.Removed.List()) {
		n, mirror := strings.CutSuffix(e.Part, mirrorPart)
		if id, err := workload.ParseCopyID(e.App + "/" + n); err == nil && !id.IsOneOff() && len(list) < topology.MaxKept {
			list = append(list, keptDataDir{e.Path, topology.KeptData{ID: k.keptDataIDOfEntry(e), Copy: topology.CopyKey(id), Mirror: mirror, Until: e.Until, Lineage: k.lineageOf(e)}})
		}
	}
	return list
}

// measureKeptData computes the size of each unused data directory, and leaves out the empty directories of unassigned
// copies. Sizes are cached. After maxMeasuredFiles files, it defers the remaining directories to its next call.
func (k *Keeper) measureKeptData(dirs []keptDataDir) (list []topology.KeptData) {
	before, budget := k.measured, maxMeasuredFiles
	k.measured = map[keptDataDir]diskUsageCounter{}
	for _, d := range dirs {
		t, known := before[d]
		if !known && budget <= 0 {
			wakeup.Send(k.wake)
			continue
		}
		if !known {
			t.entriesLeft = maxMeasuredFiles
			t.addCopy(d.path)
			budget -= t.files
		}
		if k.measured[d] = t; t.files > 0 || d.Number == 0 {
			d.Bytes, d.More, d.Written = t.Bytes, t.entriesLeft <= 0, t.Written.UTC()
			list = append(list, d.KeptData)
		}
	}
	return list
}

// keptDataIDOfCopy returns the ID that "ganglion volume list" shows for a copy's directory once it is unused. The ID stays
// the same when the directory moves to the trash.
func (k *Keeper) keptDataIDOfCopy(id workload.CopyID, m dataMarker) string {
	return topology.KeptID(k.cfg.Host, id.String(), strconv.FormatUint(m.ID, 10), string(m.Lineage))
}

func (k *Keeper) keptDataIDOfEntry(e removed.Entry) string {
	return cmp.Or(k.cfg.Removed.Label(e).ID, topology.KeptID(k.cfg.Host, e.Path))
}

func (k *Keeper) lineageOf(e removed.Entry) topology.Lineage {
	return topology.ParseLineage(k.cfg.Removed.Label(e).Lineage)
}

// removedEntryByKeptID looks up an entry of the trash directory by the ID that "ganglion volume list" shows.
func (k *Keeper) removedEntryByKeptID(id string) (removed.Entry, bool) {
	list := k.cfg.Removed.List()
	if i := slices.IndexFunc(list, func(e removed.Entry) bool { return k.keptDataIDOfEntry(e) == id }); i >= 0 {
		return list[i], true
	}
	return removed.Entry{}, false
}

var errNotKept = errors.New("the data is no longer kept (ganglion volume list)")

// findKeptData finds unused data by its ID, and returns its entry in the trash directory. Data that is still in a copy's
// directory is moved to the trash first.
func (k *Keeper) findKeptData(ctx context.Context, kept string) (removed.Entry, error) {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	s, _ := k.currentAssignments()
	for _, id := range k.markers.copyIDs() {
		m := k.markers.readFromDisk(id)
		inUse := slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool {
			return assignedCopyID(a) == id && (a.Data.ID == m.ID || a.Data.ID == 0)
		})
		if k.keptDataIDOfCopy(id, m) == kept && !inUse {
			if err := k.moveCopyDirToRemoved(ctx, id); err != nil {
				return removed.Entry{}, err
			}
		}
	}
	if e, ok := k.removedEntryByKeptID(kept); ok {
		return e, nil
	}
	return removed.Entry{}, errNotKept
}

// Needs reports whether data in the trash directory must not be deleted yet. That is so if a copy is about to start on that
// data, or is still importing the dump that replaces it.
func (k *Keeper) Needs(e removed.Entry) bool {
	s, _ := k.currentAssignments()
	id := k.keptDataIDOfEntry(e)
	if of, err := workload.ParseCopyID(e.App + "/" + e.Part); err == nil && dump.Pending(k.cfg.Dirs.CopyDir(of)) {
		return true // keep the old data: loading the dump may fail, for example by filling the disk
	}
	return slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool { return o.Source.Kept == id }) || k.hasTransferRecord(func(n transferRecord) bool { return n.Kept == id })
}

// NoRoom implements mirrors.Owner. It describes a lack of disk space to the user, including how much space removed/ takes.
func (k *Keeper) NoRoom(e *transfer.RoomError) string {
	why := fmt.Sprintf("no room on the disk of host %s: %d MB are needed and %d MB are free", k.cfg.Host, e.Need>>20+1, e.Free>>20)
	var kept int64
	for _, d := range k.Inventory().Kept {
		if d.Number == 0 {
			kept += d.Bytes
		}
	}
	if kept>>20 > 0 {
		why += fmt.Sprintf("; removed/ has %d MB, which ganglion volume list shows and ganglion volume clear deletes", kept>>20)
	}
	return why
}
