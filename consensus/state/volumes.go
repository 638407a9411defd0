package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Home records which host has the volume data of a copy. The copy runs on no other host. The home is set when the copy
// is first placed, and stays while the copy has no placement.
type Home struct {
	N      int    `json:"n"`
	Host   string `json:"host"`
	HostID string `json:"host_id"` // distinguishes the host from a later one of the same name, which lacks the data
	Data   Data   `json:"data"`
	Older  *Older `json:"older,omitempty"`
	Stayed string `json:"stayed,omitempty"` // why the last move of the copy did not take place
	// RestoreFailed is set if the copy's last restore of a backup failed. It stays set until a user dismisses the warning.
	RestoreFailed bool `json:"restore_failed,omitempty"`
	// Began says why this copy started with empty volumes. Only apps with peers = true use it. For the default, see
	// Assignment.WhyVolumesAreEmpty.
	Began EmptyCause `json:"began,omitempty"`

	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	LossAt     int64      `json:"loss_at,omitempty"` // when the latest loss of writes was recorded, in Unix milliseconds
	// FoundOlder is set if the latest loss is one of files that were older than the checkpoint, as after a restore of the disk.
	FoundOlder bool `json:"found_older,omitempty"`
	// DismissedLoss is the value that LossAt had when a user last dismissed the data loss warning. The warning is hidden
	// while the two are equal.
	DismissedLoss int64 `json:"dismissed_loss,omitempty"`
	// Lineage is the version history of the copy's data, which shows whether a mirror or backup is older or newer. The host
	// that has the data reports it. A restore replaces it with the history of the restored data.
	Lineage topology.Lineage `json:"lineage,omitempty"`
	// Replaced saves the previous value of Lineage while a database dump is being restored. If the restore fails, the copy
	// gets its old files back, and this history with them.
	Replaced topology.Lineage `json:"replaced,omitempty"`

	Holders   []Holder `json:"holders,omitempty"`
	Requested uint64   `json:"requested,omitempty"` // log index of the last RequestBackup command
}

// Data identifies one incarnation of a copy's volumes. The ID changes when the data is created anew or moved. The Origin
// field tells the host what to do if it has no directory for that ID.
type Data struct {
	// ID is the log index at which the data was created or moved. It is 0 after restoring another mesh's snapshot, until the
	// data itself has been restored.
	ID     uint64     `json:"id"`
	Origin DataOrigin `json:"origin,omitempty"`
}

// DataOrigin says where the initial contents of a copy's volumes come from: existing files on the host, an empty directory,
// or a transfer from elsewhere.
type DataOrigin string

// The origins of data.
const (
	// DataFound means that the copy uses whatever its directory holds, which may be nothing.
	DataFound DataOrigin = ""
	// DataEmpty means that the copy starts on an empty directory. A directory with other data is moved aside.
	DataEmpty DataOrigin = "empty"
	// DataMoved is the data that a Transfer brought. The copy must not start without it.
	DataMoved DataOrigin = "moved"
)

// Older is a note of where a copy's previous data remains, after the copy was restarted elsewhere with empty volumes.
type Older struct {
	Host  string `json:"host"`
	Index uint64 `json:"index"`        // log index at which the copy started without its earlier data
	At    int64  `json:"at,omitempty"` // Unix milliseconds by the proposer's clock
}

// KeepsData reports whether the copies of an app stay where their data is.
func (a App) KeepsData() bool { return a.Spec.KeepsData() }

// DataLocation returns the host that has the data of a copy.
func (a App) DataLocation(copyNumber int) (Home, bool) {
	i, ok := a.indexOfHome(copyNumber)
	if !ok {
		return Home{}, false
	}
	return a.Homes[i], true
}

func (a App) indexOfHome(copyNumber int) (int, bool) {
	return slices.BinarySearchFunc(a.Homes, copyNumber, func(h Home, n int) int { return cmp.Compare(h.N, n) })
}

