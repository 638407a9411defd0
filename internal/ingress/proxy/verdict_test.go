package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// user is a client with an address and a cookie of its own.
type user struct {
	*rig
	number int
	cookie string
}

func (u *user) ask(method, path string) *httptest.ResponseRecorder {
	req, answer := httptest.NewRequest(method, "http://web.test"+path, nil), httptest.NewRecorder()
	req.RemoteAddr = fmt.Sprintf("192.0.2.%d:1", u.number)
	req.Header.Set("Cookie", u.cookie)
	u.ServeHTTP(answer, req)
	if set := answer.Header().Get("Set-Cookie"); set != "" {
		u.cookie, _, _ = strings.Cut(set, ";")
	}
	return answer
}

// shop has three copies that answer with their number, and fail for the path /cart.
type shop struct {
	*rig
	broken [3]atomic.Bool
	table  Table
	users  []*user
}

func withShop(t *testing.T, sticky bool, test func(*testing.T, *shop)) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		s := &shop{rig: r}
		var copies []Backend
		for n := range s.broken {
			b := r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
				if s.broken[n].Load() || req.URL.Path == "/cart" {
					w.WriteHeader(http.StatusInternalServerError)
				}
				fmt.Fprint(w, n)
			})
			b.Copy = n
			copies = append(copies, b)
		}
		s.table = web(copies...)
		s.table.Routes[0].Sticky = sticky
		r.SetTable(s.table)

		for n := range 12 {
			s.users = append(s.users, &user{rig: r, number: n})
		}
		test(t, s)
	})
}

// visit has each user send a request, and returns the copies that have served them. A failure is an x.
func (s *shop) visit() (copies string) {
	for _, u := range s.users {
		time.Sleep(100 * time.Millisecond)
		if a := u.ask("GET", "/"); a.Code == http.StatusOK {
			copies += a.Body.String()
		} else {
			copies += "x"
		}
	}
	return copies
}

func (s *shop) outliers() (list []int) {
	for _, traffic := range s.Traffic() {
		for n, counts := range traffic.Copies {
			if counts.Outlier {
				list = append(list, n)
			}
		}
	}
	return list
}

// divert moves the first copy to the spares.
func (s *shop) divert() {
	t, target := s.table, s.table.Routes[0].Target()
	t.Spares, t.Backends = map[string][]Backend{target: t.Backends[target][:1]}, map[string][]Backend{target: t.Backends[target][1:]}
	s.SetTable(t)
}

func TestFailuresOfOneClientDoNotMoveOtherClients(t *testing.T) {
	withShop(t, true, func(t *testing.T, s *shop) {
		before := s.visit()
		for range 15 {
			s.users[0].ask("POST", "/cart")
			time.Sleep(time.Second)
			s.users[1].ask("GET", "/") // of another copy
			want(t, "outliers", len(s.outliers()), 0)
		}
		want(t, "the copies of the users", s.visit(), before)
	})
}

func TestStickySessionMovesOnlyWhenItsBackendFailsItsRequests(t *testing.T) {
	withShop(t, true, func(t *testing.T, s *shop) {
		before := s.visit()
		s.divert()
		want(t, "after a diversion", s.visit(), before)

		s.broken[0].Store(true)
		s.visit()
		s.visit()
		after := s.visit()
		for i := range before {
			if moved := after[i] != before[i]; moved != (before[i] == '0') || after[i] == 'x' {
				t.Fatalf("the users were at %s, and are at %s", before, after)
			}
		}
	})
}

func TestOneClientsFailuresDivertOnlyThatClient(t *testing.T) {
	withShop(t, false, func(t *testing.T, s *shop) {
		s.broken[0].Store(true)
		for range 3 * outlierStreak {
			time.Sleep(time.Millisecond)
			s.users[0].ask("GET", "/")
		}
		s.broken[0].Store(false)
		for range 6 {
			if s.users[0].ask("GET", "/").Body.String() == "0" {
				t.Error("the client is not diverted")
			}
		}

		s.users = s.users[1:]
		if got := s.visit(); strings.Count(got, "0") < 3 || len(s.outliers()) > 0 {
			t.Errorf("the other clients got %s, and the outliers are %v", got, s.outliers())
		}
	})
}

func TestEjectedBackendReturnsWhenItsFailuresAgeOutOrOthersFailToo(t *testing.T) {
	for name, end := range map[string]func(*shop){
		"no more requests come": func(*shop) { time.Sleep(evidenceLifetime) },
		"the others fail too": func(s *shop) {
			s.broken[1].Store(true)
			s.broken[2].Store(true)
			s.visit()
		},
	} {
		withShop(t, false, func(t *testing.T, s *shop) {
			s.broken[0].Store(true)
			s.visit()
			s.visit()
			want(t, name+": before", fmt.Sprint(s.outliers()), "[0]")
			end(s)
			want(t, name+": after", fmt.Sprint(s.outliers()), "[]")
		})
	}
}

// One copy alone would be overloaded before its answers could show that.
func TestStandbyBackendTakesLoadFromAFailingOne(t *testing.T) {
	withShop(t, false, func(t *testing.T, s *shop) {
		s.divert()
		want(t, "requests of the spare", strings.Count(s.visit(), "0"), 0)
		s.broken[1].Store(true)
		s.visit()
		if got := s.visit(); strings.Count(got, "0") < len(got)/3 {
			t.Errorf("the requests went to %s", got)
		}
	})
}

// divertWrites moves the first copy to the spares, as a broken disk does.
func (s *shop) divertWrites() {
	s.table.Backends["web:http"][0].Reads = true
	s.divert()
}

