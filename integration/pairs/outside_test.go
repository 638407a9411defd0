package pairs

import (
	"context"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/intent"
)

// success is an exit 0, or its like in another interface. The checks in this file compare it with the book and the disks.
type success struct {
	line      string
	begun, at time.Time
	answer    []byte
}

// running describes the process that a success stands for.
type running struct {
	target        string // an app or a copy
	host          string // empty: any
	isNew         bool   // it has begun after the request
	unlessStopped bool   // the command leaves a stopped app as it is
	anyRelease    bool   // otherwise that of the declaration
}

// unnoticed is how long the mesh may take to notice a fault, or its end.
const unnoticed = 15 * time.Second

// checkRuns expects that a process writes at the time of a success.
func (h *history) checkRuns(s success, want running) {
	app := appOf(want.target)
	declared, ok := h.declared(app)
	if !ok || declared.Count != nil && *declared.Count == 0 || want.unlessStopped && h.isStopped(app) {
		return
	}

	release, _ := strconv.Atoi(declared.Run.Env[ledger.EnvRelease])
	fits := func(r span) bool {
		return r.isOf(want.target) && (want.host == "" || r.host == want.host) && (want.anyRelease || r.release == release) &&
			(!want.isNew || r.from.After(s.begun)) && r.to.After(s.at.Add(-slack))
	}
	for !slices.ContainsFunc(h.book.spans(), fits) {
		if time.Since(s.at) > slack {
			if !h.mayHideWrites(app, s.at) {
				h.t.Errorf("%s has succeeded at %s, and no process of release %d writes as %+v", s.line, h.clock(s.at), release, want)
			}
			return
		}
		h.world.pass(ledger.Every)
	}
}

// mayHideWrites reports whether a disk is full, or the host of an app's last write has a fault that is too new for the mesh.
func (h *history) mayHideWrites(app string, at time.Time) bool {
	var last span
	for _, r := range h.book.spans() {
		if r.isOf(app) && r.to.After(last.to) {
			last = r
		}
	}
	return slices.ContainsFunc(h.faults, func(f *fault) bool {
		return f.kind == fullDisk && f.to.IsZero() || f.host == last.host && f.undo != nil && at.Sub(f.from) < unnoticed
	})
}

func (h *history) declared(app string) (declared intent.App, ok bool) {
	h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) error {
		in, err := c.Declared(ctx, client.Selection{Name: app})
		if ok = err == nil && len(in.Apps) == 1; ok {
			declared = in.Apps[0]
		}
		return err
	})
	return declared, ok
}

// isStopped reports whether a user has stopped an app, or may have.
func (h *history) isStopped(app string) bool {
	return h.status() != nil || slices.ContainsFunc(h.seen, func(st topology.AppStatus) bool { return st.App == app && st.State == topology.AppStopped })
}

// checkApplied expects that the release of an apply writes, and is none that fails.
func (h *history) checkApplied(s success, of shape) {
	for _, app := range of.names() {
		declared, ok := h.declared(app)
		_, fails := h.failing[h.releaseOf(of)]
		switch {
		case !ok || declared.Count != nil && *declared.Count == 0:
		case fails || declared.Run.Env[ledger.EnvRelease] != strconv.Itoa(h.versions[of.kind]):
			h.t.Errorf("%s has succeeded at %s with release %d, which fails or is not declared", s.line, h.clock(s.at), h.versions[of.kind])
		default:
			h.checkRuns(s, running{target: app})
		}
	}
}

// checkArrived expects a copy on a host. The directory of a stopped copy stands for it, unless it is to begin empty.
func (h *history) checkArrived(s success, copy, host string, withData bool) {
	want := running{target: copy, host: host, unlessStopped: true, anyRelease: true}
	of := h.shapeOf(appOf(copy))
	if !of.hasVolumes() || of.kind == cache { // its successor may have another number
		want.target = appOf(copy)
	}
	h.checkRuns(s, want)

	if withData && of.hasVolumes() && of.kind != replicas && !h.mayLackData() && len(h.glob(host, appOf(copy), "*", "volumes")) == 0 &&
		slices.Contains(of.owners(), appOf(copy)) && h.hasWrittenUnderItsName(copy) {
		h.t.Errorf("%s has succeeded at %s, and %s has no volume of %s", s.line, h.clock(s.at), host, copy)
	}
}

// hasWrittenUnderItsName reports whether a copy has written, and no command has emptied it.
func (h *history) hasWrittenUnderItsName(copy string) bool {
	return !slices.ContainsFunc(h.permits, func(p permit) bool { return p.kind == noData }) &&
		slices.ContainsFunc(h.book.spans(), func(r span) bool { return r.isOf(copy) })
}

