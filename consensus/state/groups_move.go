package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Apps that must share a host move together, with one data transfer for each copy that has data. Each transfer needs a Raft
// command of its own, because the command's log index serves as the transfer's id. The user's command starts the first
// transfer. The leader then proposes the others, linking them through MoveCopy.With.

// moveGroup applies a MoveCopy command whose copy belongs to a group of apps that run together.
func (ed *transferEditor) moveGroup(g *ColocationGroup, e *AppEntry, to Host, c MoveCopy) *topology.Rejected {
	key, homes, moves := topology.CopyKey{App: c.App, N: c.N}, ed.state.DataLocationsOf(g), ed.state.TransfersOf(g)
	away := slices.DeleteFunc(slices.Clone(homes), func(h CopyDataLocation) bool { return h.IsOn(to) })
	if c.LeavesFiles || c.Empty {
		ed.forgetLastHosts(g)
	}

	switch {
	case c.With != 0:
		return ed.joinGroupMove(moves, e, to, c)
	case c.Source != Source{}:
		if c.Source.Auto && len(moves) > 0 {
			return reject(topology.RejectConflict, "recover copy %s: %s moves to host %s already", key, g, moves[0].To)
		}
		ed.endConflictingTransfers(moves, to)
		return ed.beginRecovery(e, to, c)
	case len(homes) == 0:
		return ed.moveStatelessGroup(g, to, c)
	case c.Restore:
		for _, h := range homes {
			member, _ := ed.state.apps.Get([]byte(h.App))
			if r := ed.reassignForManualRestore(member, to, h.Key()); r != nil {
				return r
			}
		}
		return nil
	case len(away) == 0:
		for _, transfer := range moves {
			ed.end(transfer.Key())
		}
		if c.Empty {
			ed.startEmptyIfDataMissing(e, key)
		}
		return nil
	case to.Drain != topology.DrainNone && c.Failed == "":
		return reject(topology.RejectConflict, "move copy %s: host %s is being emptied (drain)", key, to.Name)
	case !c.Empty && ed.state.DataHostIsGone(away[0].Home):
		return reject(topology.RejectConflict, "move copy %s: the data of %s is on host %s, which is not in the mesh; ganglion why %s lists the ways to start it",
			key, g, away[0].Host, key.App)
	case len(moves) > 0 && !slices.ContainsFunc(moves, func(transfer AppTransfer) bool {
		return transfer.To != to.Name || transfer.Empty != c.Empty || transfer.RestoresSavedData()
	}):
		return nil
	}

	if !c.Empty {
		for _, transfer := range moves {
			ed.end(transfer.Key())
		}
	}
	ed.endConflictingTransfers(moves, to)
	for _, h := range homes {
		ed.setMoveFailureReason(h.Key(), "")
	}

	i := slices.IndexFunc(away, func(h CopyDataLocation) bool { return h.Key() == key })
	if i < 0 {
		i = slices.IndexFunc(away, func(h CopyDataLocation) bool { _, ok := ed.state.Transfer(h.Key()); return !ok })
	}
	if i >= 0 {
		ed.end(away[i].Key())
		ed.beginMove(away[i], to, c)
	}
	return nil
}

// endConflictingTransfers cancels a group's pending data transfers before a new one starts. It keeps restores that a user
// has requested onto the same destination host. That lets a user restore the apps of a group one at a time, each from its
// own backup.
func (ed *transferEditor) endConflictingTransfers(moves []AppTransfer, to Host) {
	for _, transfer := range moves {
		if transfer.To != to.Name || !transfer.RestoresSavedData() || transfer.Source.Auto {
			ed.end(transfer.Key())
		}
	}
}

func (ed *transferEditor) beginMove(h CopyDataLocation, to Host, c MoveCopy) {
	ed.setMoveFailureReason(h.Key(), "")
	ed.put(AppTransfer{h.App, Transfer{ID: ed.tx.index, N: h.N, From: h.Host, To: to.Name, Empty: c.Empty}})
}

// joinGroupMove begins the transfer of one more copy as part of its group's move. c.With is the id of a transfer of that
// move that is already under way.
func (ed *transferEditor) joinGroupMove(moves []AppTransfer, e *AppEntry, to Host, c MoveCopy) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	h, ok := e.DataLocation(c.N)
	_, moving := ed.state.Transfer(key)
	if !ok || moving || h.IsOn(to) || !slices.ContainsFunc(moves, func(transfer AppTransfer) bool { return transfer.ID == c.With && transfer.To == to.Name }) {
		return reject(topology.RejectConflict, "move copy %s: the move of its group has changed; decide again", key)
	}
	if c.Source != (Source{}) {
		return ed.beginRecovery(e, to, c)
	}
	ed.beginMove(CopyDataLocation{c.App, h}, to, c)
	return nil
}

