package pairs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// permit is an announcement that a copy will go on with other data than it has.
type permit struct {
	kind      permitKind
	at        time.Time
	copy      string // or an app; empty: all
	withGroup bool
	host      string    // set if the permit is for the data of this host
	taken     time.Time // the data has all writes up to then; zero: the answer was lost
	oneWriter bool      // the command did not warn of two
}

type permitKind int

const (
	noData permitKind = iota
	newestMirror
	chosenData // a backup, or kept data
	anyData
)

// permit records the announcement of a command that has ended with err.
func (h *history) permit(p permit, err error) {
	if p.at.IsZero() {
		p.at = time.Now()
	}
	if !refused(err) {
		h.permits = append(h.permits, p)
	}
}

// cleanStop is the successful end of a command that has stopped an app, or emptied a host.
type cleanStop struct {
	app, host string
	at        time.Time
}

// slack covers the time between a write and its record, and the delays of a busy machine.
const slack = 2 * time.Second

// maxCommits is many times what a history commits.
const maxCommits = 10_000

// judge checks that each run of a ledger went on with the writes of the run before it, or was allowed not to.
func (h *history) judge() {
	h.book.mu.Lock()
	defer h.book.mu.Unlock()
	h.judgeSeals()
	h.judgeWriters()
	h.judgeEnds()
	// The high half of a log index counts the recoveries of the quorum.
	if i := slices.IndexFunc(h.book.runs, func(r *run) bool { return uint32(r.generation) > maxCommits }); i >= 0 {
		h.t.Errorf("the mesh has decided in a loop: %s was placed by commit %d", h.book.runs[i].id, h.book.runs[i].generation)
	}
	for l, runs := range h.book.ledgers() {
		used := map[int]bool{} // permits
		for i, next := range runs[1:] {
			g := gap{h, runs[i], next, h.book.writes[next.first()].parent}
			if h.shapeOf(l.app()).kind == singleton && g.overlaps() {
				h.t.Errorf("two writers: %s", g)
			}
			g.judgeOldProgram()
			if h.book.includes(g.found, g.before.last()) || g.interleaves() {
				continue
			}
			if err := g.allowed(used); err != nil {
				h.t.Errorf("%v: %s", err, g)
			}
		}
	}
}

// gap is the change from one run of a ledger to the next.
type gap struct {
	*history
	before, after *run
	found         int // the last write that after has found
}

func (g gap) time(write int) time.Time { return g.book.writes[write].at }
func (g gap) ended() time.Time         { return g.time(g.before.last()) }
func (g gap) began() time.Time         { return g.time(g.after.first()) }
func (g gap) overlaps() bool           { return g.ended().After(g.began()) }

// placed returns the time of the first write under the placement of the run before the gap. A host
// that boots without a leader runs that placement again, even after its successor.
func (g gap) placed() time.Time {
	i := slices.IndexFunc(g.book.runs, func(r *run) bool { return r.ledgerID == g.before.ledgerID && r.generation == g.before.generation })
	return g.time(g.book.runs[i].first())
}

func (g gap) String() string {
	return fmt.Sprintf("%s was written on %s until %s, and then on %s from %s, %s",
		g.before.ledgerID, g.before.host, g.clock(g.ended()), g.after.host, g.clock(g.began()), g.foundText(g.found))
}

func (h *history) foundText(found int) string {
	if w := h.book.writes[found]; found != 0 {
		return "after the write of " + h.clock(w.at) + " on " + w.run.host
	}
	return "empty"
}

func (h *history) runsText() string {
	h.book.mu.Lock()
	defer h.book.mu.Unlock()
	var b strings.Builder
	for _, r := range h.book.runs {
		first, last := h.book.writes[r.first()], h.book.writes[r.last()]
		fmt.Fprintf(&b, "%7s to %s: %s:%s on %s, generation %d, release %d, %s\n",
			h.clock(first.at), h.clock(last.at), r.id, r.volume, r.host, r.generation, r.release, h.foundText(first.parent))
	}
	return b.String()
}

// allowed returns nil if the declaration or an unused permit allows the gap.
func (g gap) allowed(used map[int]bool) error {
	// A permit for any data comes first, so that the gap uses up no permit that is meant for another.
	if slices.ContainsFunc(g.permits, func(p permit) bool { return p.kind == anyData && !p.at.After(g.began()) && g.covers(p) }) {
		return nil
	}

	err := g.declared()
	for i, p := range g.permits {
		if err == nil {
			break
		}
		if used[i] || p.at.After(g.began()) || !g.covers(p) {
			continue
		}
		why := g.keeps(p)
		if used[i] = why == nil; !errors.Is(why, errUnannounced) {
			err = why
		}
	}
	return err
}

var errUnannounced = errors.New("unannounced loss")

func (g gap) covers(p permit) bool {
	if p.host != "" { // the data may leave the host before a copy has run on it
		return g.placed().Before(p.at.Add(recovery))
	}
	return g.isPermitFor(p, g.after.ledgerID)
}

