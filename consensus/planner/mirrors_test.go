package planner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func withMirror(onLoss string, hosts int) func(*intent.App) {
	return func(a *intent.App) {
		a.Count, a.Singleton = nil, true
		a.Volumes = map[string]intent.Volume{"data": {OnLoss: onLoss, Mirror: &intent.Mirror{Hosts: hosts}}}
	}
}

func (w *homeWorld) holders() (hosts []string) {
	h, _ := w.App("db").DataLocation(0)
	for _, x := range h.Holders {
		hosts = append(hosts, x.Host)
	}
	return hosts
}

// mirror has a holder report a whole mirror of db/0.
func (w *homeWorld) mirror(host string, position uint64, age time.Duration) {
	w.obs.Now = time.Unix(1_800_000_000, 0)
	h, _ := w.App("db").DataLocation(0)
	holder, _ := h.MirrorOnHost(host)
	o, key := w.obs.Hosts[host], CopyKey{App: "db"}
	o.Mirrors = map[CopyKey]MirrorObs{key: {Copy: key, ID: holder.ID, Lineage: Lineage(fmt.Sprintf("1:1.%x", position)), Taken: w.obs.Now.Add(-age).UnixMilli()}}
	w.obs.Hosts[host] = o
}

func TestLostMirrorIsKeptUntilItsReplacementIsComplete(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	first := w.holders()[0]
	w.mirror(first, 1, 0)
	w.lose(first)
	w.settle()
	next := w.holders()
	if len(next) != 2 || next[1] != first || next[0] == w.hostOf("db") {
		t.Fatalf("after the loss of %s the holders are %v", first, next)
	}
	w.mirror(next[0], 1, 0)
	if w.settle(); len(w.holders()) != 1 {
		t.Errorf("the holders are %v", w.holders())
	}
}

func TestMirrorHostWithAFullDiskAndNoMirrorYetIsReplacedAtOnce(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	first, key := w.holders()[0], CopyKey{App: "db"}
	w.mirror(first, 1, 0)
	held := w.obs.Hosts[first].Mirrors
	held[key] = MirrorObs{Copy: key, ID: held[key].ID, Full: true}
	if w.settle(); len(w.holders()) != 1 || w.holders()[0] == first {
		t.Errorf("after %s was replaced, the holders are %v", first, w.holders())
	}
}

// The home's clock may have been set back, so the lineages decide which mirror is newer.
func TestFailoverPicksTheNewestMirrorDespiteWrongClocks(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 2)))
	holders := w.holders()
	w.lose(w.hostOf("db"))
	if _, err := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: "db"}); err == nil || !strings.Contains(err.Error(), "no other host has a whole mirror") {
		t.Errorf("without a whole mirror: %v", err)
	}
	w.mirror(holders[0], 4, 0)
	w.mirror(holders[1], 5, time.Hour)
	if c, err := ResolveRecoveryRequest(w.State, w.obs, MoveCopy{App: "db"}); err != nil || c.Source.Holder.Host != holders[1] || c.Host != holders[1] {
		t.Errorf("%+v, %v; want the mirror on %s", c, err, holders[1])
	}
}

// Only on_loss starts a copy from its mirror unasked, and the return of the home ends that.
func TestFailoverIsCancelledWhenTheDataHostReturns(t *testing.T) {
	for onLoss, begins := range map[string]bool{intent.OnLossWait: false, intent.OnLossMirror: true} {
		w := newHomeWorld(t, NewApp("db", 1, withMirror(onLoss, 1)))
		home := w.hostOf("db")
		w.mirror(w.holders()[0], 1, 0)
		w.lose(home)
		w.settle()
		if _, began := w.State.Transfer(CopyKey{App: "db"}); began != begins {
			t.Errorf("on_loss = %s: a recovery began: %t", onLoss, began)
		}
		w.revive(home)
		w.settle()
		if _, on := w.State.Transfer(CopyKey{App: "db"}); on || w.hostOf("db") != home || len(w.holders()) != 1 {
			t.Errorf("on_loss = %s: the copy is on %s, with the holders %v", onLoss, w.hostOf("db"), w.holders())
		}
	}
}

func TestMirrorIsOverdueAfterTwoIntervalsAndAMinute(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	for age, late := range map[time.Duration]bool{time.Second: false, 3 * time.Minute: false, 3*time.Minute + time.Second: true} {
		w.mirror(w.holders()[0], 1, age)
		_, st := w.why("db")
		if m := st.Data[0].Mirror; m.Late != late || m.MayLoseMS != max(age, time.Minute).Milliseconds() {
			t.Errorf("at the age of %v: %+v", age, m)
		}
	}
}

// A holder reports a long pause until its next one, so a raised limit must end the warning here.
func TestStatusReportsAPauseForMirroringOnlyIfItNearsTheLimit(t *testing.T) {
	w := newHomeWorld(t, NewApp("db", 1, withMirror("", 1)))
	w.mirror(w.holders()[0], 1, 0)
	for reported, want := range map[int64][2]int64{1000: {}, 1001: {1001, 2000}} {
		mirrors, key := w.obs.Hosts[w.holders()[0]].Mirrors, CopyKey{App: "db"}
		o := mirrors[key]
		o.LongPauseMS = reported
		mirrors[key] = o
		if m := Status(w.State, w.obs)[0].Data[0].Mirror; [2]int64{m.LongPauseMS, m.MaxPauseMS} != want {
			t.Errorf("a pause of %d ms gives %+v", reported, m)
		}
	}
}
