//go:build linux

package mirrors

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var db = workload.CopyID{App: "db"}

// pair is the home and the holder of a mirror of db/0. It is the Owner of both.
type pair struct {
	t            *testing.T
	home, holder *Manager
	order        state.MirrorOrder
	dir          string // of the copy

	mu       sync.Mutex
	lineage  topology.Lineage
	promised bool
	pause    time.Duration // that a round seems to take
	aside    []string      // the trees that were set aside
}

// newPair returns a pair with a whole mirror of two volumes. Only a test begins further rounds.
func newPair(t *testing.T) *pair {
	p := &pair{t: t, dir: t.TempDir(), lineage: topology.Lineage("").RestartHistory(1), order: state.MirrorOrder{
		Copy: topology.CopyKey(db), Home: "home", Data: state.Data{ID: 5}, Holder: state.Holder{Host: "holder", ID: 7},
		Mirror: intent.Mirror{Every: intent.Hour, MaxPause: intent.Minute}, Volumes: []string{"data", "spool"},
	}}
	p.write("data/row", "first")
	p.write("spool/job", "job")
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if serve, err := p.home.MirrorUpdateHandler(p.order.Holder, db); err == nil {
			serve.ServeHTTP(w, r)
		} else {
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	}))
	t.Cleanup(srv.Close)
	start := func(host string) *Manager {
		k := New(Config{
			Host: host, Dir: t.TempDir(), Owner: p, Changed: func() {}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
			Home: func(state.MirrorOrder) (*http.Client, string, error) { return srv.Client(), srv.URL, nil },
			Pause: func(context.Context, []workload.CopyID, time.Duration) (pause workload.Pause, _ error) {
				p.locked(func() { pause = workload.Pause{Began: time.Now().Add(-p.pause), Resume: func() error { return nil }} })
				return pause, nil
			},
		})
		k.SetAssignments(state.HostAssignments{Mirrors: []state.MirrorOrder{p.order}})
		var running sync.WaitGroup
		running.Go(func() { _ = k.Run(t.Context()) })
		t.Cleanup(running.Wait)
		return k
	}
	p.home = start("home")
	p.holder = start("holder")
	waittest.Until(t, "a whole mirror", func() bool { return p.holder.FindCompleteMirror(db) != 0 })
	return p
}

func (p *pair) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *pair) Source(workload.CopyID, state.Data, topology.Lineage) (s backups.Source, _ error) {
	p.locked(func() { s = backups.Source{Dir: p.dir, Lineage: p.lineage} })
	return s, nil
}

func (p *pair) Advance(workload.CopyID, state.Data) (l topology.Lineage, _ error) {
	p.locked(func() { p.lineage = p.lineage.Next(); l = p.lineage })
	return l, nil
}

func (p *pair) Overwrites(_ state.MirrorOrder, held transfer.MirrorState, arriving topology.Lineage) bool {
	return topology.Lineage(held.Label).Compare(arriving).IsLinearHistory()
}

func (p *pair) SetMirrorAside(_ workload.CopyID, tree string, _ transfer.MirrorState) error {
	to := filepath.Join(p.t.TempDir(), "aside")
	err := os.Rename(tree, to)
	p.locked(func() { p.aside = append(p.aside, to) })
	return err
}

func (p *pair) Promised(workload.CopyID, uint64) (is bool) {
	p.locked(func() { is = p.promised })
	return is
}

func (p *pair) NoRoom(*transfer.FreeSpaceError) string { return "no room" }

func (p *pair) setAside() (trees []string) {
	p.locked(func() { trees = slices.Clone(p.aside) })
	return trees
}

func (p *pair) write(name, text string) {
	path := filepath.Join(p.dir, name)
	p.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)))
}

func (p *pair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *pair) round() error {
	return p.holder.allLocalMirrors()[mirrorKeyOf(p.order)].updateOnce(p.t.Context())
}

func (p *pair) tree() string {
	return filepath.Join(p.holder.mirrorDir(mirrorKeyOf(p.order)), transfer.Data)
}

func (p *pair) has(tree, name, want string) {
	p.t.Helper()
	if got, err := os.ReadFile(filepath.Join(tree, name)); string(got) != want {
		p.t.Errorf("%s has %q, want %q: %v", filepath.Join(tree, name), got, want, err)
	}
}

