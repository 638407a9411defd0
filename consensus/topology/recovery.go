package topology

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Source makes a transfer a recovery: the data comes from a mirror, a backup or kept data, not from the home.
// A recovery may end on the home itself, and needs no placement.
type Source struct {
	Holder Holder `json:"holder,omitzero"` // has the mirror; without an ID, it has Kept
	Kept   string `json:"kept,omitempty"`  // KeptData.ID
	// Auto marks the leader's own recovery, which ends if the home returns in time.
	Auto bool `json:"auto,omitempty"`

	Target   string `json:"target,omitempty"`   // has the backup
	Snapshot string `json:"snapshot,omitempty"` // restic's id of it
	UID      int    `json:"uid,omitempty"`      // owner of the copy's directory in it
	GID      int    `json:"gid,omitempty"`
	// Dump is set if the backup is a dump. It names the app whose intent.Dump reads it.
	Dump string `json:"dump,omitempty"`

	Taken   int64   `json:"taken,omitempty"` // the time of the data, in Unix milliseconds
	Lineage Lineage `json:"lineage,omitempty"`
	Bytes   int64   `json:"bytes,omitempty"` // of a backup on a disk; 0: not known
}

// Recovers reports whether the transfer has a Source.
func (x Transfer) Recovers() bool { return x.Source != Source{} }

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

// beginRecovery applies a MoveCopy with a Source.
func (ed *transferEditor) beginRecovery(e *AppEntry, to Host, c MoveCopy) *Rejected {
	key, from := CopyKey{c.App, c.N}, c.Source
	h, ok := e.Home(c.N)
	switch {
	case !ok:
		return reject(RejectUnknown, "recover copy %s: it has no volume, or was never placed (ganglion status %s)", key, c.App)
	case c.Empty || c.Restore || (from.Holder.ID == 0 && !ValidKeptID(from.Kept)) == (from.Snapshot == "") || len(from.Snapshot) > MaxID || len(from.Dump) > MaxID || from.Target != "" && intent.CheckName(from.Target) != nil:
		return reject(RejectInvalid, "recover copy %s: the data must come from one mirror or one backup", key)
	case !ed.state.hasSource(h, from):
		return reject(RejectConflict, "recover copy %s: host %q no longer holds its mirror; try again", key, Clip(from.Holder.Host))
	case e.Spec.PerHost && !h.IsOn(to) && (!ed.state.Stranded(h) || e.hasHomeOn(to)):
		return reject(RejectConflict, "recover copy %s: its app has one copy on each host; name its own host, or remove that host and name one without a copy", key)
	case to.Drain != DrainNone && !h.IsOn(to):
		return reject(RejectConflict, "recover copy %s: host %s is being emptied (drain)", key, to.Name)
	}
	if x, ok := ed.state.Transfer(key); ok && from.Auto {
		return reject(RejectConflict, "recover copy %s: it moves to host %s already", key, x.To)
	}
	ed.end(key)
	ed.noteStay(key, "")
	ed.put(AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: h.Host, To: to.Name, Source: from}})
	return nil
}

func (a App) hasHomeOn(host Host) bool {
	for _, h := range a.Homes {
		if h.IsOn(host) {
			return true
		}
	}
	return false
}

// arrive applies SetTransfer.Arrived. A Place does the same for a copy that is to run at once.
func (ed *transferEditor) arrive(key CopyKey, x Transfer) *Rejected {
	p, placed := ed.state.Placement(key)
	if x.Unplaced && x.Final {
		ed.homes.record(Placement{App: key.App, N: key.N, Host: x.To}, &Rehomed{Transfer: x.ID})
		ed.end(key)
		return nil
	}
	if !x.Recovers() || placed && p.Host == x.To && !p.Stopped {
		return reject(RejectConflict, "recover copy %s: it is not stopped on host %s", key, x.To)
	}
	if placed && p.Host != x.To {
		ed.tx.unplace(key)
	}
	e, _ := ed.state.apps.Get([]byte(key.App))
	old, _ := e.Home(key.N)
	to, _ := ed.state.Host(x.To)
	ed.homes.set(e, e.withHome(ed.homes.recovered(old, to, x)))
	ed.end(key)
	return nil
}

// recovered returns the home of a copy after a recovery. The other holders keep their mirrors.
func (ed *homeEditor) recovered(old Home, to Host, x Transfer) Home {
	return Home{
		N: old.N, Host: to.Name, HostID: to.ID, Data: Data{ID: x.ID, Origin: DataMoved},
		Holders: old.holdersAfter(to.Name, x), Requested: old.Requested, Lineage: x.Source.Lineage.Fork(x.ID),
		Checkpoint: Checkpoint{Loss: Loss{Nonce: uint32(x.ID), Why: "it started from " + x.Source.String()}}, LossAt: ed.tx.at,
	}
}

// holdersAfter returns the holders that remain when a transfer has ended on a host. The copy there
// runs on the files of that host's mirror, unless they came from a backup.
func (h Home) holdersAfter(host string, x Transfer) []Holder {
	if x.Source.Snapshot != "" {
		return h.Holders
	}
	return h.holdersBut(host)
}

// recoverable reports whether a recovery can still end.
func (s *State) recoverable(x AppTransfer) bool {
	app, _ := s.App(x.App)
	h, ok := app.Home(x.N)
	return ok && h.Host == x.From && h.Data.ID < x.ID && s.hasSource(h, x.Source)
}

// hasSource reports whether the mesh still has the holder or the host that a source names.
func (s *State) hasSource(h Home, from Source) bool {
	if from.Kept != "" {
		_, ok := s.Host(from.Holder.Host)
		return ok
	}
	holder, _ := h.Holder(from.Holder.Host)
	return holder == from.Holder
}
