package proxy

import (
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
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
	c.recordRequest(StatusClientLeft, time.Millisecond, false, nil, 1)
	c.recordRequest(StatusClientLeft, abandonedAfter, false, nil, 1)
	expect(1, 0)
	c.setAwaitingResponse(old, true)
	c.recordRequest(http.StatusOK, 5*time.Minute, false, nil, 1) // a long poll
	expect(1, 0)
}

func TestFailuresAreCountedForEachCopy(t *testing.T) {
	c := counters{}.counterFor("web", "v1")
	sick, well := &backend{copy: 2}, &backend{copy: 0}
	c.recordRequest(http.StatusBadGateway, time.Millisecond, false, sick, 1)
	c.recordRequest(StatusClientLeft, abandonedAfter, false, sick, 1)
	c.recordRequest(StatusClientLeft, time.Millisecond, false, well, 1)
	c.recordRequest(http.StatusNotFound, time.Millisecond, false, well, 1)
	c.recordRequest(http.StatusServiceUnavailable, time.Millisecond, false, nil, 1)
	if got := c.counts.Copies; len(got) != 2 || got[2] != (CopyTraffic{Requests: 2, Failed: 2}) || got[0] != (CopyTraffic{Requests: 2}) {
		t.Errorf("%+v", got)
	}
}

func TestFailuresAreCountedForEachClient(t *testing.T) {
	c := counters{}.counterFor("web", "v1")
	for addr, codes := range map[string][]int{
		"192.0.2.1": {500, 502, 200}, "192.0.2.2": {404, 200}, "2001:db8::1": {500}, "2001:db8::2": {500, StatusClientLeft},
	} {
		for _, code := range codes {
			c.recordRequest(code, abandonedAfter, false, &backend{}, clientSetOf(netip.MustParseAddr(addr)))
		}
	}
	if got := slices.Sorted(maps.Values(c.counts.FailedByClient)); !slices.Equal(got, []uint64{2, 3}) {
		t.Errorf("got %v, want 2 of one address and 3 of one /64", got)
	}
}