func TestSyncOverwritesAnOlderMirror(t *testing.T) {
	p := newPair(t)
	before := p.holder.Reports()[0].Lineage
	p.write("data/row", "the second")
	p.must(p.round())
	p.has(p.tree(), "data/row", "the second")
	if r := before.Compare(p.holder.Reports()[0].Lineage); r != topology.RelationOlder || len(p.setAside()) > 0 {
		t.Errorf("the first state is %s; set aside: %q", r, p.setAside())
	}
}

func TestDivergedMirrorIsSetAsideUnlessARestoreNeedsIt(t *testing.T) {
	p := newPair(t)
	p.write("data/row", "restored")
	p.locked(func() { p.lineage, p.promised = p.lineage.RestartHistory(2), true })
	if err := p.round(); !errors.Is(err, errNoAncestor) {
		t.Errorf("a round of a promised mirror: %v", err)
	}
	p.has(p.tree(), "data/row", "first")
	p.locked(func() { p.promised = false })
	p.must(p.round())
	p.has(p.tree(), "data/row", "restored")
	p.has(strings.Join(p.setAside(), ""), "data/row", "first")
}

func TestUnassignedMirrorIsSetAsideUnlessARestoreNeedsIt(t *testing.T) {
	p := newPair(t)
	p.locked(func() { p.promised = true })
	if err := p.holder.RemoveAllMirrors(); !errors.Is(err, errPromised) {
		t.Errorf("clear a promised mirror: %v", err)
	}
	p.locked(func() { p.promised = false })
	p.holder.SetAssignments(state.HostAssignments{})
	waittest.Until(t, "the mirror is set aside", func() bool { return len(p.setAside()) > 0 })
	p.has(p.setAside()[0], "data/row", "first")
}

func TestRestoreStopsSyncingAndTakesOverTheMirror(t *testing.T) {
	p := newPair(t)
	recovery := state.TransferOrder{App: db.App, Transfer: state.Transfer{Source: state.Source{Holder: p.order.Holder}}}
	p.holder.SetAssignments(state.HostAssignments{Mirrors: []state.MirrorOrder{p.order}, Transfers: []state.TransferOrder{recovery}})
	p.write("data/row", "of a home that returns")
	if err := p.round(); !errors.Is(err, errRecovering) {
		t.Errorf("a round during a recovery: %v", err)
	}
	to := filepath.Join(t.TempDir(), "copy")
	for range 2 { // as after a crash
		p.must(p.holder.PromoteMirror(t.Context(), db, p.order.Holder.ID, to))
		p.has(to, "data/row", "first")
	}
}

func TestMirrorFollowsAVolumeThatTheAppHasEmptied(t *testing.T) {
	p := newPair(t)
	for range 2 {
		p.must(os.Remove(filepath.Join(p.dir, "spool/job")))
		p.must(p.round())
		if left, err := os.ReadDir(filepath.Join(p.tree(), "spool")); err != nil || len(left) > 0 || p.holder.Reports()[0].Emptied != "" {
			t.Errorf("the mirror has %v, %v; %+v", left, err, p.holder.Reports())
		}
		p.write("spool/job", "the next")
		p.must(p.round())
		p.has(p.tree(), "spool/job", "the next")
	}
}

func TestMirrorKeepsTheFilesOfAReplacedDirectoryAndSyncsTheOtherVolumes(t *testing.T) {
	p := newPair(t)
	p.must(os.Rename(filepath.Join(p.dir, "spool"), filepath.Join(t.TempDir(), "spool")))
	_ = p.round() // whether or not it fails, it must leave the volume alone
	p.has(p.tree(), "spool/job", "job")
	p.must(os.Mkdir(filepath.Join(p.dir, "spool"), 0o755))
	p.write("data/row", "the second")
	p.must(p.round())
	p.has(p.tree(), "data/row", "the second")
	p.has(p.tree(), "spool/job", "job")
	if _, err := p.holder.UpdateMirrorNow(t.Context(), db, p.order.Holder.ID); !errors.Is(err, ErrUnfit) {
		t.Errorf("a move would bring the job back: %v", err)
	}
	p.must(os.Remove(filepath.Join(p.dir, "data/row")))
	if err := p.round(); !errors.As(err, new(*transfer.EmptiedError)) || !strings.Contains(p.holder.Reports()[0].Why, "is empty or missing on home") {
		t.Errorf("all volumes are empty: %v, %+v", err, p.holder.Reports())
	}
	p.has(p.tree(), "data/row", "the second")
}