// withHome returns a new list of the app's homes, with the entry for one copy added or replaced.
func (a App) withHome(h Home) []Home {
	i, ok := a.indexOfHome(h.N)
	list := slices.Clone(a.Homes)
	if ok {
		list[i] = h
		return list
	}
	return slices.Insert(list, i, h)
}

// checkHomes validates an app's list of homes after a snapshot has been read.
func (a App) checkHomes() error {
	for i, h := range a.Homes {
		if h.N < 0 || h.N >= intent.MaxCopies || i > 0 && h.N <= a.Homes[i-1].N || len(h.Holders) > MaxHolders {
			return fmt.Errorf("the home of copy %d is invalid", h.N)
		}
	}
	return nil
}

// homeEditor keeps App.Homes in step with placements and specifications.
type homeEditor struct {
	state *State
	tx    *txn
}

// checkPlacement protects a copy's data independently of the planner. A copy starts only on
// the host that has or has received its data, unless users allow an empty start.
func (ed *homeEditor) checkPlacement(p Placement, relocation *DataRelocation) *topology.Rejected {
	app, _ := ed.state.apps.Get([]byte(p.App))
	if !app.KeepsData() {
		return nil
	}
	if p.Surge && (!app.AllowsSurgeCopies() || p.N == 0) {
		return reject(topology.RejectConflict, "place copy %s: an app with volumes cannot have surge copies", p.Key())
	}

	h, ok := app.DataLocation(p.N)
	host, _ := ed.state.hosts.Get([]byte(p.Host))
	switch {
	case !ok || h.IsOn(host.Host) && (relocation == nil || relocation.Transfer == 0):
		return nil
	case relocation == nil:
		return reject(topology.RejectConflict, "place copy %s: its data is on host %s; decide again", p.Key(), h.Host)
	case relocation.Transfer == 0 && !app.Spec.BeginsEmpty():
		return reject(topology.RejectConflict, "place copy %s: its data is on host %s, and the app does not allow an empty start", p.Key(), h.Host)
	case relocation.Transfer == 0:
		return nil
	}
	if x, ok := ed.state.Transfer(p.Key()); !ok || x.ID != relocation.Transfer || x.To != p.Host || !x.Final && !x.Empty && !x.RestoresSavedData() {
		return reject(topology.RejectConflict, "place copy %s: its data has not arrived on host %s; decide again", p.Key(), p.Host)
	}
	return nil
}

// dataRelocationFor returns the entry that allows a copy to start on another host than the one that had its data. It returns
// nil if the command has no such entry.
func (p UpdatePlacements) dataRelocationFor(key topology.CopyKey) *DataRelocation {
	for i := range p.Rehomed {
		if p.Rehomed[i].Copy == key && p.Rehomed[i].Host == "" {
			return &p.Rehomed[i]
		}
	}
	return nil
}

// IsOn reports whether the copy's data is on the given host. It compares ids as well as names, because a new host may reuse
// a name.
func (h Home) IsOn(host Host) bool { return h.Host == host.Name && h.HostID == host.ID }

// DataIsInOtherMesh reports whether the copy's data has yet to be brought into this mesh. That is the case after restoring another
// mesh's snapshot, which lists the apps but contains none of their files.
func (h Home) DataIsInOtherMesh() bool { return h.Data.ID == 0 }

// MayStartWithoutData reports whether a copy may restart with empty volumes once the host with its data is lost. The app's spec
// normally decides. The exception is a backed-up app that was imported from another mesh and still awaits its data. If it
// started empty, the empty volumes would be backed up, and a restore of the latest backup would return nothing.
func (a App) MayStartWithoutData(h Home) bool {
	_, saved := a.Spec.Backup()
	return a.Spec.BeginsEmpty() && (!saved || !h.DataIsInOtherMesh())
}

