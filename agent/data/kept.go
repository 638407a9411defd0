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
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/removed"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// Inventory describes the data on a host.
type Inventory struct {
	Lineages []topology.CopyLineage
	// Kept has removed/, and the directories of copies that are not placed here. Only the leader
	// knows which of those still have their copy's data.
	Kept []topology.KeptData
	Free int64 // bytes, rounded down so that it seldom changes
}

// Inventory returns the last inventory.
func (k *Keeper) Inventory() Inventory {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory
}

func (k *Keeper) takeInventory() {
	free := max(durable.Free(k.cfg.Dir), 1)
	coarse := max(bits.Len64(uint64(free))-5, 0)
	inv := Inventory{Free: free >> coarse << coarse}
	var left []keptDir
	k.settling.Lock()
	s, _ := k.current()
	for _, id := range k.markers.all() {
		m, key := k.markers.stored(id), topology.CopyKey(id)
		if m.Lineage != "" {
			inv.Lineages = append(inv.Lineages, topology.CopyLineage{Copy: key, Data: m.ID, Lineage: m.Lineage.Begun()})
		}
		if m.ID != 0 && !placed(s, id) {
			left = append(left, keptDir{k.cfg.Dirs.CopyDir(id), topology.KeptData{ID: k.leftID(id, m), Copy: key, Number: m.ID, Lineage: m.Lineage.Next()}})
		}
	}
	all := append(left, k.removedDirs()...)
	k.settling.Unlock()
	inv.Kept = k.measure(all[:min(len(all), topology.MaxKept)])

	k.mu.Lock()
	changed := !slices.Equal(inv.Lineages, k.inventory.Lineages) || !slices.Equal(inv.Kept, k.inventory.Kept)
	k.inventory = inv
	k.mu.Unlock()
	if changed {
		k.cfg.Changed()
	}
}

// keptDir is kept data that has yet to be measured.
type keptDir struct {
	path string
	topology.KeptData
}

// removedDirs returns the entries of removed/ that are of a copy, the newest first.
func (k *Keeper) removedDirs() (list []keptDir) {
	for _, e := range slices.Backward(k.cfg.Removed.List()) {
		n, mirror := strings.CutSuffix(e.Part, mirrorPart)
		if id, err := workload.ParseCopyID(e.App + "/" + n); err == nil && !id.IsOneOff() && len(list) < topology.MaxKept {
			list = append(list, keptDir{e.Path, topology.KeptData{ID: k.idOf(e), Copy: topology.CopyKey(id), Mirror: mirror, Until: e.Until, Lineage: k.lineageOf(e)}})
		}
	}
	return list
}

// measure returns the directories that have files, with their sizes. It measures each one once, and
// leaves the rest of many files to its next call.
func (k *Keeper) measure(dirs []keptDir) (list []topology.KeptData) {
	before, budget := k.measured, storedFiles
	k.measured = map[keptDir]tally{}
	for _, d := range dirs {
		t, known := before[d]
		if !known && budget <= 0 {
			notify.Send(k.wake)
			continue
		}
		if !known {
			t.left = storedFiles
			t.addCopy(d.path)
			budget -= t.files
		}
		if k.measured[d] = t; t.files > 0 || d.Number == 0 {
			d.Bytes, d.More, d.Written = t.Bytes, t.left <= 0, t.Written.UTC()
			list = append(list, d.KeptData)
		}
	}
	return list
}

// leftID returns the id of the data in a copy's directory. It keeps that id in removed/.
func (k *Keeper) leftID(id workload.CopyID, m marker) string {
	return topology.KeptID(k.cfg.Host, id.String(), strconv.FormatUint(m.ID, 10), string(m.Lineage))
}

func (k *Keeper) idOf(e removed.Entry) string {
	return cmp.Or(k.cfg.Removed.Label(e).ID, topology.KeptID(k.cfg.Host, e.Path))
}

func (k *Keeper) lineageOf(e removed.Entry) topology.Lineage {
	return topology.ParseLineage(k.cfg.Removed.Label(e).Lineage)
}

// entry returns the entry of removed/ with an id.
func (k *Keeper) entry(id string) (removed.Entry, bool) {
	list := k.cfg.Removed.List()
	if i := slices.IndexFunc(list, func(e removed.Entry) bool { return k.idOf(e) == id }); i >= 0 {
		return list[i], true
	}
	return removed.Entry{}, false
}

var errNotKept = errors.New("the data is no longer kept (ganglion volume list)")

// findKept returns kept data as an entry of removed/. Data in the directory of a copy is moved there first.
func (k *Keeper) findKept(ctx context.Context, kept string) (removed.Entry, error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	s, _ := k.current()
	for _, id := range k.markers.all() {
		m := k.markers.stored(id)
		inUse := slices.ContainsFunc(s.Assignments, func(a topology.Assignment) bool { return copyOf(a) == id && (a.Data.ID == m.ID || a.Data.ID == 0) })
		if k.leftID(id, m) == kept && !inUse {
			if err := k.setAside(ctx, id); err != nil {
				return removed.Entry{}, err
			}
		}
	}
	if e, ok := k.entry(kept); ok {
		return e, nil
	}
	return removed.Entry{}, errNotKept
}

// Needs reports whether a copy is to start on an entry of removed/.
func (k *Keeper) Needs(e removed.Entry) bool {
	s, _ := k.current()
	id := k.idOf(e)
	if of, err := workload.ParseCopyID(e.App + "/" + e.Part); err == nil && dump.Pending(k.cfg.Dirs.CopyDir(of)) {
		return true // the load may fail, even because it fills the disk
	}
	return slices.ContainsFunc(s.Transfers, func(o topology.TransferOrder) bool { return o.Source.Kept == id }) || k.anyNote(func(n note) bool { return n.Kept == id })
}

// NoRoom implements mirrors.Owner.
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
