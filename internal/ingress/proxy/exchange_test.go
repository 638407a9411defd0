package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Write(body)
}

func TestRequestIsQueuedUntilABackendIsReady(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web())
		time.AfterFunc(3*time.Second, func() { r.SetTable(web()) })
		a := post(c)
		want(t, "without a copy", fmt.Sprint(a.code, a.header["Retry-After"], a.took), "503 [5] 5s")

		time.AfterFunc(time.Second, func() { r.SetTable(web(r.copy("v1", echo))) })
		a = post(c)
		want(t, "with a late copy", fmt.Sprint(a.code, a.body, a.took), "200order1s")
		want(t, "counts", r.counted(), "web/ map[503:1], web/v1 map[200:1]")
		want(t, "durations", r.Traffic()[1].Durations, Histogram{Counts: [len(Bounds) + 1]uint64{8: 1}, Sum: 1})
	})
}

func TestRequestWaitsForScaleFromZero(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		asleep := web()
		asleep.Routes[0].Asleep = true
		ask := func(tables ...Table) string { // one every 4 s
			r.SetTable(asleep)
			for i, table := range tables {
				time.AfterFunc(time.Duration(i+1)*4*time.Second, func() { r.SetTable(table) })
			}
			a := post(c)
			return fmt.Sprint(a.code, a.took)
		}
		want(t, "it sleeps on", ask(), "503 5s")
		want(t, "it starts slowly", ask(web(), web(), web(r.copy("v1", echo))), "200 12s")
		want(t, "it is never ready", ask(web()), "503 34s")
	})
}

func TestQueuedRequestIsCounted(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web())
		open := func() (n uint64) {
			for _, traffic := range r.Traffic() {
				n += traffic.Open
			}
			return n
		}
		time.AfterFunc(time.Second, func() {
			want(t, "open without a copy", open(), 1)
			r.SetTable(web(r.copy("v1", func(http.ResponseWriter, *http.Request) { want(t, "open at the copy", open(), 1) })))
		})
		post(c)
		want(t, "counts", r.counted(), "web/v1 map[200:1]")
	})
}

func TestFailedDialGoesToAnotherCopy(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		refusing := r.refusing("v2")
		r.SetTable(web(refusing, r.copy("v1", echo)))
		for range 10 {
			want(t, "POST", post(c).body, "order")
		}
		want(t, "dials of the refusing copy", r.dialsOf(refusing.Addr), 1)

		r.SetTable(web(refusing))
		a := post(c)
		want(t, "all copies refuse", fmt.Sprint(a.code, a.took), "502 5s")
		want(t, "counts", r.counted(), "web/v1 map[200:10], web/v2 map[502:1]")
	})
}

func TestDeadHostDelaysFewRequests(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		table := web(Backend{Addr: deadHost, Version: "v1"}, r.copy("a", echo), r.copy("b", echo))
		r.SetTable(table)
		c := r.client(2)
		for range 3 {
			post(c) // one of them finds the host dead
		}
		var delayed atomic.Int32
		var requests sync.WaitGroup
		for range 200 {
			time.Sleep(100 * time.Millisecond)
			r.SetTable(table)
			requests.Go(func() {
				a := post(c)
				want(t, "POST", a.body, "order")
				if a.took > 0 {
					want(t, "the delay", a.took, nextDialAfter)
					delayed.Add(1)
				}
			})
		}
		requests.Wait()
		if n := delayed.Load(); n < 3 || n > 4 {
			t.Errorf("%d of 200 requests in 20 s waited for the dead host, want one probe in 5 s", n)
		}
	})
}

func TestBackendsAreChosenRoundRobin(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("a", echo), r.refusing("b"), r.copy("c", echo)))
		c := r.client(1)
		for range 20 {
			get(c)
		}
		want(t, "counts", r.counted(), "web/a map[200:10], web/c map[200:10]")
	})
}

// The copies have many kept connections, on each of which http.Transport would repeat a request.
func TestOnlyGetAndHeadAreRetried(t *testing.T) {
	for _, c := range []struct {
		method, body string
		header       []string
		runs         int32
	}{
		{"GET", "", nil, 2}, {"HEAD", "", nil, 2}, {"GET", "query", nil, 1},
		{"POST", "", nil, 1}, {"POST", "order", nil, 1}, {"PUT", "order", nil, 1}, {"DELETE", "", nil, 1}, {"OPTIONS", "", nil, 1},
		{"POST", "", []string{"Idempotency-Key", "1"}, 1}, {"POST", "", []string{"X-Idempotency-Key", "1"}, 1},
		{"POST", "", []string{"Content-Type", "application/grpc"}, 1},
	} {
		for copies := 1; copies <= 3; copies += 2 {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				var runs atomic.Int32
				var backends []Backend
				for range copies {
					backends = append(backends, r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
						io.Copy(io.Discard, req.Body)
						if req.URL.Path == "/die" {
							runs.Add(1)
							panic(http.ErrAbortHandler)
						}
						time.Sleep(time.Second)
					}))
				}
				r.SetTable(web(backends...))
				client := r.client(2)
				var warm sync.WaitGroup
				for range 15 {
					warm.Go(func() { get(client) })
				}
				warm.Wait()
				what := fmt.Sprint(c, " with copies: ", copies)
				want(t, what, ask(client, request(c.method, "http://web.test/die", strings.NewReader(c.body), c.header...)).code, 502)
				want(t, what, runs.Load(), c.runs)
			})
		}
	}
}