// recordDataHost records which host has the data of a copy that was just placed.
func (ed *homeEditor) recordDataHost(p Placement, relocation *DataRelocation) {
	app, _ := ed.state.apps.Get([]byte(p.App))
	if !app.KeepsData() || p.Surge {
		return
	}

	host, _ := ed.state.hosts.Get([]byte(p.Host))
	old, hadData := app.DataLocation(p.N)
	transfer, moved := ed.state.Transfer(p.Key())
	moved = moved && relocation != nil && relocation.Transfer == transfer.ID && !transfer.Empty
	if moved && transfer.RestoresSavedData() {
		ed.setHomes(app, app.withHome(ed.homeAfterRecovery(old, host.Host, transfer)))
		return
	}

	if hadData && old.IsOn(host.Host) {
		return
	}
	h := Home{N: p.N, Host: host.Name, HostID: host.ID, Data: Data{ID: ed.tx.index}, Older: old.Older, Lineage: old.Lineage}
	h.Began = ed.whyCopyStartsEmpty(app.App, old)
	if hadData {
		if moved {
			h.Data, h.Holders, h.Requested = Data{ID: transfer.ID, Origin: DataMoved}, old.holdersAfterTransfer(host.Name, transfer), old.Requested
			h.Checkpoint, h.LossAt, h.DismissedLoss, h.Began = old.Checkpoint, old.LossAt, old.DismissedLoss, old.Began
			h.FoundOlder = old.FoundOlder
			h.Checkpoint.Serial, h.Checkpoint.Nonce = 0, 0 // the new host has yet to put the data in place
		} else {
			h.Data.Origin, h.Older = DataEmpty, &Older{Host: old.Host, Index: ed.tx.index, At: ed.tx.proposedAtMS}
		}
	}
	ed.setHomes(app, app.withHome(h))
}

func (ed *homeEditor) setHomes(e *AppEntry, locations []Home) {
	next := e.App
	next.Homes = locations
	ed.state.apps = insert(ed.state.apps, e.Spec.Name, newAppEntry(next, e))
	ed.tx.changed, ed.tx.changedHomes[e.Spec.Name] = true, true
}

// checkSpecKeepsVolumeData rejects a spec change that would silently leave an app with an empty volume. Renaming a volume,
// or adding or removing its mount path, changes its directory on disk, and the files do not follow. From mesh level
// LineageLevel on, renaming a volume that has a mount path is allowed. It counts as deleting the old volume, which the user
// must confirm.
func (ed *homeEditor) checkSpecKeepsVolumeData(app intent.App) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(app.Name))
	if !ok || len(e.Homes) == 0 {
		return nil
	}

	if app.HasPeers() && !e.Spec.HasPeers() && app.KeepsData() {
		for _, h := range e.Homes[:min(len(e.Homes), app.Copies())] {
			if h.N >= app.Copies() {
				return reject(topology.RejectInvalid, "apply app %s: peers have the numbers 0 to %d, so the data of %s would be left; set count to at least %d",
					app.Name, app.Copies()-1, topology.CopyKey{App: app.Name, N: h.N}, h.N+1)
			}
		}
	}

	before, after := spec.VolumeDirs(e.Spec), spec.VolumeDirs(app)
	for _, old := range e.Spec.OwnVolumes() {
		dir := e.Spec.VolumeDir(old)
		// Protect only volumes that can hold data: those of the stable version, and those in which files were seen. Users
		// can then still fix a volume that was misconfigured from the start.
		used := e.Stable != "" && slices.Contains(spec.VolumeDirs(e.specForHost(e.Stable)), dir) ||
			slices.ContainsFunc(e.Homes, func(h Home) bool { return h.Checkpoint.Filled.Has(dir) })
		removable := ed.state.level >= LineageLevel && e.Spec.Volumes[old].Path != ""
		for _, name := range app.OwnVolumes() {
			replaces := name == old || !removable && !slices.Contains(after, dir) && app.Volumes[old].From == ""
			if used && replaces && !slices.Contains(before, app.VolumeDir(name)) {
				return reject(topology.RejectInvalid, "apply app %s: volume %q would start empty, because data does not follow a new name or an added or removed path; "+
					"keep volume %q as it is, or add a second volume, copy the files with ganglion exec, and then remove the first", app.Name, name, old)
			}
		}
	}
	return nil
}

