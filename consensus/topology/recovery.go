package topology

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Source names the mirror, backup or kept data from which a transfer reads, instead of the copy's current data. A transfer
// with a Source is a recovery. Its destination may be the copy's current host, and the copy needs no placement.
type Source struct {
	Holder Holder `json:"holder,omitzero"` // the host with the mirror or, if its ID is 0, with the kept data
	Kept   string `json:"kept,omitempty"`  // id of the kept data directory to restore; see KeptData
	// Auto marks a recovery that the leader began by itself. It is cancelled if the host with the copy's data returns in
	// time.
	Auto bool `json:"auto,omitempty"`
	// Undoes is set if the recovery returns the copy to its data from before a failed restore. It holds the reason for
	// that failure.
	Undoes string `json:"undoes,omitempty"`
	// Interrupts is set if the copy is still loading the dump of an earlier restore.
	Interrupts bool `json:"interrupts,omitempty"`

	Target   string `json:"target,omitempty"`   // name of the backup target that has the backup
	Snapshot string `json:"snapshot,omitempty"` // restic's id of the backup
	UID      int    `json:"uid,omitempty"`      // owner of the copy's directory in the backup
	GID      int    `json:"gid,omitempty"`
	// Dump is set if the backup is a database dump. It names the app whose intent.Dump has the command to load it.
	Dump string `json:"dump,omitempty"`

	Taken   int64   `json:"taken,omitempty"` // the time of the data, in Unix milliseconds
	Lineage Lineage `json:"lineage,omitempty"`
	Bytes   int64   `json:"bytes,omitempty"` // disk space that the backup's data takes; 0 if unknown
}

// Recovers reports whether the transfer is a recovery: it reads from a mirror, a backup or kept data instead of the copy's
// current data.
func (transfer Transfer) Recovers() bool { return transfer.Source != Source{} }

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

// beginRecovery applies a MoveCopy command that restores the copy from a mirror, a backup or kept data.
func (ed *transferEditor) beginRecovery(e *AppEntry, to Host, c MoveCopy) *Rejected {
	key, from := CopyKey{c.App, c.N}, c.Source
	h, ok := e.Home(c.N)
	switch {
	case !ok:
		return reject(RejectUnknown, "recover copy %s: it has no volume, or was never placed (ganglion status %s)", key, c.App)
	case c.Empty || c.Restore || (from.Holder.ID == 0 && !ValidKeptID(from.Kept)) == (from.Snapshot == "") || len(from.Snapshot) > MaxID || len(from.Dump) > MaxID || len(from.Undoes) > MaxReason || from.Target != "" && intent.CheckName(from.Target) != nil:
		return reject(RejectInvalid, "recover copy %s: the data must come from one mirror or one backup", key)
	case !ed.state.hasRecoverySource(h, from):
		return reject(RejectConflict, "recover copy %s: host %q no longer holds its mirror; try again", key, Clip(from.Holder.Host))
	case e.Spec.PerHost && !h.IsOn(to) && (!ed.state.Stranded(h) || e.hasDataOnHost(to)):
		return reject(RejectConflict, "recover copy %s: its app has one copy on each host; name its own host, or remove that host and name one without a copy", key)
	case to.Drain != DrainNone && !h.IsOn(to):
		return reject(RejectConflict, "recover copy %s: host %s is being emptied (drain)", key, to.Name)
	}

	if transfer, ok := ed.state.Transfer(key); ok && from.Auto {
		return reject(RejectConflict, "recover copy %s: it moves to host %s already", key, transfer.To)
	}

	ed.end(key)
	ed.setMoveFailureReason(key, "")
	ed.put(AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: h.Host, To: to.Name, Source: from}})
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

// finishWithoutStartingCopy completes a recovery, or the transfer of an unplaced copy: it records that the data is on the target
// host, but does not start the copy. If the copy is to start at once, a Place command completes the transfer instead.
func (ed *transferEditor) finishWithoutStartingCopy(key CopyKey, transfer Transfer) *Rejected {
	p, placed := ed.state.Placement(key)
	if transfer.Unplaced && transfer.Final {
		ed.homes.recordDataHost(Placement{App: key.App, N: key.N, Host: transfer.To}, &Rehomed{Transfer: transfer.ID})
		ed.end(key)
		return nil
	}

	if !transfer.Recovers() || placed && p.Host == transfer.To && !p.Stopped {
		return reject(RejectConflict, "recover copy %s: it is not stopped on host %s", key, transfer.To)
	}
	if placed && p.Host != transfer.To {
		ed.tx.unplace(key)
	}

	e, _ := ed.state.apps.Get([]byte(key.App))
	old, _ := e.Home(key.N)
	to, _ := ed.state.Host(transfer.To)
	ed.homes.setHomes(e, e.withHome(ed.homes.homeAfterRecovery(old, to, transfer)))
	ed.end(key)
	return nil
}

// homeAfterRecovery returns a copy's Home record after its data was recovered onto the given host. Mirrors on other hosts
// are kept.
func (ed *dataLocationEditor) homeAfterRecovery(old Home, to Host, transfer Transfer) Home {
	h := Home{
		N: old.N, Began: old.Began, Host: to.Name, HostID: to.ID, Data: Data{ID: transfer.ID, Origin: DataMoved},
		Holders: old.mirrorHostsAfterTransfer(to.Name, transfer), Requested: old.Requested, Lineage: transfer.Source.Lineage.Fork(transfer.ID),
		Checkpoint: Checkpoint{Loss: Loss{Nonce: uint32(transfer.ID), Why: "it started from " + transfer.Source.String()}}, LossAt: ed.tx.at,
	}
	if transfer.Source.Dump != "" && ed.state.level >= RepairLevel {
		if h.Replaced = old.Lineage; transfer.Source.Interrupts { // half-loaded data is of no use, so keep the lineage from before it
			h.Replaced = old.Replaced
		}
	}
	if transfer.Source.Undoes != "" { // the copy has all the writes that it had before the restore
		h.Checkpoint.Loss, h.LossAt = Loss{}, 0
		h.Stayed, h.RestoreFailed = transfer.Source.Undoes, true
	}
	return h
}

// mirrorHostsAfterTransfer returns the hosts that still keep a mirror after a transfer has arrived on the given host. That host
// is dropped, because the copy now runs on its mirror's files, unless the data came from a backup.
func (h Home) mirrorHostsAfterTransfer(host string, transfer Transfer) []Holder {
	if transfer.Source.Snapshot != "" {
		return h.Holders
	}
	return h.mirrorHostsExcept(host)
}

// isRecoveryValid reports whether a recovery is still valid: the copy's home is unchanged, and the source still exists.
func (s *State) isRecoveryValid(transfer AppTransfer) bool {
	app, _ := s.App(transfer.App)
	h, ok := app.Home(transfer.N)
	return ok && h.Host == transfer.From && h.Data.ID < transfer.ID && s.hasRecoverySource(h, transfer.Source)
}

// hasRecoverySource reports whether the source of a recovery is still in the mesh: the mirror, or the host with the kept
// data.
func (s *State) hasRecoverySource(h Home, from Source) bool {
	if from.Kept != "" {
		_, ok := s.Host(from.Holder.Host)
		return ok
	}
	holder, _ := h.Holder(from.Holder.Host)
	return holder == from.Holder
}
