package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Transfer is the move of a copy's data to another host.
type Transfer struct {
	ID    uint64 `json:"id"` // log index of the command that started the transfer
	N     int    `json:"n"`
	From  string `json:"from"`
	To    string `json:"to"`
	Final bool   `json:"final,omitempty"` // the copy has stopped on the source host, so the next sync pass is the last
	// Empty is set if the copy is to start on the target host without its data. Nothing is copied.
	Empty bool `json:"empty,omitempty"`
	// Paced is set if the copy may be stopped only within the disruption budget, as in a drain.
	Paced bool `json:"paced,omitempty"`
	// Unplaced is set if the copy has no placement, so that only its data moves. Placing the copy ends the transfer.
	Unplaced bool `json:"unplaced,omitempty"`
	// Files is set if the copy has no volumes, and takes its directory along on a move that the leader plans.
	Files bool `json:"files,omitempty"`

	Source Source `json:"source,omitzero"`
}

// AppTransfer is a Transfer with its app.
type AppTransfer struct {
	App string `json:"app"`
	Transfer
}

// Key names the copy.
func (transfer AppTransfer) Key() topology.CopyKey {
	return topology.CopyKey{App: transfer.App, N: transfer.N}
}

// TransferOrder is a Transfer as its two hosts receive it.
type TransferOrder struct {
	App string `json:"app"`
	Transfer
	Spec    intent.App `json:"spec"`
	Created uint64     `json:"created"` // App.Created, which distinguishes the app from a deleted one of the same name
	// Data and Checkpoint let the source host verify that it sends the right directory. Normally the host knows both from
	// the copy's assignment. They are set here if it may have none: for an unplaced copy, and for apps that move as a group.
	Data       Data       `json:"data,omitzero"`
	Checkpoint Checkpoint `json:"checkpoint,omitzero"`
	// Load is the command that loads a database dump. It comes from the backup settings of the app named in Source.Dump.
	Load []string `json:"load,omitempty"`
}

// TransferObs is the progress of a Transfer, as the receiving host reports it.
type TransferObs struct {
	Synced bool   `json:"synced"`        // one full sync pass has finished, so the copy may be stopped
	Done   bool   `json:"done"`          // a full sync pass that began after the copy stopped has finished and is durable
	Bytes  int64  `json:"bytes"`         // copied so far
	Total  int64  `json:"total"`         // total number of bytes to copy
	Why    string `json:"why,omitempty"` // why the transfer is stalled
}

// DataRelocation accompanies a placement that changes where a copy's data is, after a move or a restore. The Transfer field is the
// id of the transfer that delivered the data. If it is 0, the old host is lost and the copy starts with empty volumes.
type DataRelocation struct {
	Copy     topology.CopyKey `json:"copy"`
	Transfer uint64           `json:"transfer,omitempty"`
	// Host is the data's new location, if the copy itself is not being started. That happens when an idle app's data follows
	// the apps that must share its host. Otherwise the field is empty, and the placement names the host.
	Host string `json:"host,omitempty"`
}

// MoveCopy moves a copy to another host at a user's request. Its volumes move with it unless
// Empty is set.
type MoveCopy struct {
	App      string `json:"app"`
	N        int    `json:"n"`
	Host     string `json:"host"`
	Empty    bool   `json:"empty,omitempty"`
	Paced    bool   `json:"paced,omitempty"`    // stop the copy only within the disruption budget, as in a drain
	Unplaced bool   `json:"unplaced,omitempty"` // move only the data of a copy that has no placement
	// Restore reassigns a copy whose host was removed to the target host. The copy waits there until a user has put its
	// files in place.
	Restore bool `json:"restore,omitempty"`
	// With links this move to one that is already under way, given by its transfer id. Only the leader sets it, to bring
	// along the apps that must share a host with the copy that was moved first.
	With uint64 `json:"with,omitempty"`
	// Failed is set if the leader sends the copy back to the host of its Departure, even a drained one. It says why the start
	// on the new host has failed.
	Failed string `json:"failed,omitempty"`
	// Files begins a transfer with Transfer.Files. Only the leader sets it.
	Files bool `json:"files,omitempty"`
	// LeavesFiles moves a copy without volumes, and leaves its $STATE_DIR and the files of its mounts behind.
	LeavesFiles bool `json:"leaves_files,omitempty"`

	Source Source `json:"source,omitzero"`
}