func TestRepeatedLongAppPausesDuringMirrorSyncsAreReported(t *testing.T) {
	p := newPair(t)
	const short, long, tooLong = 0, 31 * time.Second, 2 * time.Minute
	for i, c := range []struct{ pause, want time.Duration }{
		{long, 0}, {long, 0}, {short, 0}, {long, 0}, {tooLong, 0}, {long, long}, {tooLong, tooLong}, {short, 0},
	} {
		p.locked(func() { p.pause = c.pause })
		p.write("data/row", fmt.Sprint(i))
		if err := p.round(); (err != nil) != (c.pause == tooLong) {
			t.Fatalf("round %d: %v", i, err)
		}
		if got := time.Duration(p.holder.Reports()[0].LongPauseMS) * time.Millisecond; got < c.want || got > 2*c.want {
			t.Errorf("after round %d a pause of %v is reported, want %v", i, got, c.want)
		}
	}
}

func TestFinalSyncFollowsEachStop(t *testing.T) {
	p := newPair(t)
	for run := range uint64(2) {
		text := fmt.Sprint("the last write of run ", run)
		p.write("data/row", text)
		stopped := func(workload.CopyID) (uint64, bool) { return run, true }
		rests := p.home.CopiesWithoutWriters(stopped)
		if again := p.home.CopiesWithoutWriters(stopped); len(rests) != 1 || !slices.Equal(rests, again) || p.home.AllStoppedCopiesMirrored() {
			t.Fatalf("%v, then %v; sent: %t", rests, again, p.home.AllStoppedCopiesMirrored())
		}
		rests[0].Since += int64(run) // both stops may fall into one millisecond
		p.holder.TriggerFinalUpdates(rests)
		waittest.Until(t, "the last round", func() bool {
			return p.holder.Reports()[0].Served == rests[0].Since && p.home.AllStoppedCopiesMirrored()
		})
		p.has(p.tree(), "data/row", text)
	}
	if rests := p.home.CopiesWithoutWriters(func(workload.CopyID) (uint64, bool) { return 0, false }); len(rests) > 0 {
		t.Errorf("a running copy rests: %v", rests)
	}
}

func TestStoppedCopyIsNotMarkedMirroredIfItsLastSyncFails(t *testing.T) {
	p := newPair(t)
	p.home.CopiesWithoutWriters(func(workload.CopyID) (uint64, bool) { return 1, true })
	serve, err := p.home.MirrorUpdateHandler(state.Holder{Host: "holder", ID: 7}, db)
	p.must(err)

	answer := httptest.NewRecorder()
	serve.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/", nil)) // the holder's request is cut off
	if answer.Code == http.StatusOK || p.home.AllStoppedCopiesMirrored() {
		t.Errorf("status %d; the home may shut down: %t", answer.Code, p.home.AllStoppedCopiesMirrored())
	}
}

// After a failover, a holder may ask the new home before that has its assignments.
func TestFailuresOfTheFormerHomeDoNotCountAgainstTheNewOne(t *testing.T) {
	p := newPair(t)
	mirror := p.holder.allLocalMirrors()[mirrorKeyOf(p.order)]
	p.home.SetAssignments(state.HostAssignments{})
	waittest.Until(t, "a refusal", func() bool { return p.round() != nil })
	mirror.updateStatus(func(*state.MirrorObs) { mirror.failingSince = time.Now().Add(-time.Hour) })
	if err := p.round(); err == nil || mirror.report().Why != "fetch it from host home: "+transfer.ErrNotAssigned.Error() {
		t.Fatalf("after an hour of refusals: %v, reported as %q", err, mirror.report().Why)
	}

	moved := p.order
	moved.Home = "successor"
	mirror.setAssignment(moved)
	if err := p.round(); err == nil || mirror.report().Why != "" {
		t.Errorf("after the first refusal of the new home: %v, reported as %q", err, mirror.report().Why)
	}
}

func TestMirrorIsServedOnlyToItsAssignedHost(t *testing.T) {
	p := newPair(t)
	for _, holder := range []state.Holder{{Host: "other", ID: 7}, {Host: "holder", ID: 6}} {
		if _, err := p.home.MirrorUpdateHandler(holder, db); !errors.Is(err, ErrNotOrdered) {
			t.Errorf("%v: %v", holder, err)
		}
	}
}

func FuzzName(f *testing.F) {
	for _, seed := range []string{"db.0.7", "db.00.7", "db.0", "db.0.7.h2", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseMirrorKey(text); ok != (n.String() == text) {
			t.Errorf("%q is read as %v, %t", text, n, ok)
		}
	})
}
