package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestStickyClientFailsOverToASingleBackend(t *testing.T) {
	var all []backend
	for _, id := range []string{"lost", "a", "b", "c"} {
		all = append(all, backend{endpoint: &endpoint{id: id}})
	}
	chosen := map[string]bool{}

	for session := range 50 {
		e := &exchange{request: httptest.NewRequest(http.MethodGet, "/", nil)}
		e.sticky, e.from.client = true, 1<<session
		e.request.Header.Set("Cookie", fmt.Sprint("copy=lost; session=", session))
		first := e.nextCopy(&pool{cookie: "copy", backends: all})
		chosen[first.id] = true

		// The client's form fails at its new copy, the old one leaves the table, and a spare offers to help.
		for range outlierStreak {
			first.health.recordFailure(e.from, time.Now(), true)
		}
		spare := backend{endpoint: &endpoint{id: "spare"}, standby: true}
		if second := e.nextCopy(&pool{cookie: "copy", backends: all[1:], withSpares: append(all[1:], spare)}); second.id != first.id {
			t.Errorf("session %d goes to %s, and then to %s", session, first.id, second.id)
		}
		first.health.recordSuccess(time.Now(), time.Millisecond)
	}
	if len(chosen) != len(all)-1 {
		t.Errorf("the clients of the lost copy go to %v", chosen)
	}
}

func TestStickyClientLeavesACopyThatClosesNewConnectionsToo(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var broken atomic.Bool
		own := r.copy("v1", func(w http.ResponseWriter, _ *http.Request) {
			if broken.Load() {
				panic(http.ErrAbortHandler)
			}
			io.WriteString(w, "own")
		})
		table := web(own, r.copy("v1", says("other")))
		table.Routes[0].Sticky = true
		r.SetTable(table)

		client, cookie := r.client(1), "ganglion-"+cookieID("web:http")+"="+cookieID(own.Addr.String())
		for _, body := range []string{"own", "other"} {
			want(t, "the answer", ask(client, request("GET", "http://web.test/", nil, "Cookie", cookie)).body, body)
			broken.Store(true)
		}
	})
}
