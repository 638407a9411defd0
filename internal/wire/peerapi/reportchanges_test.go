package peerapi

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// modelHost is a host whose copies start, become ready and end.
type modelHost struct {
	now    time.Time
	seq    uint64
	note   string
	born   [8]time.Time // zero: the copy is not here
	ready  [8]time.Time // zero: it is not ready
	lapsed [8]time.Time
}

func (h *modelHost) report() Report {
	h.seq++
	r := Report{
		Host: "h1", HostID: "id", Boot: "b", Seq: h.seq, Clock: h.now.UnixMilli(),
		HostFacts: state.HostFacts{Disk: h.note},
		Services:  &ServicesReport{Mode: api.ServicesKernel},
	}
	for n, born := range h.born {
		if born.IsZero() {
			continue
		}
		o := state.CopyObs{Age: h.now.Sub(born) + time.Millisecond, Since: born, UnreadyFor: h.now.Sub(h.lapsed[n])}
		if o.Ready = !h.ready[n].IsZero(); o.Ready {
			o.ReadyFor, o.BestReady, o.UnreadyFor = h.now.Sub(h.ready[n]), h.now.Sub(h.ready[n]), 0
			r.Services.Ready = append(r.Services.Ready, names.Ready{
				Copy: topology.CopyKey{App: "web", N: n}, Listening: names.Listening{Ports: map[string]int{"http": 80 + n}},
			})
		}
		r.Copies = append(r.Copies, NewCopyReport(fmt.Sprintf("web/%d", n), o))
	}
	return r
}

func overTheWire[T any](t rapid.TB, in T) (out T) {
	b, err := json.Marshal(in)
	if err == nil {
		err = json.Unmarshal(b, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// After any history, the leader holds what a complete report would say. That includes a copy that
// lapses and is ready again between two reports, which differs only in its ages.
func TestDeltaReportsAddUpToTheFullReport(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := &modelHost{now: time.Unix(1e9, 0).UTC()}
		sent, made := h.report(), h.now
		held := overTheWire(t, sent)
		n := rapid.IntRange(0, len(h.born)-1)
		t.Repeat(map[string]func(*rapid.T){
			"wait": func(t *rapid.T) { h.now = h.now.Add(time.Duration(rapid.Int64Range(0, 40e9).Draw(t, "ns"))) },
			"note": func(t *rapid.T) { h.note = rapid.SampledFrom([]string{"", "full"}).Draw(t, "note") },
			"end":  func(t *rapid.T) { h.born[n.Draw(t, "n")] = time.Time{} },
			"start": func(t *rapid.T) {
				i := n.Draw(t, "n")
				h.born[i], h.ready[i], h.lapsed[i] = h.now, time.Time{}, h.now
			},
			"ready": func(t *rapid.T) { h.ready[n.Draw(t, "n")] = h.now },
			"report": func(t *rapid.T) {
				want := h.report()
				changes := want.ChangesSince(sent, h.now.Sub(made))
				sent, made, held = sent.With(changes), h.now, held.With(overTheWire(t, changes))
				if !reflect.DeepEqual(held.withoutDiffedFields(), want.withoutDiffedFields()) || held.Seq != want.Seq || held.Clock != want.Clock ||
					!slices.EqualFunc(held.Copies, want.Copies, CopyReport.nearlyEqual) || !slices.EqualFunc(held.readyCopies(), want.readyCopies(), names.Ready.Equal) {
					t.Fatalf("the leader holds\n%+v\nwant\n%+v", held, want)
				}
			},
		})
	})
}

func TestHeartbeatDoesNotGrowWithTheCopies(t *testing.T) {
	h := &modelHost{now: time.Unix(1e9, 0)}
	for n := range h.born {
		h.born[n], h.ready[n] = h.now, h.now
	}
	base := h.report()
	h.now = h.now.Add(30 * time.Second)
	b, err := json.Marshal(h.report().ChangesSince(base, 30*time.Second))
	if err != nil || strings.Contains(string(b), "web") || len(b) > 150 {
		t.Errorf("a heartbeat is %s, %v", b, err)
	}
}

func TestDeltaReportCannotChangeItsHost(t *testing.T) {
	got := Report{Host: "h1", HostID: "id", Boot: "b"}.With(ReportChanges{Rest: &Report{Host: "h2", HostID: "other", Boot: "c"}})
	if got.Host != "h1" || got.HostID != "id" || got.Boot != "b" {
		t.Errorf("the report is now of %+v", got)
	}
}
