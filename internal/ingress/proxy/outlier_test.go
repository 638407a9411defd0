package proxy

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

// moody is a test copy. It answers 500 while fails is set, and does not answer while hangs is set.
type moody struct {
	fails, hangs atomic.Bool
	asked        atomic.Int32
}

func (m *moody) serve(w http.ResponseWriter, r *http.Request) {
	if m.asked.Add(1); m.hangs.Load() {
		<-r.Context().Done()
	}
	if m.fails.Load() {
		w.WriteHeader(http.StatusInternalServerError)
	}
}

// withMoody routes to a moody copy and a sibling of a version.
func withMoody(t *testing.T, sibling string, test func(t *testing.T, r *rig, m, other *moody)) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m, other := &moody{}, &moody{}
		first, second := r.copy("v1", m.serve), r.copy(sibling, other.serve)
		second.Copy = 1
		r.SetTable(web(first, second))
		test(t, r, m, other)
	})
}

// failures sends two requests a second, one after the other, and counts those that fail.
func (r *rig) failures(d time.Duration, send func(*http.Client) answer) (n int) {
	c := r.client(1)
	c.Timeout = 3 * time.Second
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second / 2) {
		if send(c).code != http.StatusOK {
			n++
		}
	}
	return n
}

func TestFailingBackendIsEjectedAndRetriedLater(t *testing.T) {
	withMoody(t, "v1", func(t *testing.T, r *rig, m, _ *moody) {
		m.fails.Store(true)
		if n := r.failures(trialInterval, get); n != outlierStreak || m.asked.Load() != outlierStreak {
			t.Fatalf("%d requests have failed, and the copy has got %d", n, m.asked.Load())
		}
		if got := r.Traffic(); !got[len(got)-1].Copies[0].Outlier || got[len(got)-1].Copies[1].Outlier {
			t.Errorf("the counts are %+v", got)
		}

		// A trial comes every 10 s. No client sees it.
		if n := r.failures(3*time.Minute, get); n != 0 || m.asked.Load() < outlierStreak+15 || m.asked.Load() > outlierStreak+20 {
			t.Fatalf("%d more requests have failed, and the copy has got %d", n, m.asked.Load())
		}

		m.fails.Store(false)
		r.failures(trialInterval+time.Second, get)
		m.asked.Store(0)
		if n := r.failures(10*time.Second, get); n != 0 || m.asked.Load() != 10 {
			t.Errorf("after the repair %d requests have failed, and the copy has got %d of 20", n, m.asked.Load())
		}
	})
}

func TestRecoveredCopyHelpsAtOnceWhenTheOtherCopiesSlowDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		var peak atomic.Bool
		sibling := func(http.ResponseWriter, *http.Request) {
			if peak.Load() {
				time.Sleep(slowAfter + 100*time.Millisecond)
			}
		}
		r.SetTable(web(r.copy("v1", m.serve), r.copy("v1", sibling)))
		m.fails.Store(true)
		r.failures(5*time.Second, get)

		m.fails.Store(false)
		m.asked.Store(0)
		peak.Store(true)
		if n := r.failures(trialInterval/2, get); n != 0 || m.asked.Load() < 2 {
			t.Errorf("%d requests have failed, and the copy has got %d", n, m.asked.Load())
		}
	})
}

func TestEjectionProbeIgnoresAnInterimResponse(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		hints := func(w http.ResponseWriter, req *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			m.serve(w, req)
		}
		r.SetTable(web(r.copy("v1", hints), r.copy("v1", says("ok"))))
		m.fails.Store(true)
		r.failures(10*time.Second, get)

		m.fails.Store(false)
		if n := r.failures(time.Minute, get); n != 0 || m.asked.Load() < 20 {
			t.Errorf("%d requests have failed, and the copy has got %d", n, m.asked.Load())
		}
	})
}

func TestHangingBackendIsEjected(t *testing.T) {
	withMoody(t, "v1", func(t *testing.T, r *rig, m, _ *moody) {
		r.failures(5*time.Second, get)
		m.hangs.Store(true)
		if n := r.failures(5*time.Minute, get); n != outlierStreak {
			t.Errorf("%d requests have failed", n)
		}
	})
}