// moveStatelessGroup moves a group of stateless apps to another host. Nothing has to be transferred, so it only records
// the destination in each copy's Placement.Goal.
func (ed *transferEditor) moveStatelessGroup(g *ColocationGroup, to Host, c MoveCopy) *topology.Rejected {
	key, copies := topology.CopyKey{App: c.App, N: c.N}, ed.state.copiesOf(g)
	switch {
	case c.Empty || c.Restore:
		return reject(topology.RejectInvalid, "move copy %s: %s has no data", key, g)
	case len(copies) == 0 && c.LeavesFiles:
		ed.tx.setLastHost(key, to.Name)
	case len(copies) == 0:
		return unknownCopy("move", key)
	}
	for _, p := range copies {
		goal := to.Name
		if p.Host == goal {
			goal = ""
		} else if to.Drain != topology.DrainNone && c.Failed == "" {
			return reject(topology.RejectConflict, "move copy %s: host %s is being emptied (drain)", key, to.Name)
		}
		if leaves := c.LeavesFiles && goal != ""; p.Goal != goal || p.LeavesFiles != leaves {
			p.Goal, p.LeavesFiles = goal, leaves
			ed.tx.storeWithoutNotifyingHost(p)
		}
	}
	return nil
}

// applyToGroupTransfers applies the part of a SetTransfer command that concerns the other members of a group.
func (ed *transferEditor) applyToGroupTransfers(g *ColocationGroup, transfer Transfer, c AdvanceTransfer) *topology.Rejected {
	switch {
	case c.Ended != "":
		for _, other := range ed.state.TransfersOf(g) {
			ed.end(other.Key())
		}
		for _, h := range ed.state.DataLocationsOf(g) {
			ed.setMoveFailureReason(h.Key(), "to "+transfer.To+": "+c.Ended)
		}
	case c.Arrived:
		return reject(topology.RejectConflict, "recover copy %s: it arrives together with %s; decide again", c.Copy, g)
	default:
		copies := ed.state.copiesOf(g)
		if i := slices.IndexFunc(copies, func(p Placement) bool { return p.Leaving == "" }); i >= 0 {
			return reject(topology.RejectConflict, "move copy %s: %s of its group is not stopped", c.Copy, copies[i].Key())
		}
	}
	return nil
}

// restartCopiesMountingData restarts the copies that mount volumes of the given copy, after that copy's data was replaced.
func (ed *transferEditor) restartCopiesMountingData(volumeOwner topology.CopyKey) {
	g := ed.state.groups[volumeOwner.App]
	if g == nil {
		return
	}
	for _, p := range ed.state.copiesOf(g) {
		e, _ := ed.state.apps.Get([]byte(p.App))
		if slices.ContainsFunc(ed.state.volumesOwnedByOtherCopies(e.assignmentFor(p)), func(b Borrowed) bool { return b.Lender == volumeOwner }) {
			ed.tx.putPlacement(p)
		}
	}
}

// relocateDataOfIdleCopies records the new location of data whose copy is not running, such as that of a finished job. Such data
// still moves along with the apps that share its host. Entries with an empty Host field belong to copies that are being
// placed, and are skipped here.
func (ed *homeEditor) relocateDataOfIdleCopies(relocations []DataRelocation) *topology.Rejected {
	for _, r := range relocations {
		if r.Host == "" {
			continue
		}
		app, _ := ed.state.App(r.Copy.App)
		_, homed := app.DataLocation(r.Copy.N)
		_, known := ed.state.Host(r.Host)
		if old, placed := ed.state.Placement(r.Copy); !homed || !known || ed.state.groups[r.Copy.App] == nil || placed && (old.Host != r.Host || !old.Stopped) {
			return reject(topology.RejectConflict, "place copy %s: its data cannot go to host %q without it; decide again", r.Copy, Clip(r.Host))
		}
		p := Placement{App: r.Copy.App, N: r.Copy.N, Host: r.Host}
		if why := ed.checkPlacement(p, &r); why != nil {
			return why
		}
		ed.recordDataHost(p, &r)
	}
	return nil
}

// isMoveValid reports whether an ordinary transfer, as opposed to a recovery, is still valid and can complete.
func (s *State) isMoveValid(transfer AppTransfer) bool {
	app, _ := s.App(transfer.App)
	p, placed := s.Placement(transfer.Key())
	if transfer.Files {
		return !app.KeepsData() && !app.Spec.PerHost && placed && !p.Surge && p.Host == transfer.From
	}
	if h, ok := app.DataLocation(transfer.N); s.groups[transfer.App] != nil || transfer.Unplaced {
		return ok && h.Host == transfer.From && h.Data.ID < transfer.ID && !(transfer.Unplaced && placed)
	}
	return app.KeepsData() && !app.Spec.PerHost && placed && p.Host == transfer.From
}