// AdvanceTransfer is the command that advances or cancels a data transfer. Final = true starts the last sync pass, once the copy
// has stopped on the source host. A non-empty Ended field cancels the transfer and holds the reason.
type AdvanceTransfer struct {
	Copy  topology.CopyKey `json:"copy"`
	ID    uint64           `json:"id"`
	Final bool             `json:"final,omitempty"`
	Ended string           `json:"ended,omitempty"`
	// Arrived, if true, records that the data is now on the target host, but does not start the copy. It is valid for a
	// restore, and for moving the data of a copy that is not assigned to any host.
	Arrived bool `json:"arrived,omitempty"`
	// Failed is set with Ended if the files could not be copied. It makes the target unfit, so that the move is not repeated.
	Failed bool `json:"failed,omitempty"`
}

// Transfer returns the transfer of a copy's data, if one is under way.
func (s *State) Transfer(key topology.CopyKey) (Transfer, bool) {
	transfer, ok := s.transfers.Get(copyKey(key))
	if !ok {
		return Transfer{}, false
	}
	return transfer.Transfer, true
}

// Transfers returns all transfers that are under way, by app and number.
func (s *State) Transfers() []AppTransfer { return listValues(s.transfers) }

// transferEditor applies the moves that users request, and tracks their data transfers.
type transferEditor struct {
	state *State
	tx    *txn
	homes *homeEditor
}

func (ed *transferEditor) moveCopy(c MoveCopy) *topology.Rejected {
	if c.Files {
		return ed.beginFileTransfer(c)
	}
	if r := ed.recordMoveOutcome(c); r != nil {
		return r
	}
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("move", c.App)
	}

	key := topology.CopyKey{App: c.App, N: c.N}
	host, ok := ed.state.hosts.Get([]byte(c.Host))
	switch {
	case !ok:
		return reject(topology.RejectUnknown, "move copy %s: there is no host %q", key, Clip(c.Host))
	case ed.state.groups[c.App] != nil:
		return ed.moveGroup(ed.state.groups[c.App], e, host.Host, c)
	case c.With != 0:
		return reject(topology.RejectConflict, "move copy %s: its app has left its group; decide again", key)
	case c.Source != Source{}:
		return ed.beginRecovery(e, host.Host, c)
	case e.Spec.PerHost:
		return ed.movePerHostCopy(e, host.Host, c)
	case c.N < 0 || c.N >= intent.MaxCopies:
		return unknownCopy("move", key)
	case c.Empty && !e.KeepsData():
		return reject(topology.RejectInvalid, "move copy %s: its app has no volume, so there is no data to leave behind", key)
	}

	p, placed := ed.state.copies.Get(copyKey(key))
	switch {
	case c.Restore:
		return ed.reassignForManualRestore(e, host.Host, key)
	case placed && p.Surge:
		return unknownCopy("move", key)
	case placed && p.Host == c.Host:
		ed.cancelMove(*p)
		if c.Empty {
			ed.startEmptyIfDataMissing(e, key)
		}
		return nil
	case host.Drain != topology.DrainNone && c.Failed == "":
		return reject(topology.RejectConflict, "move copy %s: host %s is being emptied (drain)", key, c.Host)
	case !placed && c.LeavesFiles && e.LastHosts[c.N] != "":
		ed.tx.setLastHost(key, c.Host)
		return nil
	case !placed:
		return ed.moveUnplaced(e, host.Host, c)
	case !e.KeepsData():
		next := *p
		next.Goal, next.LeavesFiles = c.Host, c.LeavesFiles
		ed.tx.storeWithoutNotifyingHost(next)
		return nil
	}

	if transfer, ok := ed.state.Transfer(key); ok && transfer.To == c.Host && transfer.Empty == c.Empty && !transfer.RestoresSavedData() {
		return nil
	}
	ed.end(key)
	ed.setMoveFailureReason(key, "")
	ed.put(AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: p.Host, To: c.Host, Empty: c.Empty, Paced: c.Paced}})
	return nil
}

