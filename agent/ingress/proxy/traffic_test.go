package proxy

import (
	"net/http"
	"testing"
	"time"
)

func TestRequestsThatHang(t *testing.T) {
	s := &Server{counters: counters{}}
	c := s.counters.use("web", "v1")
	expect := func(abandoned, hanging uint64) {
		t.Helper()
		if got := s.Traffic(); len(got) != 1 || got[0].Abandoned != abandoned || got[0].Hanging != hanging {
			t.Errorf("got %+v, want %d abandoned and %d hanging", got, abandoned, hanging)
		}
	}
	old := &exchange{begun: time.Now().Add(-2 * hangsAfter)}
	c.wait(old, true)
	c.wait(&exchange{begun: time.Now()}, true)
	expect(0, 1)
	c.wait(old, false)
	c.count(StatusClientLeft, time.Millisecond)
	c.count(StatusClientLeft, abandonedAfter)
	expect(1, 0)
	c.wait(old, true)
	c.count(http.StatusOK, 5*time.Minute) // a long poll
	expect(1, 0)
}
