package state

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Source says what a copy's data is restored from: a mirror, a backup, or an old data directory that a host has kept. A
// transfer with a Source is called a recovery. Unlike a move, it may target the copy's current host, and it works even if
// the copy is not assigned to any host.
type Source struct {
	Holder Holder `json:"holder,omitzero"` // the mirror to read from; for a kept directory, only the host name is set
	Kept   string `json:"kept,omitempty"`  // id of the kept data directory to restore; see KeptData
	// Auto marks a recovery that the leader began by itself. It is cancelled if the host with the copy's data returns in
	// time.
	Auto bool `json:"auto,omitempty"`
	// Undoes is set if the recovery returns the copy to its data from before a failed restore. It holds the reason for
	// that failure.
	Undoes string `json:"undoes,omitempty"`
	// Interrupts is true if this restore aborts an earlier one, whose dump load is still running.
	Interrupts bool `json:"interrupts,omitempty"`

	Target   string `json:"target,omitempty"`   // name of the backup target that has the backup
	Snapshot string `json:"snapshot,omitempty"` // restic's id of the backup
	UID      int    `json:"uid,omitempty"`      // owner of the copy's directory in the backup
	GID      int    `json:"gid,omitempty"`
	// Dump is empty for a backup of files. For a database dump, it is the name of the app whose backup settings provide the
	// load command.
	Dump string `json:"dump,omitempty"`

	Taken   int64            `json:"taken,omitempty"` // the time of the data, in Unix milliseconds
	Lineage topology.Lineage `json:"lineage,omitempty"`
	Bytes   int64            `json:"bytes,omitempty"` // disk space that the backup's data takes; 0 if unknown
}

// RestoresSavedData reports whether the transfer restores saved data, such as a mirror or a backup, rather than moving the copy's
// current data.
func (transfer Transfer) RestoresSavedData() bool { return transfer.Source != Source{} }

// String names the data, as in "the mirror on h3 of 2026-12-28T10:00:00Z".
func (s Source) String() string {
	at := time.UnixMilli(s.Taken).UTC().Format(time.RFC3339)
	if s.Target != "" {
		return "the backup in " + s.Target + " of " + at
	}
	if s.Kept != "" {
		return "the data that " + s.Holder.Host + " kept of " + at
	}
	return "the mirror on " + s.Holder.Host + " of " + at
}

// beginRecovery starts restoring a copy's data from a mirror, a backup, or an old data directory that a host has kept.
func (ed *transferEditor) beginRecovery(e *AppEntry, to Host, c MoveCopy) *topology.Rejected {
	key, source := topology.CopyKey{App: c.App, N: c.N}, c.Source
	h, ok := e.DataLocation(c.N)
	switch {
	case !ok:
		return reject(topology.RejectUnknown, "recover copy %s: it has no volume, or was never placed (ganglion status %s)", key, c.App)
	case c.Empty || c.Restore || (source.Holder.ID == 0 && !IsValidRetainedDataID(source.Kept)) == (source.Snapshot == "") || len(source.Snapshot) > MaxID ||
		len(source.Dump) > MaxID || len(source.Undoes) > MaxReason || source.Target != "" && syntax.CheckName(source.Target) != nil:
		return reject(topology.RejectInvalid, "recover copy %s: the data must come from one mirror or one backup", key)
	case !ed.state.hasRecoverySource(h, source):
		return reject(topology.RejectConflict, "recover copy %s: host %q no longer holds its mirror; try again", key, Clip(source.Holder.Host))
	case e.Spec.PerHost && !h.IsOn(to) && (!ed.state.DataHostIsGone(h) || e.hasDataOnHost(to)):
		return reject(topology.RejectConflict, "recover copy %s: its app has one copy on each host; name its own host, or remove that host and name one without a copy", key)
	case to.Drain != topology.DrainNone && !h.IsOn(to):
		return reject(topology.RejectConflict, "recover copy %s: host %s is being emptied (drain)", key, to.Name)
	}

	if transfer, ok := ed.state.Transfer(key); ok && source.Auto {
		return reject(topology.RejectConflict, "recover copy %s: it moves to host %s already", key, transfer.To)
	}

	ed.end(key)
	ed.setMoveFailureReason(key, "")
	ed.put(AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: h.Host, To: to.Name, Source: source}})
	return nil
}

