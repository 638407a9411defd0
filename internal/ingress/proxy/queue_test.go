package proxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// burst sends n requests at once. The function that it returns waits for them, and counts them by status and duration.
func (r *rig) burst(n int, newRequest func() *http.Request) (outcomes func() string) {
	var mu sync.Mutex
	var all sync.WaitGroup
	counts, begun := map[string]int{}, time.Now()
	for range n {
		all.Go(func() {
			w := httptest.NewRecorder()
			r.ServeHTTP(w, newRequest())
			mu.Lock()
			defer mu.Unlock()
			counts[fmt.Sprint(w.Code, " after ", time.Since(begun))]++
		})
	}
	return func() string {
		all.Wait()
		return fmt.Sprint(counts)
	}
}

func plainGet() *http.Request { return httptest.NewRequest("GET", "http://web.test/", nil) }

func TestFullQueueRefusesOnlyItsOwnAppAndLetsItWake(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		other := Route{Name: "other.test", Path: "/", App: "other", Port: "http", Plain: true}
		setTable := func(asleep bool, copies ...Backend) {
			table := web(copies...)
			table.Routes[0].Asleep = asleep
			table.Routes, table.Backends[other.Target()] = append(table.Routes, other), copies
			r.SetTable(table)
		}
		setTable(true)
		outcomes := r.burst(maxQueued+10, plainGet)
		time.Sleep(4 * time.Second)
		setTable(false)
		time.Sleep(4 * time.Second)

		a := post(r.client(1))
		want(t, "one more", fmt.Sprint(a.code, a.header["Retry-After"], a.took, " ", a.body), "503 [5] 0s "+errQueueFull.Error()+"\n")
		time.AfterFunc(time.Second, func() { setTable(false, r.copy("v1", says("ok"))) })
		want(t, "another app", ask(r.client(1), request("GET", "http://other.test/", nil)).body, "ok")
		want(t, "the burst", outcomes(), "map[200 after 9s:4096 503 after 0s:10]")

		setTable(false)
		want(t, "the wait in the emptied queue", post(r.client(1)).took, copyWaitTimeout)
	})
}

func TestQueueBoundsRequestsThatWaitForAConnection(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(Backend{Addr: deadHost, Version: "v1"}))
		ctx, leave := context.WithTimeout(t.Context(), 3*time.Second)
		defer leave()
		outcomes := r.burst(maxQueued+10, func() *http.Request { return plainGet().WithContext(ctx) })
		want(t, "the burst", outcomes(), "map[499 after 3s:4096 503 after 250ms:10]")
		want(t, "counts", r.counted(), "web/ map[503:10], web/v1 map[499:4096]")
		want(t, "the wait in the emptied queue", get(r.client(1)).took > backlogTimeout/2, true)
	})
}

func TestQueueRefusesNoBurstThatACopyAccepts(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	inVirtualTime(t, func(t *testing.T, r *rig) {
		slow := r.copy("v1", func(http.ResponseWriter, *http.Request) { time.Sleep(10 * time.Second) })
		slow.Host = "h2"
		r.SetDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			time.Sleep(nextDialAfter / 2)
			return r.connect(ctx, network, address)
		})
		r.SetTable(web(slow, Backend{Addr: deadHost, Host: "h1", Version: "v1"}))
		want(t, "the burst", r.burst(2*maxQueued+10, plainGet)(), "map[200 after 10.125s:4101 200 after 10.375s:4101]")
	})
}

func TestRequestLeavesTheQueueWhenACopyAcceptsIt(t *testing.T) {
	for _, req := range []*http.Request{request("GET", "http://web.test/", nil), grpcCall(strings.NewReader("order"))} {
		inVirtualTime(t, func(t *testing.T, r *rig) {
			r.SetTable(web())
			queued := &r.counters[appVersion{app: "web"}].queued
			time.AfterFunc(time.Second, func() {
				want(t, "queued without a copy", queued.Load(), 1)
				r.SetTable(web(r.copy("v1", func(http.ResponseWriter, *http.Request) { want(t, "queued at the copy", queued.Load(), 0) })))
			})
			want(t, req.Method, ask(r.client(2), req).code, 200)
		})
	}
}