// updateAfterSpecChange adjusts the recorded homes after an app's spec has changed. For example, when an app gets its
// first volume, each copy is pinned to the host that it runs on.
func (ed *homeEditor) updateAfterSpecChange(next *App, before App) {
	_, hadMirror := before.Spec.Mirror()
	_, hasMirror := next.Spec.Mirror()
	ed.trimCopiesForLowerCount(next, before)
	switch {
	case !next.KeepsData():
		next.Homes = nil
	case hadMirror && !hasMirror:
		next.Homes = withoutHolders(next.Homes)
	case !before.KeepsData():
		next.Homes = nil
		for p := range entriesOfAppOrHost(ed.state.copies, next.Spec.Name) {
			if host, _ := ed.state.hosts.Get([]byte(p.Host)); !p.Surge {
				next.Homes = append(next.Homes, Home{N: p.N, Host: host.Name, HostID: host.ID, Data: Data{ID: ed.tx.index}})
			}
		}
	}
}

// trimCopiesForLowerCount makes a scale-down remove the highest copy numbers, even while a lower one is waiting for the host
// with its data. Say db/0 has no placement, db/1 runs, and the count drops to 1: db/1 is removed. The planner cannot decide
// this later, because db/0 would look like a leftover of an earlier scale-down.
func (ed *homeEditor) trimCopiesForLowerCount(next *App, before App) {
	count := next.Spec.Copies()
	if ed.state.level < LineageLevel || count >= before.Spec.Copies() || !next.KeepsData() || next.Spec.BeginsEmpty() || next.Spec.PerHost || next.IsJob() {
		return
	}

	var wanted []int
	for p := range entriesOfAppOrHost(ed.state.copies, next.Spec.Name) {
		if !p.Surge {
			wanted = append(wanted, p.N)
		}
	}
	placed := len(wanted)
	for _, h := range before.Homes {
		if len(wanted) < before.Spec.Copies() && !slices.Contains(wanted, h.N) {
			wanted = append(wanted, h.N)
		}
	}
	if len(wanted) == placed || len(wanted) <= count {
		return
	}

	slices.Sort(wanted)
	for _, n := range wanted[count:] {
		ed.tx.unplace(topology.CopyKey{App: next.Spec.Name, N: n})
		next.StoppedCopies = addOrRemoveSorted(next.StoppedCopies, n, false)
	}
}

// forgetHost cleans up after a host is removed. The host is dropped from all mirrors. Data that per_host apps had there is
// forgotten, because no copy will need it again. From mesh level RetentionLevel on, the host's id must match as well as
// its name. This spares records that were imported from another mesh's snapshot.
func (ed *homeEditor) forgetHost(host Host) {
	ed.forgetHolder(host.Name)
	there := func(h Home) bool { return h.IsOn(host) || h.Host == host.Name && ed.state.level < RetentionLevel }
	for _, a := range ed.state.Apps() {
		if !a.Spec.PerHost || !slices.ContainsFunc(a.Homes, there) {
			continue
		}
		e, _ := ed.state.apps.Get([]byte(a.Spec.Name))
		ed.setHomes(e, slices.DeleteFunc(slices.Clone(a.Homes), there))
	}
}

// DataHostIsGone reports whether a copy's data is on a host that does not belong to the mesh.
func (s *State) DataHostIsGone(h Home) bool {
	host, ok := s.Host(h.Host)
	return !ok || !h.IsOn(host)
}

// DescribeStartWithoutData returns the message that a copy starts empty because the host with its data is lost.
func DescribeStartWithoutData(lostHost string) string {
	return "host " + lostHost + " is lost; the copy begins empty, and its older data is on " + lostHost
}
