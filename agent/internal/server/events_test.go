package server

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestStoredEventsOfSeveralHostsAreMergedInTimeOrder(t *testing.T) {
	at := time.Now()
	source := func(host string, minutes ...int) *eventSource {
		src := newEventSource(host)
		go func() {
			defer close(src.events)
			for _, m := range minutes {
				src.events <- events.Event{ID: host + strconv.Itoa(m), Time: at.Add(time.Duration(m) * time.Minute)}
			}
		}()
		return src
	}
	var got []string
	all := []*eventSource{source("a", 1, 4, 5), source("b"), source("c", 2, 3, 9)}
	if !mergeEvents(all, func(e events.Event) bool { got = append(got, e.ID); return true }) {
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
	src := newEventSource("h1")
	go src.read(t.Context(), wire.New(broken.URL, http.DefaultTransport, "h1"), nil)
	if !<-src.open {
		t.Fatal("not opened")
	}
	if _, ok := <-src.events; ok || !src.broken {
		t.Errorf("broken: %v", src.broken)
	}
	gone := newEventSource("h2")
	broken.Close()
	go gone.read(t.Context(), wire.New(broken.URL, http.DefaultTransport, "h2"), nil)
	if <-gone.open {
		t.Error("a host that cannot be reached answers")
	}
}
