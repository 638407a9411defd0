package copies

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// otherApps knows the apps that a test says it knows.
type otherApps struct {
	mu      sync.Mutex
	addr    netip.AddrPort // of every reference; invalid: none is known
	up      string
	block   netip.Prefix // of the host; invalid: it has none
	changed chan struct{}

	withdrawn time.Duration // of every copy, before its order
}

func (o *otherApps) Withdrawn(workload.CopyID, uint64) time.Duration { return o.withdrawn }

func (o *otherApps) Addr(syntax.Reference) (netip.AddrPort, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.addr, o.addr.IsValid()
}

func (o *otherApps) Fault() error { return nil }

func (o *otherApps) Up(app string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return app == o.up
}

func (o *otherApps) Changed() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.changed
}

// set changes the answers and lets the bubble come to rest.
func (o *otherApps) set(addr, up string) {
	o.mu.Lock()
	o.addr, _ = netip.ParseAddrPort(addr)
	o.up = up
	close(o.changed)
	o.changed = make(chan struct{})
	o.mu.Unlock()
	synctest.Wait()
}

func withOtherApps(t *testing.T, f func(r *rig, others *otherApps)) {
	bubble(t, func(_ *testing.T, r *rig) {
		others := &otherApps{changed: make(chan struct{})}
		r.kill()
		r.cfg.Services = others
		r.boot()
		f(r, others)
	})
}

func after(apps ...string) func(*state.Assignment) {
	return func(a *state.Assignment) { a.Spec.After = apps }
}

func TestCopyWaitsForTheAddressOfItsDependency(t *testing.T) {
	withOtherApps(t, func(r *rig, others *otherApps) {
		shop := copyOf("shop", 0)
		r.set(assign("shop", 0, 5, command("sleep", "pg://${app.db.pg}/x", "${app.db.pg.host}", "${app.db.pg.port}")))
		pass(time.Hour)
		if rep := r.report(shop); rep.State != topology.CopyPending || rep.Failed || !strings.Contains(rep.Why, "waits for the address of ${app.db.pg}") {
			r.t.Fatalf("without the address: %+v", rep)
		}
		others.set("[fd00::7]:5432", "")
		wantStrings(r.t, "command", r.host.Running()[0].Spec.Command, "sleep", "pg://[fd00::7]:5432/x", "fd00::7", "5432")
	})
}

// An agent that has lost its names table must not judge a copy by checks with missing addresses.
func TestCopyRunsUncheckedWhileRestartedAgentLacksServiceAddresses(t *testing.T) {
	withOtherApps(t, func(r *rig, others *otherApps) {
		shop := copyOf("shop", 0)
		a := assign("shop", 0, 5, command("sleep", "${app.db.pg}"), check(intent.Check{Type: intent.CheckExec, Command: []string{"exit", "0", "${app.db.pg}"}}))
		others.set("198.19.0.1:5432", "")
		r.set(a)
		pid := r.pids()[shop]
		r.kill()
		others.set("", "")
		r.boot()
		r.set(a)
		pass(time.Hour)
		if rep := r.report(shop); rep.Pid != pid || !rep.Unchecked || rep.Ready {
			r.t.Fatalf("without the address: %+v", rep)
		}
		others.set("198.19.0.1:5432", "")
		if rep := r.report(shop); rep.Pid != pid || rep.Unchecked || !rep.Ready {
			r.t.Fatalf("with the address: %+v", rep)
		}
		r.host.Kill(shop, 9)
		pass(time.Second)
		wantStrings(r.t, "command", r.host.Running()[0].Spec.Command, "sleep", "198.19.0.1:5432")
	})
}

