package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func sourceOfAllEvents(pageBytes int) *eventSource {
	return newEventSource(gossip.Member{}, eventlog.Selection{}, topology.Rights{}, pageBytes)
}

func TestStoredEventsOfSeveralHostsAreMergedInTimeOrder(t *testing.T) {
	at := time.Now()
	source := func(host string, minutes ...int) *eventSource {
		src := sourceOfAllEvents(0)
		go func() {
			defer close(src.pages)
			for _, m := range minutes {
				src.pages <- nil
				src.pages <- []eventLine{{at.Add(time.Duration(m) * time.Minute), []byte(host + strconv.Itoa(m))}}
			}
		}()
		return src
	}
	var got []string
	all := []*eventSource{source("a", 1, 4, 5), source("b"), source("c", 2, 3, 9)}
	if !mergeEvents(all, func(line []byte) bool { got = append(got, string(line)); return true }) {
		t.Error("cut short")
	}
	if want := []string{"a1", "c2", "c3", "a4", "a5", "c9"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// TestHostWhoseEventStreamBreaksIsReportedAsMissing: a stream that breaks after it has begun is reported as missing too.
func TestHostWhoseEventStreamBreaksIsReportedAsMissing(t *testing.T) {
	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		newLineWriter(w)
		panic(http.ErrAbortHandler)
	}))
	defer broken.Close()
	src := sourceOfAllEvents(1000)
	go src.read(t.Context(), wire.New(broken.URL, http.DefaultTransport, "h1"), nil)
	if !<-src.open {
		t.Fatal("not opened")
	}
	if got := mergedLines(src); len(got) > 0 || !src.broken {
		t.Errorf("broken: %v", src.broken)
	}
	gone := sourceOfAllEvents(1000)
	broken.Close()
	go gone.read(t.Context(), wire.New(broken.URL, http.DefaultTransport, "h2"), nil)
	if <-gone.open {
		t.Error("a host that cannot be reached answers")
	}
	mergedLines(gone)
}

func mergedLines(src *eventSource) (lines []string) {
	mergeEvents([]*eventSource{src}, func(line []byte) bool { lines = append(lines, string(line)); return true })
	return lines
}

// recordingHost answers requests for its events without a network.
type recordingHost struct {
	api      eventsAPI
	old      bool   // ignores the parameters that 0.6 does not know
	before   func() // runs before each request, if set
	sent     atomic.Int64
	openings atomic.Int64 // answers that the reader has not closed
}

func newRecordingHost(t *testing.T) *recordingHost {
	t.Helper()
	recorder, err := eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: t.TempDir(), Host: "h1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { recorder.Close() })
	return &recordingHost{api: eventsAPI{recorder: recorder}}
}

func (h *recordingHost) record(t *testing.T, app, text string) (line string) {
	e, err := h.api.recorder.Append(eventlog.New(eventlog.AppSubject(app, "0"), events.AppReady{Version: text}))
	if err != nil {
		t.Error(err)
	}
	b, _ := e.MarshalJSON()
	return string(b)
}

func (h *recordingHost) RoundTrip(r *http.Request) (*http.Response, error) {
	if h.before != nil {
		h.before()
	}
	if query := r.URL.Query(); h.old {
		query.Del("app")
		query.Del("max_bytes")
		r.URL.RawQuery = query.Encode()
	}
	w := httptest.NewRecorder()
	h.api.getLocalEvents(w, r)
	h.sent.Add(int64(w.Body.Len()))
	h.openings.Add(1)
	answer := w.Result()
	answer.Body = countedBody{answer.Body, &h.openings}
	return answer, nil
}

type countedBody struct {
	io.Reader
	open *atomic.Int64
}

func (b countedBody) Close() error { b.open.Add(-1); return nil }

func (h *recordingHost) client() *wire.Client { return wire.New("http://h1", h, "h1") }

func TestPagesOfAnySizeGiveTheSameEventsFromOldAndNewHosts(t *testing.T) {
	for _, old := range []bool{false, true} {
		for _, pageBytes := range []int{1, 1000, 1 << 20} {
			t.Run(fmt.Sprint(old, pageBytes), func(t *testing.T) {
				h := newRecordingHost(t)
				h.old = old
				var want []string
				for n := range 20 {
					want = append(want, h.record(t, "web", strconv.Itoa(n)))
					h.record(t, "db", "")
				}

				src := sourceOfAllEvents(pageBytes)
				src.selection.Apps = subjects.Apps{"web": true}
				go src.read(t.Context(), h.client(), map[string][]string{"app": {"web"}})
				if got := mergedLines(src); !slices.Equal(got, want) || src.broken {
					t.Errorf("broken: %t\n got %q\nwant %q", src.broken, got, want)
				}
				if size := len(strings.Join(want, "\n")) + 1; !old && h.sent.Load() != int64(size) {
					t.Errorf("the host sent %d bytes for an answer of %d", h.sent.Load(), size)
				}
			})
		}
	}
}

func TestPagesEndAlthoughTheHostKeepsRecording(t *testing.T) {
	h := newRecordingHost(t)
	h.before = func() { h.record(t, "web", "1"); h.record(t, "web", "2") }
	src := sourceOfAllEvents(1)
	go src.read(t.Context(), h.client(), nil)
	if got := mergedLines(src); len(got) != 4 || src.broken {
		t.Errorf("%d events, want those up to the second request; broken: %t", len(got), src.broken)
	}
}

func TestHostThatLosesItsEventsBetweenPagesIsReportedAsMissing(t *testing.T) {
	h, empty, requests := newRecordingHost(t), newRecordingHost(t), 0
	for range 5 {
		h.record(t, "web", "")
	}
	h.before = func() {
		if requests++; requests == 4 {
			h.api = empty.api
		}
	}
	src := sourceOfAllEvents(1)
	go src.read(t.Context(), h.client(), nil)
	if got := mergedLines(src); len(got) != 2 || !src.broken {
		t.Errorf("%d events, broken: %t", len(got), src.broken)
	}
}

func TestStalledReaderOfEventsHoldsLittleMemoryAndNoStream(t *testing.T) {
	h := newRecordingHost(t)
	for range 1000 {
		h.record(t, "web", strings.Repeat("x", 4000))
	}
	liveHeap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}

	for _, hosts := range []int{3, 300} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			var reading sync.WaitGroup
			defer reading.Wait()
			defer cancel()

			before := liveHeap()
			var sources []*eventSource
			for range hosts {
				src := sourceOfAllEvents(eventPageBytes(hosts))
				sources = append(sources, src)
				reading.Go(func() { src.read(ctx, h.client(), nil) })
			}
			mergeEvents(sources, func([]byte) bool {
				synctest.Wait()
				if held := liveHeap() - before; held > 16<<20 || h.openings.Load() > 0 { // garbage may double the heap
					t.Errorf("%d hosts: %d bytes and %d streams", hosts, held, h.openings.Load())
				}
				return false
			})
		})
	}
}
