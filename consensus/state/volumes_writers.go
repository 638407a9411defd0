package state

import (
	"maps"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A copy without volumes can still have data: files in its directory, and files below a writable mount. Only its host knows
// of those, so the planner decides what they mean. This file stores the results.

// beginFileTransfer begins to copy the directory of a copy without volumes to the host that the copy is about to move to.
func (ed *transferEditor) beginFileTransfer(c MoveCopy) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	p, _ := ed.state.Placement(key)
	transfer := AppTransfer{c.App, Transfer{ID: ed.tx.index, N: c.N, From: p.Host, To: c.Host, Files: true}}
	_, targetExists := ed.state.Host(c.Host)
	if _, moving := ed.state.Transfer(key); moving || !targetExists || p.Host == c.Host || !ed.state.isMoveValid(transfer) {
		return reject(topology.RejectConflict, "move the files of copy %s: its move to host %q has changed; decide again", key, Clip(c.Host))
	}
	ed.put(transfer)
	return nil
}

// filesFrom returns Placement.FilesFrom for a placement that is about to be stored. It rejects a placement that would leave
// behind the last writes of a transfer with Transfer.Files.
func (s *State) filesFrom(p Placement, relocation *DataRelocation) (transferID uint64, _ *topology.Rejected) {
	if old, placed := s.Placement(p.Key()); placed && old.Host == p.Host {
		return old.FilesFrom, nil
	}
	transfer, _ := s.Transfer(p.Key())
	switch {
	case !transfer.Files || relocation == nil:
		return 0, nil
	case relocation.Transfer != transfer.ID || transfer.To != p.Host || !transfer.Final:
		return 0, reject(topology.RejectConflict, "place copy %s: its files have not arrived on host %s; decide again", p.Key(), p.Host)
	}
	return transfer.ID, nil
}

// setLastHost changes a copy's entry of App.LastHosts. An empty host removes it.
func (t *txn) setLastHost(key topology.CopyKey, host string) {
	e, _ := t.state.apps.Get([]byte(key.App))
	if e.LastHosts[key.N] == host {
		return
	}

	next := e.App
	next.LastHosts = map[int]string{}
	maps.Copy(next.LastHosts, e.LastHosts)
	if next.LastHosts[key.N] = host; host == "" {
		delete(next.LastHosts, key.N)
	}
	if len(next.LastHosts) == 0 {
		next.LastHosts = nil
	}
	t.setApp(next)
}

// forgetLastHosts gives up the files that the members of a group have left where they last ran.
func (ed *transferEditor) forgetLastHosts(g *ColocationGroup) {
	for _, name := range g.Apps {
		app, _ := ed.state.App(name)
		for n := range app.LastHosts { // order does not matter
			ed.tx.setLastHost(topology.CopyKey{App: name, N: n}, "")
		}
	}
}

// markMountHomeKnown sets App.MountHomeKnown for an app that a user declares.
func (t *txn) markMountHomeKnown(a *App) {
	a.MountHomeKnown = a.MountHomeKnown || t.state.level >= WriterLevel && a.MayGainMountHome()
}

// MayGainMountHome reports whether a writable mount may tie the app's copies to their hosts although no user has been told.
func (a App) MayGainMountHome() bool {
	if a.MountHomeKnown || a.KeepsData() || a.Spec.PerHost {
		return false
	}
	for _, m := range a.Spec.Mounts { // order does not matter
		if !m.ReadOnly && !m.SameOnAllHosts {
			return true
		}
	}
	return false
}
