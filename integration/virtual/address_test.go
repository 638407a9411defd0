package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

var (
	frontAddress = netip.MustParsePrefix("10.0.9.9/16")
	frontRule    = intent.Reflex{
		Name: "front-address", Scope: "copy:front", When: "app.ready", Clear: "!app.ready", ClearFor: 3 * intent.Second,
		Act: []intent.Action{{Op: "claim", Target: frontAddress.String()}}, Cooldown: 5 * intent.Second, Limit: "10/10m",
	}
	frontIngress = &intent.Ingress{Address: frontAddress.String()}
)

// declareFront declares an app on each host, and an address for it: that of the ingress, or one
// that a rule claims. It returns the first holder.
func declareFront(m *Mesh, byRule bool) *Host {
	m.t.Helper()
	front := intent.App{Name: "front", PerHost: true, Run: App("", 1).Run, Ports: map[string]intent.Port{"http": {}}}
	in := intent.Intents{Reflexes: []intent.Reflex{frontRule}}
	if !byRule {
		in = intent.Intents{Ingress: frontIngress}
		front.Routes = []intent.Route{{Name: "front.example.com", Port: "http", TLS: intent.TLSOff}}
	}
	post(m, "/v1/mesh", nil, api.MeshSettings{ReflexStage: "off"})
	m.Apply(front)
	m.AwaitReady(30*time.Second, "front", len(m.Hosts))
	post(m, "/v1/apply", nil, api.ApplyRequest{Intents: in})
	return awaitHolder(m, 5*time.Second, nil)
}

// eachClaimant runs f with the address of the ingress, and with that of a rule.
func eachClaimant(t *testing.T, hosts, histories int, f func(t *testing.T, m *Mesh, holder *Host, seed uint64)) {
	for name, networks := range map[string]map[string]string{"ingress": nil, "rule": {"10.0.0.0/16": "eth0"}} {
		t.Run(fmt.Sprintf("%s/hosts=%d", name, hosts), func(t *testing.T) {
			seeds(t, histories, func(t *testing.T, seed uint64) {
				Run(t, Config{Hosts: hosts, Seed: seed, ReflexAddresses: networks}, func(t *testing.T, m *Mesh) {
					m.Form()
					f(t, m, declareFront(m, networks != nil), seed)
				})
			})
		})
	}
}

// awaitHolder waits until a host other than last has the address.
func awaitHolder(m *Mesh, within time.Duration, last *Host) (h *Host) {
	m.t.Helper()
	m.Await(within, "another holder", func(context.Context) error {
		if h = m.Holder(frontAddress); h == nil || h == last {
			return fmt.Errorf("the holder is %v", h)
		}
		return nil
	})
	return h
}

// during calls do, and returns how long the address was on no host meanwhile and in the next ten
// seconds, and when it first was on a host other than the present one.
func during(m *Mesh, do func()) (gap, moved time.Duration) {
	const every = 10 * time.Millisecond
	first, begun := m.Holder(frontAddress), time.Now()
	stop, done := make(chan struct{}), make(chan struct{})
	defer func() { close(stop); <-done }()
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			case <-time.After(every):
			}
			if h := m.Holder(frontAddress); h == nil {
				gap += every
			} else if h != first && moved == 0 {
				moved = time.Since(begun)
			}
		}
	}()
	do()
	Sleep(10 * time.Second)
	return
}

// A restart of an agent leaves the address in place. An orderly shutdown moves it within 2 s, also
// that of the leader, and with requests that never end.
func TestFloatingIPMovesAtAHostShutdownButNotAtAnAgentRestart(t *testing.T) {
	eachClaimant(t, 3, 4, func(t *testing.T, m *Mesh, holder *Host, seed uint64) {
		for restarted := false; !restarted || (m.Leader() == holder) != (seed%2 == 0); {
			h := m.Leader()
			if !restarted {
				h, restarted = holder, true
			}
			if gap, moved := during(m, func() { h.Stop(); Sleep(time.Second); h.Start() }); gap > 0 || moved > 0 {
				t.Fatalf("a restart of the agent of %s: %s without the address of %s, moved after %s", h.Name, gap, holder.Name, moved)
			}
		}
		holder.SetBusy(seed%4 >= 2)
		gap, moved := during(m, holder.ShutDown)
		if t.Logf("moved after %s, on no host for %s", moved, gap); moved == 0 || moved > 2*time.Second || gap > time.Second {
			t.Error("want at most 2s and 1s")
		}
	})
}

