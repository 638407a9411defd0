package eventlog

import (
	"bytes"
	"math/rand/v2"
	"os"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

// wantSearchLikeFullScan compares a search with an inquiry that hears every stored event.
func wantSearchLikeFullScan(t *testing.T, r *Recorder, stored []events.Event, about []string, ids ...string) {
	t.Helper()
	got, want := NewInquiry(about...), NewInquiry(about...)
	got.Ask(ids...)
	want.Ask(ids...)
	for _, e := range stored {
		want.Hear(e)
	}
	if err := got.Of(r); err != nil || !reflect.DeepEqual(got.Heard(), want.Heard()) {
		t.Fatalf("about %q, ids %q: %v\n got %v\nwant %v", about, ids, err, got.Heard(), want.Heard())
	}
}

func TestIndexedSearchAgreesWithAFullScanWhileTheRingTurns(t *testing.T) {
	r, random := open(t, t.TempDir()), rand.New(rand.NewPCG(1, 2))
	drafts := append(draftsAbout(t, "web"), draftsAbout(t, "web2")...)
	drafts = append(drafts, started(1), New(IntentSubject("web"), events.IntentApplied{Op: "stop"}))
	var ids []string
	for range 25 {
		for range random.IntN(300) + 1 {
			d := drafts[random.IntN(len(drafts))]
			if len(ids) > 0 && random.IntN(10) == 0 {
				d.ID = ids[random.IntN(len(ids))] // a decision that is recorded again
			}
			ids = append(ids, mustAppend(t, r, d).ID)
		}
		stored := all(t, r, 0)
		for _, about := range [][]string{nil, {"app/web/", "intent/web", "host/web"}, {"app/web/2"}, {"app/"}, {"app", "/", ""}} {
			wantSearchLikeFullScan(t, r, stored, about, ids[random.IntN(len(ids))], ids[len(ids)-1])
		}
	}
	if r.First() == 1 {
		t.Error("the ring has not turned")
	}
}

func TestSearchFindsTheEarlierEventIfAnIndexedOneIsDamaged(t *testing.T) {
	r := open(t, t.TempDir())
	mustAppend(t, r, started(1))
	last := mustAppend(t, r, started(2))
	wantSearchLikeFullScan(t, r, all(t, r, 0), []string{"app/web/"})

	path := segmentPath(r.dir, 1)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[bytes.Index(b, []byte(last.ID))]++
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	wantSearchLikeFullScan(t, r, all(t, r, 0), []string{"app/web/"}, last.ID)
}

func TestLaterSearchesDoNotScanOrParseTheRing(t *testing.T) {
	const records = 1000
	r := open(t, t.TempDir())
	first := mustAppend(t, r, started(0))
	for n := range records {
		mustAppend(t, r, started(n))
	}
	allocs := testing.AllocsPerRun(3, func() { // the run before the count builds the index
		q := NewInquiry("app/web/")
		q.Ask(first.ID)
		if err := q.Of(r); err != nil || len(q.Heard()) != 2 {
			t.Errorf("heard %v: %v", q.Heard(), err)
		}
	})
	if allocs > records/4 {
		t.Errorf("%v allocations for %d records", allocs, records)
	}
}
