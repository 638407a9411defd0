package copies

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

// listeners stands for the ports of a host.
type listeners struct {
	mu    sync.Mutex
	open  []string
	dials int
}

func (l *listeners) dial(_ context.Context, port string) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dials++; !slices.Contains(l.open, port) {
		return nil, syscall.ECONNREFUSED
	}
	conn, other := net.Pipe()
	return conn, other.Close()
}

// listenAt sets the open ports, and returns the number of dials since its last call.
func (l *listeners) listenAt(ports ...string) (dials int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open, dials, l.dials = ports, l.dials, 0
	return dials
}

func withListeners(t *testing.T, f func(*testing.T, *rig, *listeners)) {
	synctest.Test(t, func(t *testing.T) {
		r, l := newRig(t), &listeners{}
		r.cfg.Dial = l.dial
		r.boot()
		defer func() { r.kill() }()
		f(t, r, l)
	})
}

// routed gives an app the ports http and admin, and routes to some of them.
func routed(ports ...string) func(*state.Assignment) {
	return func(a *state.Assignment) {
		a.Spec.Ports, a.Placement.Ports = map[string]intent.Port{"http": {}, "admin": {}}, map[string]int{"http": 28080, "admin": 28081}
		for _, name := range ports {
			a.Spec.Routes = append(a.Spec.Routes, intent.Route{Name: name + ".test", Port: name})
		}
	}
}

func (r *rig) wantWait(when, why string) {
	r.t.Helper()
	if rep := r.report(copyOf("web", 0)); rep.Ready != (why == "") || rep.Why != why {
		r.t.Fatalf("%s: ready is %t, because %q; want %q", when, rep.Ready, rep.Why, why)
	}
}

const (
	waitsForHTTP  = "waits for port http, which has a route: nothing listens at port 28080"
	waitsForAdmin = "waits for port admin, which has a route: nothing listens at port 28081"
)

func TestCopyIsReadyOnlyOnceItsRoutedPortsAccept(t *testing.T) {
	for name, edit := range map[string]func(*state.Assignment){
		"no check":                func(*state.Assignment) {},
		"a process check":         check(intent.Check{Type: intent.CheckProcess}),
		"a check of another kind": check(intent.Check{Type: intent.CheckExec, Command: []string{"exit", "0"}}),
	} {
		t.Run(name, func(t *testing.T) {
			withListeners(t, func(t *testing.T, r *rig, l *listeners) {
				r.set(assign("web", 0, 1, routed("http", "admin"), edit))
				pass(time.Second)
				r.wantWait("no port is open", waitsForAdmin)
				l.listenAt("28081")
				pass(time.Second)
				r.wantWait("one port is open", waitsForHTTP)
				l.listenAt("28080", "28081")
				pass(200 * time.Millisecond)
				r.wantWait("a tenth of the start's time later", "")

				l.listenAt()
				pass(time.Hour)
				if r.wantWait("the ports have closed", ""); l.listenAt() > 0 {
					t.Error("a ready copy is probed")
				}

				r.host.Exit(copyOf("web", 0), 1)
				pass(time.Hour)
				r.wantWait("the next start does not listen", waitsForAdmin)
				if starts := r.startsOf(copyOf("web", 0)); starts != 2 {
					t.Errorf("%d starts", starts)
				}
			})
		})
	}
}

func TestChangeOfRoutesKeepsACopyReadyOrEndsItsWait(t *testing.T) {
	withListeners(t, func(_ *testing.T, r *rig, l *listeners) {
		l.listenAt("28080")
		r.set(assign("web", 0, 1, routed("http", "admin")))
		pass(time.Minute)
		r.wantWait("two routes", waitsForAdmin)
		r.set(assign("web", 0, 1, routed("http")))
		pass(time.Second)
		r.wantWait("one route is removed", "")
		r.set(assign("web", 0, 1, routed("http", "admin")))
		pass(time.Minute)
		r.wantWait("it is added again", "")
	})
}

func TestNewAgentWaitsForPortsOnlyIfTheLastOneDid(t *testing.T) {
	withListeners(t, func(t *testing.T, r *rig, l *listeners) {
		restartAgent := func(with state.Assignment) {
			r.kill()
			r.boot()
			r.set(with)
		}
		r.set(assign("web", 0, 1, routed())) // as under an agent that does not know the wait
		pass(time.Minute)
		restartAgent(assign("web", 0, 1, routed("http")))
		if r.wantWait("the copy was ready", ""); l.listenAt() > 0 || r.startsOf(copyOf("web", 0)) != 1 {
			t.Error("the copy was probed or restarted")
		}

		r.set(assign("web", 0, 2, routed("http")))
		pass(time.Minute)
		for range 2 {
			restartAgent(assign("web", 0, 2, routed("http")))
			pass(time.Minute)
			r.wantWait("the copy was waiting", waitsForHTTP)
		}
	})
}

func TestStartWithDataThatDoesNotListenIsSparedOnlyWhileItWorks(t *testing.T) {
	withListeners(t, func(t *testing.T, r *rig, _ *listeners) {
		withData := func(a *state.Assignment) { a.Spec.Volumes = map[string]intent.Volume{"data": {}} }
		r.set(assign("web", 0, 1, routed("http"), withData, command(workloadtest.Working(10*time.Minute)...)))
		pass(9 * time.Minute)
		if rep := r.report(copyOf("web", 0)); !rep.Spared || !rep.SlowStart {
			t.Errorf("while it works: %+v", rep)
		}
		pass(5 * time.Minute)
		if rep := r.report(copyOf("web", 0)); rep.Spared || rep.SlowStart || rep.Why != waitsForHTTP {
			t.Errorf("after its work: %+v", rep)
		}
	})
}