// movePerHostCopy handles a move request for an app that runs one copy on every host. Such a copy can move only if the host
// with its data has left the mesh, or belonged to the mesh that a snapshot came from. If c.Empty is set and the target host
// already has a copy, the old data is simply forgotten.
func (ed *transferEditor) movePerHostCopy(e *AppEntry, host Host, c MoveCopy) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	old, hadData := e.DataLocation(c.N)
	indexOnTarget := slices.IndexFunc(e.Homes, func(h Home) bool { return h.IsOn(host) })
	switch {
	case ed.state.level < RetentionLevel: // rejected below, because earlier releases never move a per-host copy
	case hadData && old.IsOn(host) && c.Empty:
		ed.startEmptyIfDataMissing(e, key)
		return nil
	case !hadData || !ed.state.DataHostIsGone(old):
	case c.Restore && indexOnTarget >= 0:
		return reject(topology.RejectConflict, "move copy %s: host %s has %s, and takes only one copy of the app; choose another host",
			key, host.Name, topology.CopyKey{App: c.App, N: e.Homes[indexOnTarget].N})
	case c.Restore:
		return ed.reassignForManualRestore(e, host, key)
	case c.Empty && indexOnTarget >= 0:
		ed.homes.setHomes(e, slices.DeleteFunc(slices.Clone(e.Homes), func(h Home) bool { return h.N == c.N }))
		return nil
	default:
		return ed.moveUnplaced(e, host, c)
	}
	return reject(topology.RejectInvalid, "move copy %s: its app has a copy on every host", key)
}

// startEmptyIfDataMissing lets a copy whose data is missing start with empty volumes on the same host. It never discards
// intact data.
func (ed *transferEditor) startEmptyIfDataMissing(e *AppEntry, key topology.CopyKey) {
	h, _ := e.DataLocation(key.N)
	if h.Checkpoint.Missing == "" {
		return
	}
	h.Began = ed.homes.whyCopyStartsEmpty(e.App, h)
	h.Data, h.Checkpoint = Data{ID: ed.tx.index, Origin: DataEmpty}, Checkpoint{Loss: h.Checkpoint.Loss}
	h.Holders = nil // drop the mirrors, so that their hosts retain the old data instead of overwriting it
	ed.homes.setHomes(e, e.withHome(h))
	if p, ok := ed.state.Placement(key); ok {
		ed.tx.putPlacement(p)
	}
	ed.restartCopiesMountingData(key)
}

// cancelMove ends the move of a copy that is to stay where it is.
func (ed *transferEditor) cancelMove(p Placement) {
	if ed.end(p.Key()); p.Goal != "" {
		p.Goal, p.LeavesFiles = "", false
		ed.tx.storeWithoutNotifyingHost(p)
	}
}

// reassignForManualRestore gives a copy a new host after its old one has left the mesh. The volumes are recorded as missing,
// so the copy does not start until a user has put the files back.
func (ed *transferEditor) reassignForManualRestore(e *AppEntry, host Host, key topology.CopyKey) *topology.Rejected {
	old, ok := e.DataLocation(key.N)
	if !ok {
		return reject(topology.RejectInvalid, "move copy %s: it has no data to restore", key)
	}
	if !ed.state.DataHostIsGone(old) {
		return reject(topology.RejectConflict, "move copy %s: its data is on host %s, which is in the mesh; leave --restore out, or remove that host first", key, old.Host)
	}
	missing := Checkpoint{Filled: old.Checkpoint.Filled, Missing: old.Checkpoint.Filled}
	ed.homes.setHomes(e, e.withHome(Home{N: key.N, Host: host.Name, HostID: host.ID, Data: Data{ID: ed.tx.index}, Checkpoint: missing, Lineage: old.Lineage}))
	return nil
}

// moveUnplaced moves a copy that has no placement to another host, either by transferring its data or by leaving the data
// behind.
func (ed *transferEditor) moveUnplaced(e *AppEntry, host Host, c MoveCopy) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	old, ok := e.DataLocation(c.N)
	switch {
	case !ok:
		return unknownCopy("move", key)
	case c.Unplaced && !ed.state.DataHostIsGone(old) && !old.IsOn(host):
		ed.end(key)
		ed.setMoveFailureReason(key, "")
		ed.put(AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: old.Host, To: host.Name, Unplaced: true}})
		return nil
	case !c.Empty:
		return reject(topology.RejectConflict, "move copy %s: it runs nowhere, and its data is on host %s; bring that host back first; ganglion why %s lists the other ways",
			key, old.Host, key.App)
	}
	ed.homes.setHomes(e, e.withHome(Home{
		N: c.N, Host: host.Name, HostID: host.ID, Lineage: old.Lineage, Began: ed.homes.whyCopyStartsEmpty(e.App, old),
		Data: Data{ID: ed.tx.index, Origin: DataEmpty}, Older: &Older{Host: old.Host, Index: ed.tx.index, At: ed.tx.proposedAtMS},
	}))
	return nil
}

