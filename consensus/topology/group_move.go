package topology

import "slices"

// A group moves by one Transfer for each of its homes. A Transfer is named by the index of its
// command, so a user's MoveCopy begins only one. The leader adds the others with MoveCopy.With.

// moveGroup applies a MoveCopy of a member of a group.
func (ed *transferEditor) moveGroup(g *Group, e *AppEntry, to Host, c MoveCopy) *Rejected {
	key, homes, moves := CopyKey{c.App, c.N}, ed.state.HomesOf(g), ed.state.TransfersOf(g)
	away := slices.DeleteFunc(slices.Clone(homes), func(h AppHome) bool { return h.IsOn(to) })
	switch {
	case c.With != 0:
		return ed.accompany(moves, e, to, c)
	case c.Source != Source{}:
		if c.Source.Auto && len(moves) > 0 {
			return reject(RejectConflict, "recover copy %s: %s moves to host %s already", key, g, moves[0].To)
		}
		ed.endOthers(moves, to)
		return ed.beginRecovery(e, to, c)
	case len(homes) == 0:
		return ed.sendGroup(g, to, c)
	case c.Restore:
		for _, h := range homes {
			member, _ := ed.state.apps.Get([]byte(h.App))
			if r := ed.awaitRestore(member, to, h.Key()); r != nil {
				return r
			}
		}
		return nil
	case len(away) == 0:
		for _, x := range moves {
			ed.end(x.Key())
		}
		if c.Empty {
			ed.giveUpMissing(e, key)
		}
		return nil
	case to.Drain != DrainNone:
		return reject(RejectConflict, "move copy %s: host %s is being emptied (drain)", key, to.Name)
	case !c.Empty && ed.state.Stranded(away[0].Home):
		return reject(RejectConflict, "move copy %s: the data of %s is on host %s, which is not in the mesh; start without the data (--empty), or with a backup of it (--restore)", key, g, away[0].Host)
	case len(moves) > 0 && !slices.ContainsFunc(moves, func(x AppTransfer) bool { return x.To != to.Name || x.Empty != c.Empty || x.Recovers() }):
		return nil
	}
	if !c.Empty {
		for _, x := range moves {
			ed.end(x.Key())
		}
	}
	ed.endOthers(moves, to)
	for _, h := range homes {
		ed.noteStay(h.Key(), "")
	}
	i := slices.IndexFunc(away, func(h AppHome) bool { return h.Key() == key })
	if i < 0 {
		i = slices.IndexFunc(away, func(h AppHome) bool { _, ok := ed.state.Transfer(h.Key()); return !ok })
	}
	if i >= 0 {
		ed.end(away[i].Key())
		ed.beginMove(away[i], to, c)
	}
	return nil
}

// endOthers ends the transfers of a group, except recoveries to a host. Users may add these one by
// one, if the members have their data in different backups.
func (ed *transferEditor) endOthers(moves []AppTransfer, to Host) {
	for _, x := range moves {
		if x.To != to.Name || !x.Recovers() || x.Source.Auto {
			ed.end(x.Key())
		}
	}
}

func (ed *transferEditor) beginMove(h AppHome, to Host, c MoveCopy) {
	ed.noteStay(h.Key(), "")
	ed.put(AppTransfer{h.App, Transfer{ID: ed.tx.index, N: h.N, From: h.Host, To: to.Name, Empty: c.Empty}})
}

// accompany applies a MoveCopy with With.
func (ed *transferEditor) accompany(moves []AppTransfer, e *AppEntry, to Host, c MoveCopy) *Rejected {
	key := CopyKey{c.App, c.N}
	h, ok := e.Home(c.N)
	_, moving := ed.state.Transfer(key)
	if !ok || moving || h.IsOn(to) || !slices.ContainsFunc(moves, func(x AppTransfer) bool { return x.ID == c.With && x.To == to.Name }) {
		return reject(RejectConflict, "move copy %s: the move of its group has changed; decide again", key)
	}
	if c.Source != (Source{}) {
		return ed.beginRecovery(e, to, c)
	}
	ed.beginMove(AppHome{c.App, h}, to, c)
	return nil
}