func TestSlowBackendIsReadmitted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		slowly := func(h http.HandlerFunc) http.HandlerFunc {
			return func(w http.ResponseWriter, req *http.Request) { time.Sleep(2 * time.Second); h(w, req) }
		}
		r.SetTable(web(r.copy("v1", slowly(m.serve)), r.copy("v1", slowly(says("ok")))))
		r.failures(10*time.Second, get)
		m.fails.Store(true)
		r.failures(time.Minute, get)

		m.fails.Store(false)
		m.asked.Store(0)
		if n := r.failures(time.Minute, get); n != 0 || m.asked.Load() < 8 {
			t.Errorf("%d requests have failed, and the copy has got %d", n, m.asked.Load())
		}
	})
}

func TestEjectedBackendIsUsedAgainEvenIfAllRequestsArePOSTs(t *testing.T) {
	withMoody(t, "v1", func(t *testing.T, r *rig, m, _ *moody) {
		m.fails.Store(true)
		r.failures(10*time.Second, post)
		m.fails.Store(false)
		if r.failures(time.Minute, post); m.asked.Load() < 20 {
			t.Errorf("the copy has got %d requests", m.asked.Load())
		}
	})
}

func TestNoBackendIsEjectedIfAllFail(t *testing.T) {
	for _, c := range []struct {
		sibling string
		fails   bool
	}{{"v1", true}, {"v2", false}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			withMoody(t, c.sibling, func(t *testing.T, r *rig, m, other *moody) {
				m.fails.Store(true)
				other.fails.Store(c.fails)
				if r.failures(20*time.Second, get); m.asked.Load() != 20 {
					t.Errorf("the copy has got %d of 40 requests", m.asked.Load())
				}
			})
		})
	}
}

func TestEjectedBackendServesIfItIsTheLast(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		first := r.copy("v1", m.serve)
		r.SetTable(web(first, r.copy("v1", says("ok"))))
		m.fails.Store(true)
		r.failures(10*time.Second, get)

		m.fails.Store(false)
		r.SetTable(web(first))
		if n := r.failures(5*time.Second, get); n != 0 {
			t.Errorf("%d requests have failed", n)
		}
	})
}

func TestFailedGetsOfOneBrokenURLAreCountedSeparately(t *testing.T) {
	for name, c := range map[string]struct {
		method string
		paths  []string
		want   uint64
	}{
		"a crawler":         {"GET", []string{"/old"}, 10},
		"the site itself":   {"GET", []string{"/"}, 0},
		"a page that broke": {"GET", []string{"/cart"}, 0},
		"a form":            {"POST", []string{"/old"}, 0},
		"two paths":         {"GET", []string{"/old", "/older"}, 5},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				var m moody
				r.SetTable(web(r.copy("v1", m.serve)))
				client := r.client(1)
				ask(client, request("GET", "http://web.test/cart", nil))

				m.fails.Store(true)
				for i := range 10 {
					ask(client, request(c.method, "http://web.test"+c.paths[i%len(c.paths)], nil))
					time.Sleep(time.Second)
				}
				if got := r.Traffic(); got[len(got)-1].Stray != c.want {
					t.Errorf("the counts are %+v, want %d stray", got, c.want)
				}
			})
		})
	}
}

// The first copy gets every second request.
func TestBackendIsNotEjectedForAnUnluckyRequestMix(t *testing.T) {
	for _, path := range []string{"/download", "/broken"} {
		t.Run(path, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				site := func(w http.ResponseWriter, req *http.Request) {
					switch req.URL.Path {
					case "/download":
						w.(http.Flusher).Flush()
						time.Sleep(time.Minute)
					case "/broken":
						w.WriteHeader(http.StatusInternalServerError)
					}
				}
				r.SetTable(web(r.copy("v1", site), r.copy("v1", site)))
				client := r.client(1)
				for range 10 {
					go ask(client, request("GET", "http://web.test"+path, nil))
					time.Sleep(time.Second)
					get(client)
				}

				if got := r.Traffic(); got[len(got)-1].Copies[0].Outlier {
					t.Errorf("the counts are %+v", got)
				}
				time.Sleep(2 * time.Minute)
			})
		})
	}
}