func TestSpareOnABrokenDiskServesReadsUntilItFailsOne(t *testing.T) {
	withShop(t, false, func(t *testing.T, s *shop) {
		s.divertWrites()
		want(t, "reads of the spare", strings.Count(s.visit(), "0"), len(s.users)/3)

		s.broken[0].Store(true)
		if got := s.visit(); strings.ContainsAny(got, "0x") {
			t.Errorf("while the spare fails, the requests went to %s", got)
		}
		s.broken[0].Store(false)
		want(t, "reads of the spare after its failure", strings.Count(s.visit(), "0"), 0)
	})
}

func TestSpareOnABrokenDiskGetsNoWriteAndNoSession(t *testing.T) {
	for name, c := range map[string]struct {
		method, upgrade string
		sticky          bool
	}{
		"a POST":         {method: "POST"},
		"a WebSocket":    {method: "GET", upgrade: "websocket"},
		"a sticky route": {method: "GET", sticky: true},
	} {
		withShop(t, c.sticky, func(t *testing.T, s *shop) {
			s.divertWrites()
			var copies string
			for range 12 {
				req, answer := httptest.NewRequest(c.method, "http://web.test/", nil), httptest.NewRecorder()
				if c.upgrade != "" {
					req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {c.upgrade}}
				}
				s.ServeHTTP(answer, req)
				copies += answer.Body.String()
			}
			if strings.Count(copies, "1") != 6 || strings.Count(copies, "2") != 6 {
				t.Errorf("%s: the requests went to %s", name, copies)
			}
		})
	}
}

func TestSpareThatHangsDelaysOnlyOneRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		spare := r.copy("v1", func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() })
		spare.Reads = true
		table := web(r.copy("v1", says("a")))
		table.Spares = map[string][]Backend{"web:http": {spare}}
		r.SetTable(table)

		c, begun := r.client(1), time.Now()
		for range 10 {
			want(t, "the answer", get(c).body, "a")
		}
		if took := time.Since(begun); took < lateAfter || took >= 2*lateAfter {
			t.Errorf("the requests took %v", took)
		}
	})
}

func TestStandbyBackendIsIdleUntilAnotherIsBusy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var delay atomic.Int64
		table := web(r.copy("v1", func(http.ResponseWriter, *http.Request) { time.Sleep(time.Duration(delay.Load())) }))
		table.Spares = map[string][]Backend{"web:http": {r.copy("v1", says("s"))}}
		r.SetTable(table)

		c := r.client(1)
		helped := func(d time.Duration) (n int) {
			delay.Store(int64(d))
			for range 20 {
				n += len(get(c).body)
			}
			return n
		}
		want(t, "requests of the spare", helped(0), 0)
		if n := helped(2 * lateAfter); n < 7 {
			t.Errorf("the spare has got %d requests beside a busy copy", n)
		}
		helped(0)
		want(t, "requests of the spare afterwards", helped(0), 0)
	})
}

func TestFailingBackendIsEjectedEvenIfTheOtherIsUsuallySlow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var asked atomic.Int32
		slow := r.copy("v1", func(http.ResponseWriter, *http.Request) {
			if asked.Add(1) > 1 {
				time.Sleep(2 * lateAfter)
			}
		})
		var m moody
		r.SetTable(web(r.copy("v1", m.serve), slow))
		r.failures(time.Minute, get)
		m.fails.Store(true)
		want(t, "failures", r.failures(5*time.Minute, get), outlierStreak)
	})
}

func TestLongPollDoesNotDelayEjection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		polls := func(h http.HandlerFunc) http.HandlerFunc {
			return func(w http.ResponseWriter, req *http.Request) {
				if req.URL.Path == "/poll" {
					time.Sleep(10 * time.Minute)
				}
				h(w, req)
			}
		}
		r.SetTable(web(r.copy("v1", polls(m.serve)), r.copy("v1", polls(says("ok")))))
		c := r.client(1)
		ask(c, request("GET", "http://web.test/poll", nil))

		m.hangs.Store(true)
		m.asked.Store(0)
		for range 16 { // these clients wait for ever
			go get(c)
			time.Sleep(500 * time.Millisecond)
		}
		want(t, "requests of the copy that hangs", m.asked.Load(), outlierStreak)
	})
}

func TestIngressNeverRunsARequestOnTwoBackendsAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var running atomic.Int32
		counted := func(code int) http.HandlerFunc {
			return func(w http.ResponseWriter, _ *http.Request) {
				want(t, "runs at once", running.Add(1), 1)
				time.Sleep(100 * time.Millisecond)
				running.Add(-1)
				w.WriteHeader(code)
			}
		}
		r.SetTable(web(r.copy("v1", counted(500)), r.copy("v1", counted(200))))
		want(t, "failures", r.failures(2*time.Minute, get), outlierStreak)
	})
}

// Gossip also loses a host whose agent restarts at a bad moment.
func TestCopyOnALostHostKeepsItsStickyClients(t *testing.T) {
	withShop(t, true, func(t *testing.T, s *shop) {
		before := s.visit()
		table, target := s.table, s.table.Routes[0].Target()
		table.Lost, table.Backends = map[string][]Backend{target: table.Backends[target][:1]}, map[string][]Backend{target: table.Backends[target][1:]}
		s.SetTable(table)
		want(t, "the copies of the users", s.visit(), before)

		for _, u := range s.users {
			u.cookie = ""
		}
		want(t, "new users of the copy", strings.Count(s.visit(), "0"), 0)
	})
}