// An agent that is stopped before its host shuts down gives the address back, and leaves its singleton.
func TestFloatingAddressMovesToAnotherHostWhenTheAgentStops(t *testing.T) {
	eachClaimant(t, 3, 1, func(t *testing.T, m *Mesh, holder *Host, _ uint64) {
		db := singleton("db")
		db.Place.Host = holder.Name
		m.Apply(db)
		m.AwaitReady(20*time.Second, "db", 1)
		before := m.History().Running("db")
		if _, moved := during(m, func() { holder.StopForLong(); Sleep(time.Second); holder.Start() }); moved == 0 || moved > 2*time.Second {
			t.Errorf("moved after %s", moved)
		}
		if after := m.History().Running("db"); fmt.Sprint(after) != fmt.Sprint(before) {
			t.Errorf("the singleton was %v and is %v", before, after)
		}
		holder = m.Holder(frontAddress)
		post(m, "/v1/freeze", nil, api.FreezeRequest{})
		awaitFrozen(m, 10*time.Second, 3, m.Hosts...)
		if gap, moved := during(m, func() { holder.StopForLong(); holder.Start() }); gap > 0 || moved > 0 {
			t.Errorf("in a freeze: on no host for %s, moved after %s", gap, moved)
		}
	})
}

// A host that has just shut down still looks alive, and must not get the address.
func TestFloatingAddressIsNotMovedToAHostThatHasJustShutDown(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	eachClaimant(t, 5, 1, func(t *testing.T, m *Mesh, holder *Host, _ uint64) {
		// Any host may have asked first. The next choice must not be the leader, whose successor would wait for it.
		if holder != m.Hosts[0] {
			during(m, func() { holder.StopForLong(); Sleep(time.Second); holder.Start() })
			holder = m.Holder(frontAddress)
		}
		m.Hosts[slices.IndexFunc(m.Hosts, func(h *Host) bool { return h != holder })].ShutDown() // the next choice
		if _, moved := during(m, holder.ShutDown); moved == 0 || moved > 2*time.Second {
			t.Errorf("moved after %s", moved)
		}
	})
}

// After a power cut or a shutdown of all hosts, the address is back within 15 s of the last boot.
// Hosts that boot far apart shut the failure gate.
func TestFloatingIPReturnsSoonAfterAllHostsReboot(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, hosts := range []int{1, 3, 5} {
		eachClaimant(t, hosts, min(hosts+1, 4), func(t *testing.T, m *Mesh, _ *Host, seed uint64) {
			for _, h := range m.Hosts {
				if seed%4 == 3 {
					h.ShutDown()
				}
				h.Crash()
			}
			Sleep(time.Minute)
			var begun time.Time
			for _, i := range rand.New(rand.NewPCG(seed, 7)).Perm(hosts) {
				Sleep(time.Duration(seed%2) * 15 * time.Second)
				begun = time.Now()
				m.Hosts[i].Start()
			}
			awaitHolder(m, 15*time.Second, nil)
			t.Logf("back %s after the last boot", time.Since(begun))
			if gap, _ := during(m, func() {}); gap > 0 {
				t.Errorf("it was gone again for %s", gap)
			}
		})
	}
}

// awaitTrouble waits until the overview is critical because of the address, with a cause.
func awaitTrouble(m *Mesh, cause string) {
	m.t.Helper()
	m.Await(15*time.Second, "the trouble", func(ctx context.Context) error {
		var in overview.Input
		if err := errors.Join(m.Get(ctx, "/v1/mesh", nil, &in.Mesh), m.Get(ctx, "/v1/status", nil, &in.Apps)); err != nil {
			return err
		}
		o := overview.Build(in, time.Now())
		if o.Level != troubles.Critical || !strings.HasPrefix(o.Troubles[0].Text, "No host holds 10.0.9.9") ||
			!strings.Contains(o.Troubles[0].Why, cause) || strings.Contains(strings.ReplaceAll(o.Headline, "not well", ""), "well") {
			return fmt.Errorf("want %q in %+v", cause, o.Summary)
		}
		return nil
	})
}

// awaitShown waits until the API names the holder.
func awaitShown(m *Mesh, holder *Host) {
	m.t.Helper()
	m.Await(5*time.Second, "the holder is shown", func(ctx context.Context) error {
		var hosts []api.Host
		about, err := m.About(ctx)
		if err = errors.Join(err, m.Get(ctx, "/v1/hosts", nil, &hosts)); err != nil {
			return err
		}
		if len(about.Addresses) != 1 || about.Addresses[0].Host != holder.Name ||
			slices.ContainsFunc(hosts, func(h api.Host) bool { return (len(h.Addresses) == 1) != (h.Name == holder.Name) }) {
			return fmt.Errorf("%+v, %+v", about.Addresses, hosts)
		}
		return nil
	})
}

