package virtual

import (
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const updateSample = 50 * time.Millisecond

// update watches the rolling update of three copies with the default settings.
type update struct {
	t       *testing.T
	m       *Mesh
	begun   time.Duration
	old     []Span
	offered map[workload.CopyID]time.Duration // when each old process could last get a connection
}

func runUpdate(t *testing.T, f func(t *testing.T, u *update)) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := served("web", 3)
		m.Apply(web)
		m.AwaitReady(time.Minute, "web", 3)
		Sleep(10 * time.Second)
		u := &update{t, m, m.History().Now, m.History().Running("web"), map[workload.CopyID]time.Duration{}}
		web.Run.Env = map[string]string{"V": "2"}
		m.Apply(web)
		m.ledger.wantAtLeast("web", 4) // with the surge copy
		f(t, u)
		for _, s := range m.History().Spans {
			t.Logf("%v at version %s: %v to %v", s.Copy, s.Version, s.From-u.begun, max(0, s.To-u.begun))
			if quiet := s.To - u.offered[s.Copy]; s.From < u.begun && s.Ended() && quiet < time.Second-updateSample {
				t.Errorf("%v got its signal %v after its last connection", s, quiet)
			}
		}
	})
}

// sample lets a moment pass, and returns the fewest copies to which a host sends.
func (u *update) sample() int {
	Sleep(updateSample)
	fewest := len(u.old) + 1
	for _, h := range u.m.Up() {
		var have api.Services
		u.m.must("read services", h.Get(u.t.Context(), "/v1/local/services", nil, &have))
		service, _ := have.Service("web")
		port, _ := service.Port("http")
		fewest = min(fewest, len(port.Backends))
		u.note(func(id workload.CopyID) bool {
			return slices.ContainsFunc(port.Backends, func(b api.Backend) bool { return b.N == id.N })
		})
	}
	return fewest
}

func (u *update) note(offered func(workload.CopyID) bool) {
	for _, s := range u.left() {
		if offered(s.Copy) {
			u.offered[s.Copy] = u.m.History().Now
		}
	}
}

// left returns the old processes that still run.
func (u *update) left() []Span {
	return slices.DeleteFunc(u.m.History().Running("web"), func(s Span) bool { return s.From > u.begun })
}

// awaitWithdrawal returns the surge copy once an old copy has stopped serving.
func (u *update) awaitWithdrawal() Span {
	for _, serving := range []int{4, 3} {
		for u.sample() != serving {
			if len(u.left()) < 3 || u.m.History().Now > u.begun+time.Minute {
				u.t.Fatal("no copy was withdrawn")
			}
		}
	}
	spans := u.m.History().Spans
	return spans[len(spans)-1]
}

// Four new copies start for half a second each. The third is ready for a second, and the others for healthy_for. Nothing
// else takes time.
func TestRollingUpdateTakesOnlyAsLongAsNewCopiesNeedToBeHealthy(t *testing.T) {
	runUpdate(t, func(t *testing.T, u *update) {
		for u.m.History().Now < u.begun+18400*time.Millisecond {
			var list []api.Endpoint
			u.m.must("read endpoints", u.m.Get(t.Context(), "/v1/endpoints/web", nil, &list))
			u.note(func(id workload.CopyID) bool {
				return slices.ContainsFunc(list, func(e api.Endpoint) bool { return e.Copy == id.String() })
			})
			if n := min(u.sample(), len(list)); n < 3 {
				t.Fatalf("%d copies serve", n)
			}
		}
		if st, err := u.m.Status(t.Context(), "web"); err != nil || st.Rollout.Outcome != topology.OutcomeDone {
			t.Errorf("not done: %+v, %v", st.Rollout, err)
		}
		spans := u.m.History().Spans
		proofs := []time.Duration{5500 * time.Millisecond, 5500 * time.Millisecond, 1500 * time.Millisecond}
		for _, old := range spans[:3] {
			if before := spans[3+old.Copy.N]; old.To-before.From < proofs[old.Copy.N] {
				t.Errorf("%v stopped before %v was healthy", old, before)
			}
		}
	})
}

func TestOldCopiesKeepRunningIfTheNewOneDiesJustBeforeItCountsAsHealthy(t *testing.T) {
	runUpdate(t, func(t *testing.T, u *update) {
		surge := u.awaitWithdrawal()
		Sleep(surge.From + 5400*time.Millisecond - u.m.History().Now)
		for u.m.Host(surge.Host).Kernel().Exit(surge.Copy, 1) {
			for range 100 {
				if n := u.sample(); n < 3 || len(u.left()) < 3 {
					t.Fatalf("%d copies serve, and these old ones run: %v", n, u.left())
				}
			}
		}
	})
}

// The next leader knows no withdrawal, so the copy serves again and gets a new stop.delay.
func TestStopDelayOutlastsAnElection(t *testing.T) {
	runUpdate(t, func(t *testing.T, u *update) {
		leader := u.m.Leader()
		u.awaitWithdrawal()
		leader.Kill()
		leader.Start()
		for len(u.left()) > 0 {
			if n := u.sample(); n < 3 || u.m.History().Now > u.begun+time.Minute {
				t.Fatalf("%d copies serve, and these old ones run: %v", n, u.left())
			}
		}
	})
}