func (ed *transferEditor) advanceTransfer(c AdvanceTransfer) *topology.Rejected {
	transfer, ok := ed.state.Transfer(c.Copy)
	switch {
	case c.Ended != "" && (!ok || transfer.ID != c.ID):
		return nil // nothing to cancel: placing the copy elsewhere has already ended the transfer
	case !ok || transfer.ID != c.ID:
		return reject(topology.RejectConflict, "move copy %s: the transfer of index %d is over", c.Copy, c.ID)
	case len(c.Ended) > MaxReason:
		return reject(topology.RejectInvalid, "move copy %s: the reason to end the transfer is longer than %d bytes", c.Copy, MaxReason)
	}

	if g := ed.state.groups[c.Copy.App]; g != nil {
		if r := ed.applyToGroupTransfers(g, transfer, c); r != nil {
			return r
		}
	}
	switch {
	case c.Ended != "":
		ed.end(c.Copy)
		ed.setMoveFailureReason(c.Copy, "to "+transfer.To+": "+c.Ended)
		if transfer.Source.Snapshot != "" {
			ed.recordFailedRestore(c.Copy)
		}
		if c.Failed {
			ed.tx.markUnfit(UnfitHost{App: c.Copy.App, Host: transfer.To, Why: c.Ended})
		}
		return nil
	case c.Arrived:
		return ed.finishWithoutStartingCopy(c.Copy, transfer)
	}

	if p, ok := ed.state.copies.Get(copyKey(c.Copy)); ok && !p.Stopped {
		return reject(topology.RejectConflict, "move copy %s: it is not stopped on host %s", c.Copy, transfer.From)
	}
	transfer.Final = true
	ed.put(AppTransfer{c.Copy.App, transfer})
	return nil
}

// setMoveFailureReason records why a copy's last move did not take place, in Home.Stayed.
func (ed *transferEditor) setMoveFailureReason(key topology.CopyKey, why string) {
	e, _ := ed.state.apps.Get([]byte(key.App))
	if h, ok := e.DataLocation(key.N); ok && h.Stayed != why {
		h.Stayed, h.RestoreFailed = why, false
		ed.homes.setHomes(e, e.withHome(h))
	}
}

// recordFailedRestore notes that a copy's last failed move was an attempt to restore a backup. Call it after setMoveFailureReason.
func (ed *transferEditor) recordFailedRestore(key topology.CopyKey) {
	e, _ := ed.state.apps.Get([]byte(key.App))
	if h, ok := e.DataLocation(key.N); ok && ed.state.level >= RepairLevel {
		h.RestoreFailed = true
		ed.homes.setHomes(e, e.withHome(h))
	}
}

func (ed *transferEditor) put(transfer AppTransfer) {
	ed.state.transfers = ed.state.transfers.Insert(copyKey(transfer.Key()), &transfer)
	ed.markHostsChanged(transfer.Transfer)
}

func (ed *transferEditor) markHostsChanged(transfer Transfer) {
	ed.tx.changedHosts[transfer.From], ed.tx.changedHosts[transfer.To], ed.tx.changedHosts[transfer.Source.Holder.Host], ed.tx.changed = true, true, true, true
}

func (ed *transferEditor) end(key topology.CopyKey) {
	if transfer, ok := ed.state.Transfer(key); ok {
		ed.state.transfers = ed.state.transfers.Delete(copyKey(key))
		ed.markHostsChanged(transfer)
	}
}

// endObsoleteTransfers ends obsolete transfers, such as those whose copy has left the source host.
func (ed *transferEditor) endObsoleteTransfers() {
	if ed.state.transfers.Len() == 0 {
		return
	}
	for _, transfer := range ed.state.Transfers() {
		_, targetExists := ed.state.hosts.Get([]byte(transfer.To))
		valid := ed.state.isMoveValid(transfer)
		if transfer.RestoresSavedData() {
			valid = ed.state.isRecoveryValid(transfer)
		}
		if !valid || !targetExists {
			ed.end(transfer.Key())
		}
	}
}