func TestGetSurvivesACopyThatDies(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		dying := r.copy("v2", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		r.SetTable(web(dying, r.refusing("v1"), r.copy("v1", says("ok"))))
		c := r.client(1)
		for range 6 {
			want(t, "GET", get(c).body, "ok")
		}
		r.SetTable(web(dying, r.refusing("v1")))
		want(t, "GET without a working copy", get(c).code, 502)
		want(t, "counts", r.counted(), "web/v1 map[200:6], web/v2 map[502:1]")
	})
}

func TestTruncatedResponseReachesTheClientAsAnError(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "half")
			w.(http.Flusher).Flush()
			time.Sleep(time.Second)
			panic(http.ErrAbortHandler)
		})))
		if a := get(c); a.err == nil || a.body != "half" {
			t.Errorf("got %+v, want one half and an error", a)
		}
		want(t, "counts", r.counted(), "web/v1 map[502:1]")
	})
}

func TestClientDisconnectIsNotABackendError(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		notified := make(chan time.Time, 1)
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			if req.URL.Path == "/begun" {
				w.(http.Flusher).Flush()
			}
			io.Copy(io.Discard, req.Body)
			<-req.Context().Done()
			notified <- time.Now()
		})))
		upload, more := io.Pipe()
		for _, req := range []*http.Request{
			request("GET", "http://web.test/", nil), request("GET", "http://web.test/begun", nil), request("PUT", "http://web.test/", upload),
		} {
			ctx, cancel := context.WithTimeout(t.Context(), bodyChunkTimeout+time.Second)
			if req.Body != nil {
				context.AfterFunc(ctx, func() { more.CloseWithError(ctx.Err()) })
			}
			ask(c, req.WithContext(ctx))
			cancel()
			left := time.Now()
			want(t, "the copy is notified after", (<-notified).Sub(left), 0)
		}
		want(t, "counts", r.counted(), "web/v1 map[200:1 499:2]")
	})
}

// Else any client could have a version rolled back.
func TestBadRequestIsNotABackendError(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.serve("v1", &http.Server{Handler: http.HandlerFunc(echo)})))
		const head = "POST / HTTP/1.1\r\nHost: web.test\r\n"
		want(t, "a bad chunk", readAnswer(r.open(head+"Transfer-Encoding: chunked\r\n\r\nxyz\r\n")).code, 400)
		want(t, "a bad upgrade", readAnswer(r.open(head+"Connection: upgrade\r\nUpgrade: \xff\r\n\r\n")).code, 400)
		a := ask(r.client(2), request("POST", "http://web.test/", strings.NewReader("x"), "Content-Type", "application/grpc"))
		want(t, "gRPC to an app without it", a.body, errNoGRPC.Error()+"\n")
		want(t, "gRPC-Web", ask(r.client(2), request("POST", "http://web.test/", nil, "Content-Type", "application/grpc-web")).code, 200)
		want(t, "counts", r.counted(), "web/ map[400:2 502:1], web/v1 map[200:1]")
	})
}

func TestRequestCountersOfVersionsWithoutBackendsExpire(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		v1, v2, c := r.copy("v1", echo), r.copy("v2", echo), r.client(1)
		for _, b := range []Backend{v1, v2, v1} {
			r.SetTable(web(b))
			get(c)
			time.Sleep(countRetention * 2 / 3)
			if b == v2 {
				want(t, "soon after v1 left", r.counted(), "web/v1 map[200:1], web/v2 map[200:1]")
			}
		}
		r.SetTable(web(v1))
		time.Sleep(countRetention * 2 / 3)
		want(t, "long after v2 left", r.counted(), "web/v1 map[200:2]")
		r.SetTable(Table{})
		time.Sleep(2 * countRetention)
		r.SetTable(Table{})
		want(t, "counters and endpoints", len(r.counters)+len(r.endpoints), 0)
	})
}

func TestConnectionsToACopyThatLeftAreClosed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var open atomic.Int32
		b := r.serve("v1", &http.Server{
			Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) { time.Sleep(time.Second); echo(w, req) }),
			ConnState: func(_ net.Conn, state http.ConnState) {
				open.Add(map[http.ConnState]int32{http.StateNew: 1, http.StateClosed: -1}[state])
			},
		})
		c := r.client(1)
		for range 3 {
			r.SetTable(web(b))
			get(c)
		}
		want(t, "dials over three tables", r.dialsOf(b.Addr), 1)
		r.SetTable(web())
		synctest.Wait()
		want(t, "idle connections", open.Load(), 0)

		r.SetTable(web(b))
		time.AfterFunc(time.Second/2, func() { r.SetTable(web()) })
		want(t, "a request under way", post(c).body, "order")
		synctest.Wait()
		want(t, "connections after it", open.Load(), 0)
	})
}
