package pairs

import (
	"errors"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
)

// judgeWriters checks that no directory had more writers than its app asks for. An app with one copy and data must not have a
// second process anywhere else either, unless a fault has kept the mesh from stopping the first. The caller holds book.mu.
func (h *history) judgeWriters() {
	for i, next := range h.book.runs {
		s, began := h.shapeOf(next.app()), h.book.writes[next.first()].at
		var beside []*run
		for _, r := range h.book.runs[:i] {
			if r.app() == next.app() && r.volume == next.volume && r.process != next.process && h.book.writes[r.last()].at.After(began) {
				beside = append(beside, r)
			}
		}

		sharing, allowed := 1, h.writersAllowed(s, next.app(), began)
		for _, r := range beside {
			// A surge copy can start while that of the update before is in its stop.delay.
			leaves := allowed > 1 && h.book.writes[r.last()].at.Before(began.Add(slack))
			if r.host == next.host && (r.id == next.id || s.sharesDirectory(next.ledgerID)) && !leaves {
				sharing++
			}
		}
		if sharing > allowed {
			h.t.Errorf("too many writers: %s on %s is writer %d of its directory at %s, and its app asks for %d", next.id, next.host, sharing, h.clock(began), allowed)
			continue
		}

		for _, r := range beside {
			unreachable := r.host != next.host && (h.troubled(r.host, began, began, reboot) || h.troubled(next.host, began, began, reboot))
			if (s.kind == stateful || s.kind == mounted && !s.startsFirst) && !unreachable {
				h.t.Errorf("a second process: %s began on %s at %s, beside %s on %s", next.id, next.host, h.clock(began), r.id, r.host)
			}
		}
	}
}

// sharesDirectory reports whether all copies of a ledger's app on one host write to one directory.
func (s shape) sharesDirectory(l ledgerID) bool {
	return s.kind == mounted || (s.kind == group || s.kind == replicas) && l.volume == "data"
}

// writersAllowed returns how many processes of an app may write to one directory. An app that has had several copies may also
// have a surge copy.
func (h *history) writersAllowed(s shape, app string, at time.Time) int {
	scaled, ok := h.scaledUp[app]
	switch {
	case s.kind == replicas || ok && !scaled.After(at):
		return 3
	case s.startsFirst:
		return 2
	}
	return 1
}

// judgeOldProgram checks that only a command has started an earlier program on data that a failing one has changed.
func (g gap) judgeOldProgram() {
	s := g.shapeOf(g.after.app())
	if g.found == 0 || s.startsFirst || s.kind == scratch {
		return
	}
	changedBy := g.book.writes[g.found].run.release
	applied, changed := g.failing[release{s.kind, changedBy}]
	asked := slices.ContainsFunc(g.deploys, func(at time.Time) bool { return !at.Before(applied) && !at.After(g.began()) })
	if changed && g.after.release < changedBy && !asked {
		g.t.Errorf("the old program started by itself on changed data: %s", g)
	}
}

// interleaves reports whether the runs have written to one file at once, as their app has asked, and neither has lost a write.
func (g gap) interleaves() bool {
	last := []int{g.before.last(), g.after.last()}
	return g.shapeOf(g.after.app()).startsFirst && g.overlaps() && g.book.includes(slices.Max(last), slices.Min(last))
}

// declaredWithoutVolume checks that the gap is one that the manual allows for data outside volumes.
func (g gap) declaredWithoutVolume(s shape) error {
	otherHost := g.before.host != g.after.host
	switch {
	case s.kind == scratch:
		return g.mayDropScratchFiles()
	case s.kind == stateful && g.hostWasLost():
		if g.found != 0 && g.book.writes[g.found].run.host != g.after.host {
			return errors.New("a part of the files has moved")
		}
		return nil
	case s.kind == mounted && otherHost && slices.ContainsFunc(g.faults, func(f *fault) bool {
		return f.host == g.before.host && (f.forced || f.kind == departure) && f.from.Before(g.began())
	}):
		return nil
	}
	return errUnannounced
}

// hostWasLost reports whether the host with the files of the run before the gap could have been given up before the next run
// began. A move can take them to a host that is lost before the copy writes there.
func (g gap) hostWasLost() bool {
	from := g.ended()
	if g.overlaps() {
		from = g.began()
	}
	return slices.ContainsFunc(hosts, func(host string) bool {
		givenUp := slices.ContainsFunc(g.faults, func(f *fault) bool { return f.host == host && f.forced && f.from.Before(g.began()) })
		lost := givenUp || g.troubled(host, from, g.began(), reboot, removal, fullDisk)
		return lost && (host == g.before.host || !g.overlaps() && g.askedToMoveSince(g.ended().Add(-recovery)))
	})
}

// askedToMoveSince reports whether a command may have moved a copy between a time and the run after the gap.
func (g gap) askedToMoveSince(from time.Time) bool {
	return slices.ContainsFunc(g.moves, func(at time.Time) bool { return !at.Before(from) && !at.After(g.began()) })
}

// mayDropScratchFiles checks that the runs are of two versions, hosts or copies, or that the first was in a crash loop. A copy
// can also leave its host and get it back without a write elsewhere, which takes a move or a fault.
func (g gap) mayDropScratchFiles() error {
	_, crashes := g.failing[release{scratch, g.before.release}]
	if crashes || g.before.version != g.after.version || g.before.host != g.after.host || g.before.id != g.after.id {
		return nil
	}
	faults := slices.ContainsFunc(hosts, func(host string) bool { return g.troubled(host, g.ended(), g.began(), fullDisk) })
	if g.before.generation != g.after.generation && (faults || g.askedToMoveSince(g.ended().Add(-slack))) {
		return nil
	}
	return errUnannounced
}

// checkReadiness fails if a copy counts as ready while its run.before has yet to end.
func (h *history) checkReadiness(list []topology.AppStatus) {
	for _, st := range list {
		for _, c := range st.Copies {
			if age := time.Since(c.Since); c.Ready && age < ledger.WarmUp-slack && h.hasBefore(st.App) {
				h.t.Errorf("ready during run.before: %s at %s, %s after its start", c.ID, h.clock(time.Now()), age)
			}
		}
	}
}

func (h *history) hasBefore(app string) bool {
	return slices.ContainsFunc(h.shapes, func(s shape) bool { return s.before && slices.Contains(s.names(), app) })
}