func TestStartOrderAppliesOnlyToFirstStarts(t *testing.T) {
	withOtherApps(t, func(r *rig, others *otherApps) {
		shop, a := copyOf("shop", 0), assign("shop", 0, 5, after("db", "cache"))
		starts := func(want int, when string) {
			r.t.Helper()
			if pass(5 * time.Second); r.startsOf(shop) != want {
				r.t.Fatalf("%s: %d starts, want %d: %+v", when, r.startsOf(shop), want, r.report(shop))
			}
		}
		r.set(a)
		others.set("", "db")
		starts(0, "while cache is not ready")
		if rep := r.report(shop); rep.State != topology.CopyPending || rep.Why != "waits for cache to be ready, for at most 1m" {
			r.t.Errorf("while it waits: %+v", rep)
		}
		others.set("", "cache")
		starts(1, "once both have been ready")
		others.set("", "")
		r.host.Kill(shop, 9)
		starts(2, "after an exit")
		r.kill()
		r.host.Kill(shop, 9)
		r.boot()
		r.set(a)
		starts(3, "after an exit without an agent")
		a = assign("shop", 0, 6, after("db", "cache"), version("v2"))
		r.set(a)
		starts(4, "after an update in place")

		r.kill()
		r.host.Kill(shop, 9)
		r.bootID = "boot-2"
		r.boot()
		r.set(a)
		starts(4, "after a boot")
		others.set("", "db")
		pass(50 * time.Second)
		starts(5, "at the limit")
		all := r.eventsOf(shop)
		if got, ok := all[len(all)-2].Data.(events.AppAfterTimeout); !ok || got.WaitedMS != 60000 || len(got.Apps) != 1 || got.Apps[0] != "cache" {
			r.t.Errorf("events: %q, %+v", r.told(shop), got)
		}
	})
}

func TestReadyCopyIsDeregisteredBeforeItsStopSignal(t *testing.T) {
	number, free := occupy(t)
	free()
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1, port("http", number, false)))
		pass(workload.DefaultSettle)
		r.set()
		pass(999 * time.Millisecond)
		if rep := r.report(web); rep.Ready || rep.State != topology.CopyStopping || len(r.host.Running()) != 1 {
			t.Fatalf("during the delay: %+v", rep)
		}
		if pass(time.Millisecond); len(r.host.Running()) != 0 {
			t.Fatal("the copy runs after the delay")
		}
		r.set(assign("web", 0, 2, port("http", number, false)))
		if r.set(); len(r.host.Running()) != 0 {
			t.Fatal("a copy that was never ready has waited")
		}
	})
}

func TestPortWithABoundUDPSocketIsNotFreeForUDP(t *testing.T) {
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for _, protocol := range []string{intent.ProtocolUDP, intent.ProtocolBoth} {
		if isPortFree(udp.LocalAddr().(*net.UDPAddr).Port, intent.Port{Protocol: protocol}) {
			t.Errorf("%s: a taken port is free", protocol)
		}
	}
}

func TestStopDelayPassesWhileTheNextPackageIsFetched(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct{ withdrawn, fetch, delayLeft time.Duration }{
		"a copy that serves": {0, 600 * ms, 1000 * ms},
		"a withdrawn copy":   {100 * ms, 600 * ms, 300 * ms},
		"it may serve again": {100 * ms, 2500 * ms, 1000 * ms},
	} {
		withOtherApps(t, func(r *rig, others *otherApps) {
			web := copyOf("web", 0)
			others.withdrawn = c.withdrawn
			delay := func(a *state.Assignment) { a.Spec.Stop.Delay = intent.Second }
			r.set(assign("web", 0, 5, delay))
			pass(time.Minute)
			old := r.pids()[web]

			r.stock("sha256:next", packages.State{Why: "fetching"})
			r.set(assign("web", 0, 6, delay, version("v2"), withArtifact("sha256:next")))
			pass(c.fetch)
			r.stock("sha256:next", packages.State{Ready: true, Dir: "/next"})
			if pass(c.delayLeft - ms); r.pids()[web] != old {
				t.Errorf("%s: it was stopped before its delay had passed", name)
			}
			if pass(2 * ms); r.pids()[web] == old {
				t.Errorf("%s: it runs after its delay", name)
			}
		})
	}
}