// isPermitFor reports whether a permit names the owner of a ledger, its app or its group.
func (h *history) isPermitFor(p permit, l ledgerID) bool {
	s, owner := h.shapeOf(l.app()), l.owner()
	return p.copy == owner || p.copy == appOf(owner) || p.withGroup && (s.kind == group || s.kind == replicas) && s == h.shapeOf(appOf(p.copy))
}

// keeps checks that the gap is as a permit has announced it.
func (g gap) keeps(p permit) error {
	named := p.copy == g.after.owner()
	switch {
	case p.kind == noData && g.found == 0:
		return nil
	case p.kind == noData && g.shapeOf(g.after.app()).kind == mounted && g.book.writes[g.found].run.host == g.after.host && g.before.host != g.after.host:
		return nil // the mesh never deletes the files of a host
	case p.kind == noData:
		return errUnannounced
	case named && g.lacksWriteBefore(p.taken.Add(-slack)):
		return fmt.Errorf("older than announced (%s)", g.clock(p.taken))
	case p.oneWriter && g.overlaps() && g.troubled(g.before.host, p.at, p.at.Add(-recovery)):
		return errors.New("two writers without a warning")
	case p.kind == newestMirror:
		return g.newest(p.at)
	}
	return nil
}

// lacksWriteBefore reports whether the run that wrote the found data went on before a time.
func (g gap) lacksWriteBefore(at time.Time) bool {
	if slices.ContainsFunc(g.book.runs, func(r *run) bool {
		return r.ledgerID == g.after.ledgerID && r.generation < g.after.generation &&
			g.found != 0 && g.book.writes[r.first()].parent == g.found && g.time(r.first()).After(at)
	}) {
		return false // the copy had gone back to that state, and not yet written
	}
	if g.found == 0 {
		return g.time(g.before.first()).Before(at) && g.ended().After(at.Add(2*slack))
	}
	return slices.ContainsFunc(g.book.writes[g.found].run.acked, func(n int) bool { return n > g.found && g.time(n).Before(at) })
}

// declared checks that the gap is one that on_loss allows.
func (g gap) declared() error {
	s := g.shapeOf(g.after.app())
	if !s.hasVolumes() {
		return g.declaredWithoutVolume(s)
	}

	// The data may have moved since its last write, so any host may have been its home.
	lost := slices.ContainsFunc(hosts, func(host string) bool { return g.troubled(host, g.placed(), g.began(), removal, reboot) })
	switch {
	case g.found == 0 && (s.kind == cache && (lost || g.hadFault(removal)) || g.lostUnseen()):
		return nil
	case !s.failsOver() || !lost || !g.book.includes(g.before.last(), g.found):
		return errUnannounced
	}
	err := g.newest(g.ended().Add(lostAfter / 2))
	switch {
	case err != nil:
	case g.lostSpan() > lateAfter+5*slack:
		err = errors.New("failover to a late mirror")
	case slices.ContainsFunc(g.stops, g.follows):
		err = errors.New("loss after a clean stop")
	}
	return err
}

// lostUnseen reports whether a fault took the directory before its agent could notice the first file.
// docs/data.md names that limit.
func (g gap) lostUnseen() bool {
	return g.hadFault(diskLoss) && (g.lostSpan() <= 2*time.Second+slack || slices.ContainsFunc(g.faults, func(f *fault) bool {
		return (f.kind == agentKill || f.kind == fullDisk) && f.host == g.before.host &&
			f.from.Before(g.ended().Add(2*time.Second+slack-g.lostSpan())) && (f.to.IsZero() || !f.to.Before(g.ended()))
	}))
}

// lostSpan returns the time from the first lost write to the last.
func (g gap) lostSpan() time.Duration {
	first := g.before.last()
	for g.book.writes[first].parent != g.found {
		first = g.book.writes[first].parent
	}
	return g.ended().Sub(g.time(first))
}

// follows reports whether a stop ended the run before the gap, while all hosts were sound.
func (g gap) follows(s cleanStop) bool {
	return (s.app == g.before.app() || s.host == g.before.host) && s.at.After(g.ended()) && s.at.Before(g.began()) &&
		!slices.ContainsFunc(hosts, func(host string) bool { return g.troubled(host, g.ended(), s.at.Add(-time.Nanosecond)) })
}

// newest checks that no sound host had a newer mirror when the mesh chose one.
func (g gap) newest(chosen time.Time) error {
	for _, m := range g.mirrors {
		if m.host != g.before.host && !m.at.After(chosen) && !m.at.Before(g.ended()) && !g.troubled(m.host, chosen, g.began()) &&
			g.book.includes(g.before.last(), m.last) && !g.book.includes(g.found, m.last) {
			return fmt.Errorf("not the newest mirror (%s had %s)", m.host, g.clock(g.time(m.last)))
		}
	}
	return nil
}