func (a App) hasDataOnHost(host Host) bool {
	for _, h := range a.Homes {
		if h.IsOn(host) {
			return true
		}
	}
	return false
}

// finishWithoutStartingCopy records that moved or restored data has arrived on its destination host, for a copy that is not
// to run yet. Other transfers are completed by the command that places and starts the copy.
func (ed *transferEditor) finishWithoutStartingCopy(key topology.CopyKey, transfer Transfer) *topology.Rejected {
	p, placed := ed.state.Placement(key)
	if transfer.Unplaced && transfer.Final {
		ed.homes.recordDataHost(Placement{App: key.App, N: key.N, Host: transfer.To}, &DataRelocation{Transfer: transfer.ID})
		ed.end(key)
		return nil
	}

	if !transfer.RestoresSavedData() || placed && p.Host == transfer.To && !p.Stopped {
		return reject(topology.RejectConflict, "recover copy %s: it is not stopped on host %s", key, transfer.To)
	}
	if placed && p.Host != transfer.To {
		ed.tx.unplace(key)
	}

	e, _ := ed.state.apps.Get([]byte(key.App))
	old, _ := e.DataLocation(key.N)
	to, _ := ed.state.Host(transfer.To)
	ed.homes.setHomes(e, e.withHome(ed.homes.homeAfterRecovery(old, to, transfer)))
	ed.end(key)
	return nil
}

// homeAfterRecovery builds the new record of where a copy's data is, once it has been restored onto the given host. Mirrors
// on other hosts stay in use.
func (ed *homeEditor) homeAfterRecovery(old Home, to Host, transfer Transfer) Home {
	h := Home{
		N: old.N, Began: old.Began, Host: to.Name, HostID: to.ID, Data: Data{ID: transfer.ID, Origin: DataMoved},
		Holders: old.holdersAfterTransfer(to.Name, transfer), Requested: old.Requested, Lineage: transfer.Source.Lineage.Fork(transfer.ID),
		Checkpoint: Checkpoint{Loss: Loss{Nonce: uint32(transfer.ID), Why: "it started from " + transfer.Source.String()}}, LossAt: ed.tx.proposedAtMS,
	}
	if transfer.Source.Dump != "" && ed.state.level >= RepairLevel {
		if h.Replaced = old.Lineage; transfer.Source.Interrupts { // an aborted load leaves useless data, so keep the earlier fallback
			h.Replaced = old.Replaced
		}
	}
	if transfer.Source.Undoes != "" { // this undoes a failed restore, so the original data is back and nothing was lost
		h.Checkpoint.Loss, h.LossAt = Loss{}, 0
		h.Stayed, h.RestoreFailed = transfer.Source.Undoes, true
	}
	return h
}

// holdersAfterTransfer returns the mirrors that remain once a copy's data has arrived on the given host. A mirror on
// that very host is dropped, because its files have become the live data. A restore from a backup leaves all mirrors in
// place.
func (h Home) holdersAfterTransfer(host string, transfer Transfer) []Holder {
	if transfer.Source.Snapshot != "" {
		return h.Holders
	}
	return h.holdersExcept(host)
}

// isRecoveryValid reports whether a restore in progress can go on. The copy's data must not have been moved or replaced
// meanwhile, and the source of the restore must still exist.
func (s *State) isRecoveryValid(transfer AppTransfer) bool {
	app, _ := s.App(transfer.App)
	h, ok := app.DataLocation(transfer.N)
	return ok && h.Host == transfer.From && h.Data.ID < transfer.ID && s.hasRecoverySource(h, transfer.Source)
}

// hasRecoverySource reports whether the data to restore from is still available. A mirror must still be assigned to its
// host. For a kept directory, its host must still be in the mesh.
func (s *State) hasRecoverySource(home Home, source Source) bool {
	if source.Kept != "" {
		_, ok := s.Host(source.Holder.Host)
		return ok
	}
	holder, _ := home.MirrorOnHost(source.Holder.Host)
	return holder == source.Holder
}