func TestFloatingIPThatNoHostHoldsIsACriticalTrouble(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	eachClaimant(t, 3, 1, func(t *testing.T, m *Mesh, lost *Host, _ uint64) {
		awaitShown(m, lost)
		lost.Crash()
		awaitTrouble(m, lost.Name+", does not renew its lease")
		holder := awaitHolder(m, 25*time.Second, nil)
		awaitShown(m, holder)
		lost.Start()
		m.AwaitMembers(time.Minute, 3)

		post(m, "/v1/freeze", nil, api.FreezeRequest{})
		awaitFrozen(m, 10*time.Second, 3, m.Hosts...)
		holder.ShutDown()
		awaitTrouble(m, "ganglion thaw")
		post(m, "/v1/thaw", nil, api.ThawRequest{})
		awaitShown(m, awaitHolder(m, 5*time.Second, nil))

		for _, h := range m.Up() {
			post(m, "/v1/hosts/"+h.Name+"/drain", nil, nil)
		}
		cause := " and 1 more: it is drained"
		if m.cfg.ReflexAddresses != nil {
			cause = "No copy of front is ready"
		}
		awaitTrouble(m, cause)
	})
}

// The address leaves a host before its reboot, and is on no host for at most a second at a time.
func TestIngressAddressOutlastsRebootsAndDrains(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	runMaintained(t, 3, func(t *testing.T, m *maintained) {
		holder := declareFront(m.Mesh, false)
		for range 15 { // more often than the usual limit of a rule allows
			holder.SetBusy(true)
			gap, moved := during(m.Mesh, func() { post(m.Mesh, "/v1/hosts/"+holder.Name+"/drain", nil, nil) })
			if moved < 3*time.Second || moved > 4*time.Second || gap > time.Second {
				t.Fatalf("a drain with open requests: moved after %s, on no host for %s", moved, gap)
			}
			post(m.Mesh, "/v1/hosts/"+holder.Name+"/undrain", nil, nil)
			holder = m.Holder(frontAddress)
		}
		reboot := m.obey
		m.obey = func(h *Host, st topology.MaintenanceStatus) {
			if m.Holder(frontAddress) == h {
				t.Errorf("%s has the address when it is ordered to reboot", h.Name)
			}
			reboot(h, st)
		}
		gap, _ := during(m.Mesh, func() {
			m.begin(api.MaintenanceRequest{Step: topology.StepReboot, All: true})
			if st := m.finish(); st.Outcome != topology.MaintenanceDone {
				t.Fatal(st)
			}
		})
		if t.Logf("on no host for %s in all", gap); gap > 3*time.Second {
			t.Error("want at most a second for each host")
		}
	})
}

func TestIngressAddressMustBeUnusedAndInASubnetOfTheHosts(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		refused := func(in intent.Intents, want string) {
			t.Helper()
			if err := m.Hosts[0].Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in},
				nil); api.CodeOf(err) != api.CodeInvalid || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		m.Apply(App("front", 1))
		rules := []intent.Reflex{frontRule}
		refused(intent.Intents{Ingress: &intent.Ingress{Address: m.Hosts[1].Addr + "/16"}}, "is the address of host h2")
		refused(intent.Intents{Ingress: &intent.Ingress{Address: "198.19.0.9/24"}}, "service_range")
		refused(intent.Intents{Ingress: frontIngress, Reflexes: rules}, "reflex front-address claims 10.0.9.9 too")
		post(m, "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Reflexes: rules}})
		refused(intent.Intents{Ingress: frontIngress}, "reflex front-address claims 10.0.9.9 too")
		if err := m.Hosts[0].Delete(t.Context(), "/v1/reflexes/front-address", nil); err != nil {
			t.Fatal(err)
		}
		if err := m.Delete(t.Context(), "front"); err != nil {
			t.Fatal(err)
		}
		declareFront(m, false)
		refused(intent.Intents{Reflexes: rules}, "reflex front-address claims 10.0.9.9 too")

		declare := func(address string) {
			post(m, "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Ingress: &intent.Ingress{Address: address}}})
			Sleep(5 * time.Second)
		}
		if declare(""); m.Holder(frontAddress) != nil {
			t.Error("an address that is no longer declared is held")
		}
		m.Hosts[2].SetAddresses(frontAddress)
		if declare(frontAddress.String()); m.Holder(frontAddress) != nil {
			t.Error("another host has taken the own address of h3")
		}
		awaitTrouble(m, "Host h3 has it as its own")
		for _, h := range m.Hosts {
			h.SetAddresses(netip.MustParsePrefix("192.0.2.1/24"))
			Sleep(2 * time.Second)
		}
		awaitTrouble(m, "h1 and 2 more: claim 10.0.9.9/16: no interface has an address in 10.0.0.0/16")
		m.Hosts[1].SetAddresses(netip.MustParsePrefix("10.0.0.2/16"))
		awaitShown(m, awaitHolder(m, 3*time.Second, nil))
		var hosts []api.Host
		if err := m.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil ||
			!strings.Contains(hosts[0].Note, "cannot hold the address of the ingress") || hosts[1].Note != "" {
			t.Errorf("notes: %+v, %v", hosts, err)
		}
	})
}
