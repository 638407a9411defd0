//go:build linux

package mirrors

import (
	"context"
	"errors"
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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

var web = workload.CopyID{App: "web"}

// shop is the home and the holder of the mirrors of db/0 and web/0, which belong to one set.
type shop struct {
	*pair // the Owner, except for Source and Advance

	pauses        [][]workload.CopyID
	atPause       func()                      // the last writes before a pause
	resumeErr     func() error                // the result of the next pause
	beforeRelabel func(workload.CopyID) error // runs between the pause and the sending; may be nil
	dead          bool                        // the home refuses all rounds
}

func newShop(t *testing.T) *shop {
	s := &shop{pair: &pair{t: t, dir: t.TempDir(), lineage: topology.Lineage("").RestartHistory(1)}, atPause: func() {}, resumeErr: func() error { return nil }}
	var orders []state.MirrorOrder
	for _, id := range []workload.CopyID{db, web} {
		s.write(id.App+"/data/order", "first")
		orders = append(orders, state.MirrorOrder{
			Copy: topology.CopyKey(id), Home: "home", Holder: state.Holder{Host: "holder", ID: 7},
			Mirror: intent.Mirror{Every: intent.Hour, MaxPause: intent.Minute}, Volumes: []string{"data"},
		})
	}

	// A request that the holder has given up can arrive after its successor, and the home then cancels the successor. An
	// agent repeats that round later, but these tests run each round once. So the requests for one copy take turns.
	turns := map[string]*sync.Mutex{"/db": {}, "/web": {}}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		turns[r.URL.Path].Lock()
		defer turns[r.URL.Path].Unlock()
		if serve, err := s.home.MirrorUpdateHandler(orders[0].Holder, workload.CopyID{App: r.URL.Path[1:]}); err == nil {
			serve.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(srv.Close)
	start := func(host string) *Manager {
		k := New(Config{
			Host: host, Dir: t.TempDir(), Owner: s, Changed: func() {}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), Pause: s.pauseCopies,
			Home: func(o state.MirrorOrder) (*http.Client, string, error) {
				return srv.Client(), srv.URL + "/" + o.Copy.App, nil
			},
		})
		k.SetAssignments(state.HostAssignments{Mirrors: orders})
		var running sync.WaitGroup
		running.Go(func() { _ = k.Run(t.Context()) })
		t.Cleanup(running.Wait)
		return k
	}
	s.home = start("home")
	s.holder = start("holder")

	waittest.Until(t, "whole mirrors", func() bool { return s.holder.FindCompleteMirror(db) != 0 && s.holder.FindCompleteMirror(web) != 0 })
	s.must(errors.Join(s.roundOf(db), s.roundOf(web))) // they wait for the end of the first rounds
	s.takePauses()

	// The mirrors join their set only now, so that no round begins by itself.
	for _, o := range orders {
		o.Place.Set = "shop"
		s.holderOf(workload.CopyID(o.Copy)).setAssignment(o)
	}
	return s
}

func (s *shop) Source(id workload.CopyID, _ state.Data, _ topology.Lineage) (from backups.Source, err error) {
	s.locked(func() {
		if from = (backups.Source{Dir: filepath.Join(s.dir, id.App), Lineage: s.lineage}); s.dead {
			err = transfer.ErrNoSource
		}
	})
	return from, err
}

func (s *shop) Advance(id workload.CopyID, data state.Data) (topology.Lineage, error) {
	var hook func(workload.CopyID) error
	if s.locked(func() { hook = s.beforeRelabel }); hook != nil {
		if err := hook(id); err != nil {
			return "", err
		}
	}
	return s.pair.Advance(id, data)
}

// sentInJointRound reports whether the home has sent the whole round of a copy, as part of a joint round that is under way.
func (s *shop) sentInJointRound(id workload.CopyID) bool {
	s.home.mu.Lock()
	defer s.home.mu.Unlock()
	for _, joint := range s.home.groupSnapshots {
		if _, sent := joint.sent[id]; sent {
			return true
		}
	}
	return false
}

func (s *shop) pauseCopies(_ context.Context, ids []workload.CopyID, _ time.Duration) (pause workload.Pause, _ error) {
	s.locked(func() {
		s.pauses = append(s.pauses, ids)
		s.atPause()
		err := s.resumeErr()
		pause.Resume = func() error { return err }
	})
	return pause, nil
}

func (s *shop) takePauses() (pauses [][]workload.CopyID) {
	s.locked(func() { pauses, s.pauses = s.pauses, nil })
	return pauses
}

func (s *shop) holderOf(id workload.CopyID) *localMirror {
	return s.holder.allLocalMirrors()[mirrorKey{id, 7}]
}

func (s *shop) roundOf(id workload.CopyID) error { return s.holderOf(id).updateOnce(s.t.Context()) }

func (s *shop) mirrorHas(id workload.CopyID, want string) {
	s.t.Helper()
	s.has(filepath.Join(s.holder.mirrorDir(mirrorKey{id, 7}), transfer.Data), "data/order", want)
}

func TestCopiesOfAProjectArePausedTogetherToSyncTheirMirrors(t *testing.T) {
	s := newShop(t)
	s.must(s.roundOf(web))
	if pauses := s.takePauses(); len(pauses) > 0 {
		t.Errorf("nothing has changed, and the pauses are %v", pauses)
	}

	// The first pass of web finds no change, but the pause must.
	s.write("db/data/order", "second")
	s.locked(func() {
		s.atPause = func() {
			s.write("web/data/order", "third")
			s.write("db/data/order", "third")
		}
	})
	s.must(s.roundOf(web))
	s.mirrorHas(db, "third")
	s.mirrorHas(web, "third")
	if pauses := s.takePauses(); len(pauses) != 1 || !slices.Equal(pauses[0], []workload.CopyID{db, web}) {
		t.Errorf("the pauses are %v, want one of both copies", pauses)
	}
}

func TestSourceCrashDuringAGroupSyncChangesNoMirror(t *testing.T) {
	s := newShop(t)
	s.write("db/data/order", "second")
	s.write("web/data/order", "second")

	// The home sends the whole round of db, and dies before it has sent that of web.
	s.locked(func() {
		s.beforeRelabel = func(id workload.CopyID) error {
			if id == web {
				waittest.Until(t, "db is sent", func() bool { return s.sentInJointRound(db) })
				s.locked(func() { s.dead = true })
				return errors.New("power cut")
			}
			return nil
		}
	})
	if s.roundOf(db) == nil {
		t.Error("the round has succeeded")
	}
	s.mirrorHas(db, "first")
	s.mirrorHas(web, "first")
}

func TestFailedJointSyncOfMirrorsIsRetriedThenDoneSeparately(t *testing.T) {
	both := []workload.CopyID{db, web}
	for failures, wantJoint := range []int{1, 2, 2} {
		s, left := newShop(t), failures
		s.write("db/data/order", "second")
		s.write("web/data/order", "second")
		s.locked(func() {
			s.resumeErr = func() error {
				if left--; left >= 0 {
					return errors.New("a copy has exited")
				}
				return nil
			}
		})
		s.must(s.roundOf(db))
		s.mirrorHas(db, "second")
		s.mirrorHas(web, "second")

		pauses := s.takePauses()
		joint := slices.DeleteFunc(slices.Clone(pauses), func(ids []workload.CopyID) bool { return !slices.Equal(ids, both) })
		if split := len(pauses) > len(joint); len(joint) != wantJoint || split != (failures == groupRoundAttempts) {
			t.Errorf("after %d failures, the pauses are %v", failures, pauses)
		}
	}
}

func TestRepeatedGroupSyncFailuresAreReported(t *testing.T) {
	s := newShop(t)
	s.locked(func() {
		s.resumeErr = func() error {
			if len(s.pauses[len(s.pauses)-1]) > 1 {
				return errors.New("a copy has exited")
			}
			return nil
		}
	})
	for round := 1; round <= apartAfter; round++ {
		s.write("db/data/order", strings.Repeat("x", round))
		s.must(s.roundOf(db))
		if apart := s.holderOf(web).report().Apart; (apart != "") != (round == apartAfter) {
			t.Errorf("after round %d, the mirror reports %q", round, apart)
		}
	}

	s.locked(func() { s.resumeErr = func() error { return nil } })
	s.must(s.roundOf(db))
	if apart := s.holderOf(web).report().Apart; apart != "" {
		t.Errorf("after a joint round, the mirror reports %q", apart)
	}
}

func TestFailingMirrorStopsNoOther(t *testing.T) {
	s := newShop(t)
	s.write("db/data/order", "second")
	s.must(os.Remove(filepath.Join(s.dir, "web/data/order")))
	s.must(s.roundOf(db))
	s.mirrorHas(db, "second")
	if s.holderOf(db).report().Why != "" || s.holderOf(web).report().Why == "" {
		t.Errorf("the reports are %+v", s.holder.Reports())
	}

	// As soon as the mirror works again, a joint round follows.
	s.write("db/data/order", "third")
	s.write("web/data/order", "third")
	s.must(s.roundOf(web))
	waittest.Until(t, "a joint round", func() bool {
		return slices.ContainsFunc(s.takePauses(), func(ids []workload.CopyID) bool { return len(ids) == 2 })
	})
}

func TestShutdownWaitsUntilAllJointlySyncedMirrorsAreCommitted(t *testing.T) {
	s := newShop(t)
	s.write("db/data/order", "second")
	s.home.CopiesWithoutWriters(func(id workload.CopyID) (uint64, bool) { return 1, id == db })
	s.locked(func() {
		s.beforeRelabel = func(id workload.CopyID) error {
			if id == web {
				waittest.Until(t, "db is sent", func() bool { return s.sentInJointRound(db) })
				if s.home.AllStoppedCopiesMirrored() {
					t.Error("the home may shut down before the holder can commit")
				}
			}
			return nil
		}
	})
	s.must(s.roundOf(db))
	waittest.Until(t, "the home may shut down", s.home.AllStoppedCopiesMirrored)
}

func TestGroupSyncRecoversFromALostSourceIndex(t *testing.T) {
	s := newShop(t)
	s.must(os.RemoveAll(filepath.Join(s.home.cfg.Dir, sentDir, "web.0.7.holder")))
	s.write("web/data/order", "second")
	s.must(s.roundOf(db))
	s.mirrorHas(web, "second")
}

func TestDivergedMirrorsOfAProjectAreSetAside(t *testing.T) {
	s := newShop(t)
	s.locked(func() { s.lineage = topology.Lineage("").RestartHistory(2) })
	s.write("db/data/order", "other data")
	s.must(s.roundOf(db))
	s.mirrorHas(db, "other data")
	if aside := s.setAside(); len(aside) != 2 {
		t.Errorf("the trees %v were set aside", aside)
	}
}

func FuzzJointHeader(f *testing.F) {
	f.Add(groupRoundHeader{"id", 3}.String())
	f.Add("id -1")
	f.Fuzz(func(t *testing.T, text string) {
		if j, ok := parseGroupRoundHeader(text); ok && (j.members < 2 || j.String() != text) {
			t.Errorf("%q gives %+v", text, j)
		}
	})
}