// checkBackedUp expects a backup with the last write before the request, for each ledger whose run has lasted through it.
func (h *history) checkBackedUp(s success, target string) {
	snapshots := h.snapshots()
	slices.Reverse(snapshots) // the newest is likely to have the write
	for _, r := range h.book.spans() {
		owner := r.ledger.owner()
		if owner != target && appOf(owner) != target || !r.from.Before(s.begun.Add(-slack)) || r.to.Before(s.at.Add(-slack)) || h.troubled(r.host, s.begun, s.at) {
			continue
		}
		restored := func(p permit) bool {
			return p.kind == chosenData && h.isPermitFor(p, r.ledger) && p.at.After(r.from) && p.at.Before(s.begun)
		}
		if r.to.Before(s.begun) && slices.ContainsFunc(h.permits, restored) { // a restore has just ended the run
			continue
		}

		found := false
		for _, snapshot := range snapshots {
			found = found || snapshot.Name == owner && slices.ContainsFunc(h.lastWritesIn(snapshot), func(n int) bool {
				at, present := h.book.timeOfPresentWrite(r.ledger, n)
				return present && at.After(s.begun.Add(-slack))
			})
		}
		if !found {
			h.t.Errorf("%s has succeeded at %s, and no backup has the writes to %s until %s", s.line, h.clock(s.at), r.ledger, h.clock(s.begun))
		}
	}
}

// checkErased expects that files are gone.
func (h *history) checkErased(s success, paths []string) {
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			h.t.Errorf("%s has succeeded at %s, and %s is there", s.line, h.clock(s.at), path)
		}
	}
}

// ended says that the processes of an app, a copy or a host have ended by the time of a success.
type ended struct {
	success
	target, host string
	replaced     bool // new processes take their place
}

// judgeEnds checks that no process wrote after the success that ended it, and that no new one began before the next command.
// The caller holds the book's mu.
func (h *history) judgeEnds() {
	spans := h.book.spansLocked()
	for _, e := range h.ends {
		until := time.Now()
		if i := slices.IndexFunc(h.changes, func(at time.Time) bool { return !at.Before(e.at) }); i >= 0 {
			until = h.changes[i]
		}
		if e.replaced {
			until = e.begun
		}

		for _, r := range spans {
			givenUp := slices.ContainsFunc(h.faults, func(f *fault) bool { return f.forced && f.host == r.host && !f.from.After(e.at) })
			if (r.host == e.host || r.isOf(e.target)) && r.from.Before(until) && r.to.After(e.at) && !givenUp && !(e.replaced && h.troubled(r.host, e.begun, e.at)) {
				h.t.Errorf("%s has succeeded at %s, and %s wrote on %s from %s to %s", e.line, h.clock(e.at), r.id, r.host, h.clock(r.from), h.clock(r.to))
			}
		}
	}
}

// span is a run with the times of its first and last write.
type span struct {
	launch
	ledger     ledgerID
	from, to   time.Time
	beganEmpty bool
}

func (r span) isOf(target string) bool { return r.id == target || appOf(r.id) == target }

func (b *book) spans() []span {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.spansLocked()
}

func (b *book) spansLocked() (list []span) {
	for _, r := range b.runs {
		list = append(list, span{r.launch, r.ledgerID, b.writes[r.first()].at, b.writes[r.last()].at, b.writes[r.first()].parent == 0})
	}
	return list
}

// The copy writes on behind the cut, so none of these operations can do what it names.
func TestOperationsOnACutOffCopyAreNoSuccess(t *testing.T) {
	s := shape{kind: plain}
	for _, v := range []via{viaCommand, viaClient} { // a request over HTTP returns at its commit
		t.Run(string(v), func(t *testing.T) {
			scripted(t, s, func(h *history, copy string) {
				app := appOf(copy)
				h.isolate(h.homeOf(copy))
				h.wait(lostAfter)

				h.manner = manner{via: v, waits: true}
				for i, do := range []func() error{
					func() error { return h.control(client.Restart, app) },
					func() error { return h.update(s, false) },
					func() error { return h.stop(app, time.Minute) },
					func() error { return h.scale(app, 0) },
					func() error { return h.delete(s) },
				} {
					if do() == nil {
						h.t.Errorf("operation %d has succeeded", i)
					}
				}
				h.manner.waits = false
			})
		})
	}
}

func TestDrainOfACutOffHostIsNoSuccess(t *testing.T) {
	scripted(t, shape{kind: scratch, image: true}, func(h *history, copy string) {
		home := h.homeOf(copy)
		h.isolate(home)
		h.wait(lostAfter)
		h.manner.via = viaCommand
		if err := h.drain(home, api.DrainRequest{}, time.Minute); api.CodeOf(err) != api.CodeUnknown {
			h.t.Errorf("want an unknown outcome: %v", err)
		}
	})
}