// sendGroup gives the copies of a group without data a goal.
func (ed *transferEditor) sendGroup(g *Group, to Host, c MoveCopy) *Rejected {
	key, copies := CopyKey{c.App, c.N}, ed.state.copiesOf(g)
	switch {
	case c.Empty || c.Restore:
		return reject(RejectInvalid, "move copy %s: %s has no data", key, g)
	case len(copies) == 0:
		return unknownCopy("move", key)
	}
	for _, p := range copies {
		goal := to.Name
		if p.Host == goal {
			goal = ""
		} else if to.Drain != DrainNone {
			return reject(RejectConflict, "move copy %s: host %s is being emptied (drain)", key, to.Name)
		}
		if p.Goal != goal {
			p.Goal = goal
			ed.tx.annotate(p)
		}
	}
	return nil
}

// setInGroup applies the part of a SetTransfer that concerns the other members of a group.
func (ed *transferEditor) setInGroup(g *Group, x Transfer, c SetTransfer) *Rejected {
	switch {
	case c.Ended != "":
		for _, other := range ed.state.TransfersOf(g) {
			ed.end(other.Key())
		}
		for _, h := range ed.state.HomesOf(g) {
			ed.noteStay(h.Key(), "to "+x.To+": "+c.Ended)
		}
	case c.Arrived:
		return reject(RejectConflict, "recover copy %s: it arrives together with %s; decide again", c.Copy, g)
	default:
		copies := ed.state.copiesOf(g)
		if i := slices.IndexFunc(copies, func(p Placement) bool { return p.Leaving == "" }); i >= 0 {
			return reject(RejectConflict, "move copy %s: %s of its group is not stopped", c.Copy, copies[i].Key())
		}
	}
	return nil
}

// restartBorrowers restarts the copies that mount the data of a lender's copy 0, which was replaced.
func (ed *transferEditor) restartBorrowers(lender CopyKey) {
	g := ed.state.groups[lender.App]
	if g == nil {
		return
	}
	for _, p := range ed.state.copiesOf(g) {
		e, _ := ed.state.apps.Get([]byte(p.App))
		if slices.ContainsFunc(ed.state.borrowed(e.assignment(p)), func(b Borrowed) bool { return b.Lender == lender }) {
			ed.tx.putPlacement(p)
		}
	}
}

// rehomeUnplaced applies the entries of a Place that move the homes of copies without a placement.
func (ed *homeEditor) rehomeUnplaced(list []Rehomed) *Rejected {
	for _, r := range list {
		if r.Host == "" {
			continue
		}
		app, _ := ed.state.App(r.Copy.App)
		_, homed := app.Home(r.Copy.N)
		_, known := ed.state.Host(r.Host)
		if old, placed := ed.state.Placement(r.Copy); !homed || !known || ed.state.groups[r.Copy.App] == nil || placed && (old.Host != r.Host || !old.Stopped) {
			return reject(RejectConflict, "place copy %s: its data cannot go to host %q without it; decide again", r.Copy, Clip(r.Host))
		}
		p := Placement{App: r.Copy.App, N: r.Copy.N, Host: r.Host}
		if why := ed.checkPlacement(p, &r); why != nil {
			return why
		}
		ed.record(p, &r)
	}
	return nil
}

// movable reports whether a transfer that is no recovery can still end.
func (s *State) movable(x AppTransfer) bool {
	app, _ := s.App(x.App)
	p, placed := s.Placement(x.Key())
	if h, ok := app.Home(x.N); s.groups[x.App] != nil || x.Unplaced {
		return ok && h.Host == x.From && h.Data.ID < x.ID && !(x.Unplaced && placed)
	}
	return app.KeepsData() && !app.Spec.PerHost && placed && p.Host == x.From
}

// GroupStatus is the status of an app's group.
type GroupStatus struct {
	Apps []string `json:"apps"`
	Host string   `json:"host,omitempty"` // empty: it has none yet
	To   string   `json:"to,omitempty"`   // the host to which it moves
	// Why is the step that a move waits for, or else why the last move did not take place.
	Why string `json:"why,omitempty"`
	// Bytes of Total have been copied to To.
	Bytes int64 `json:"bytes,omitempty"`
	Total int64 `json:"total,omitempty"`
	// Starting is a copy that is not ready yet, and has not failed.
	Starting string `json:"starting,omitempty"`
}
