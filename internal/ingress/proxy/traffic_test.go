package proxy

import (
	"log/slog"
	"net/http"
	"testing"
	"time"
)

func TestHangingAndAbandonedRequestsAreCounted(t *testing.T) {
	s := New(slog.New(slog.DiscardHandler))
	c := s.counters.counterFor("web", "v1")
	expect := func(abandoned, hanging uint64) {
		t.Helper()
		if got := s.Traffic(); len(got) != 1 || got[0].Abandoned != abandoned || got[0].Hanging != hanging {
			t.Errorf("got %+v, want %d abandoned and %d hanging", got, abandoned, hanging)
		}
	}
	old := &exchange{begun: time.Now().Add(-2 * hangTimeout)}
	c.setAwaitingResponse(old, true)
	c.setAwaitingResponse(&exchange{begun: time.Now()}, true)
	expect(0, 1)
	c.setAwaitingResponse(old, false)
	c.recordRequest(StatusClientLeft, time.Millisecond, false, nil)
	c.recordRequest(StatusClientLeft, abandonedAfter, false, nil)
	expect(1, 0)
	c.setAwaitingResponse(old, true)
	c.recordRequest(http.StatusOK, 5*time.Minute, false, nil) // a long poll
	expect(1, 0)
}

func TestFailuresAreCountedForEachCopy(t *testing.T) {
	c := counters{}.counterFor("web", "v1")
	sick, well := &backend{copy: 2}, &backend{copy: 0}
	c.recordRequest(http.StatusBadGateway, time.Millisecond, false, sick)
	c.recordRequest(StatusClientLeft, abandonedAfter, false, sick)
	c.recordRequest(StatusClientLeft, time.Millisecond, false, well)
	c.recordRequest(http.StatusNotFound, time.Millisecond, false, well)
	c.recordRequest(http.StatusServiceUnavailable, time.Millisecond, false, nil)
	if got := c.counts.Copies; len(got) != 2 || got[2] != (CopyTraffic{Requests: 2, Failed: 2}) || got[0] != (CopyTraffic{Requests: 2}) {
		t.Errorf("%+v", got)
	}
}
