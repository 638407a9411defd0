package virtual

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// noticedWithin is how long a host may need to notice a fault of the network. These hosts send no
// traffic, so only their regular probes find it. Those reach all others only in a mesh of allProbedUpTo hosts.
const (
	noticedWithin = 45 * time.Second
	allProbedUpTo = 3
)

// halfBroken draws the partial faults of a mesh, and knows which host truly reaches which.
type halfBroken struct {
	*Mesh
	random *rand.Rand

	cuts    map[[2]string]bool // both ways
	closed  map[string]bool    // hosts without inbound connections
	changed time.Duration      // when the network last changed
	ended   map[Span]bool      // were judged
	seen    map[string]int     // how often each case has come up
}

func (b *halfBroken) reaches(from, to string) bool {
	return from == to || !b.cuts[[2]string{from, to}] && !b.closed[to]
}

func (b *halfBroken) setCut(x, y *Host, cut bool) {
	b.cuts[[2]string{x.Name, y.Name}], b.cuts[[2]string{y.Name, x.Name}] = cut, cut
	now := maps.Clone(b.cuts)
	b.CutLinks(func(from, to string) bool { return now[[2]string{from, to}] })
	b.changed = b.History().Now
}

func (b *halfBroken) setClosed(h *Host, closed bool) {
	b.closed[h.Name], b.changed = closed, b.History().Now
	h.SetInbound(!closed)
}

// cause begins a fault, and returns its repair.
func (b *halfBroken) cause() (repair func()) {
	order := b.random.Perm(len(b.Hosts))
	h, other := b.Hosts[order[0]], b.Hosts[order[1]]
	kind := []string{"cut", "cut", "flap", "closed", "closed", "disk hangs", "disk read-only", "disk full", "restart"}[b.random.IntN(9)]
	b.Note(fmt.Sprintf("fault: %s, at %s and %s", kind, h.Name, other.Name))

	switch kind {
	case "flap":
		for range 2 {
			b.setCut(h, other, true)
			b.watch(9 * time.Second)
			b.setCut(h, other, false)
			b.watch(6 * time.Second)
		}
		fallthrough
	case "cut":
		b.setCut(h, other, true)
		return func() { b.setCut(h, other, false) }
	case "closed":
		b.setClosed(h, true)
		return func() { b.setClosed(h, false) }
	case "disk hangs":
		h.HangDisk()
	case "disk read-only":
		h.FailDisk(syscall.EROFS)
	case "disk full":
		h.FailDisk(syscall.ENOSPC)
	case "restart":
		h.Kill()
		h.Start()
		b.changed = b.History().Now // it has forgotten its paths
		return func() {}
	}
	return h.RepairDisk
}

// watch lets time pass, and judges the mesh every three seconds.
func (b *halfBroken) watch(d time.Duration) {
	const every = 3 * time.Second
	for range d / every {
		Sleep(every)
		history := b.History()
		b.judgeStops(history)
		for _, h := range b.Hosts {
			b.judgeTable(history, h)
		}
	}
}

// judgeStops wants each host that could reach a copy to reach another one when the mesh stops it.
func (b *halfBroken) judgeStops(history History) {
	for _, s := range history.Spans {
		if !s.Ended() || b.ended[s] || s.Copy.App == "db" {
			continue
		}
		b.ended[s] = true
		b.seen["a copy was stopped"]++

		var others []string
		for _, o := range history.Spans {
			if life := history.life(o); o != s && o.Copy.App == s.Copy.App && life.from <= s.To && s.To < life.to {
				others = append(others, o.Host)
			}
		}
		if len(others) == 0 {
			b.t.Errorf("the last copy was stopped: %s", s)
		}
		for _, h := range b.Hosts {
			loses := b.reaches(h.Name, s.Host) && !slices.ContainsFunc(others, func(to string) bool { return b.reaches(h.Name, to) })
			if loses && s.To-b.changed > noticedWithin {
				b.t.Errorf("%s has lost the last copy that it could reach: %s", h.Name, s)
			}
		}
	}
}

// judgeTable wants a host to have backends for each app, and to reach them if it can reach any copy.
func (b *halfBroken) judgeTable(history History, h *Host) {
	var table api.Services
	b.must("read the services of "+h.Name, h.Get(b.t.Context(), "/v1/local/services", nil, &table))

	for _, app := range []string{"web", "lone"} {
		service, _ := table.Service(app)
		port, _ := service.Port("http")
		reachableFor := func(d time.Duration) bool {
			return slices.ContainsFunc(history.Running(app), func(s Span) bool { return b.reaches(h.Name, s.Host) && history.Now-s.From > d })
		}
		if len(port.Backends) == 0 && reachableFor(3*time.Second) { // the successor of a lost copy needs a moment
			b.t.Fatalf("%s: %s has no backend of %s", history.Now, h.Name, app)
		}

		if !reachableFor(noticedWithin) || history.Now-b.changed <= noticedWithin || len(b.Hosts) > allProbedUpTo {
			continue
		}
		if slices.ContainsFunc(port.Backends, func(to api.Backend) bool { return !b.reaches(h.Name, to.Host) }) {
			b.t.Fatalf("%s: %s sends to %v, although it can reach another copy of %s", history.Now, h.Name, port.Backends, app)
		}
		if slices.ContainsFunc(history.Running(app), func(s Span) bool { return !b.reaches(h.Name, s.Host) }) {
			b.seen["a copy was out of reach"]++
		}
	}
}

// inService returns an error unless all hosts are in service, and each sends to all copies.
func inService(ctx context.Context, m *Mesh, counts map[string]int) error {
	var hosts []api.Host
	if err := m.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
		return err
	}
	if i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Cordon != nil || h.Status != "alive" }); i >= 0 {
		return fmt.Errorf("%s is %s, with the cordon %v", hosts[i].Name, hosts[i].Status, hosts[i].Cordon)
	}

	var errs []error
	for app, count := range counts {
		errs = append(errs, m.Ready(ctx, app, count))
		for _, h := range m.Hosts {
			var table api.Services
			errs = append(errs, h.Get(ctx, "/v1/local/services", nil, &table))
			service, _ := table.Service(app)
			if port, _ := service.Port("http"); len(port.Backends) != count {
				errs = append(errs, fmt.Errorf("%s sends %s to %v", h.Name, app, port.Backends))
			}
		}
	}
	return errors.Join(errs...)
}

var wardCounts = map[string]int{"web": 5, "lone": 1, "db": 1}

// withWard runs a mesh with the apps of wardCounts. db is a singleton.
func withWard(t *testing.T, hosts int, seed uint64, f func(t *testing.T, m *Mesh)) {
	Run(t, Config{Hosts: hosts, Seed: seed, WatchDisk: true, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		db := singleton("db")
		db.Ports = map[string]intent.Port{"http": {}}
		m.Apply(served("web", 5), served("lone", 1), db)
		m.Await(time.Minute, "all apps serve", func(ctx context.Context) error { return inService(ctx, m, wardCounts) })
		Sleep(5 * time.Second) // the tables are on disk

		f(t, m)
		alone(t, m.History(), "db")
	})
}

func awaitRest(m *Mesh) (took time.Duration) {
	begun := time.Now()
	for err := errors.New(""); err != nil; err = inService(m.t.Context(), m, wardCounts) {
		if Sleep(5 * time.Second); time.Since(begun) > 5*time.Minute {
			m.t.Fatalf("the mesh does not return: %v", err)
		}
	}
	return time.Since(begun)
}

// Faults of the network and of disks come alone and in pairs. The mesh never withdraws the last copy
// that a host can reach, starts no second singleton, and comes to rest. make partial runs 1,000 histories.
func TestMeshStaysSafeAndSettlesUnderRandomNetworkAndDiskFaults(t *testing.T) {
	var returned figures
	seen := map[string]int{}
	seeds(t, 10, func(t *testing.T, seed uint64) {
		withWard(t, 3+int(seed%4)/3*2, seed, func(t *testing.T, m *Mesh) {
			b := &halfBroken{Mesh: m, random: rand.New(rand.NewPCG(seed, 65)), cuts: map[[2]string]bool{}, closed: map[string]bool{}, ended: map[Span]bool{}, seen: seen}
			var repairs []func()
			for range 1 + b.random.IntN(2) {
				repairs = append(repairs, b.cause())
				b.watch(time.Duration(3+b.random.IntN(70)) * time.Second)
			}
			for _, i := range b.random.Perm(len(repairs)) {
				m.Note("a repair")
				repairs[i]()
				b.watch(time.Duration(b.random.IntN(12)) * time.Second)
			}

			returned.add(awaitRest(m))
			before := m.History().Spans
			b.watch(30 * time.Second)
			if after := m.History().Spans; !slices.Equal(before, after) {
				t.Errorf("the mesh has not come to rest: %v became %v", before, after)
			}
		})
	})

	t.Log(seen)
	returned.hold(t, "from the last repair until all hosts serve", 2*time.Minute)
	if len(seen) < 2 {
		tiertest.TooFew(t, "the histories have met only %v", seen)
	}
}

// cordonOf returns the cordon of a host as the leader lists it.
func cordonOf(m *Mesh, h *Host) (cordon api.Cordon) {
	var hosts []api.Host
	m.must("list the hosts", m.Get(m.t.Context(), "/v1/hosts", nil, &hosts))
	if listed := hosts[slices.IndexFunc(hosts, func(o api.Host) bool { return o.Name == h.Name })]; listed.Cordon != nil {
		return *listed.Cordon
	}
	return cordon
}

func hostsOf(m *Mesh, app string) (hosts []string) {
	for _, s := range m.History().Running(app) {
		hosts = append(hosts, s.Host)
	}
	return hosts
}

// The sick host leads, and has a copy of web.
func TestSickHostCordonsItselfAndReturns(t *testing.T) {
	for cause, c := range map[topology.Cordon]struct{ begin, end func(*Host) }{
		topology.CordonDisk:        {(*Host).HangDisk, (*Host).RepairDisk},
		topology.CordonDiskFull:    {func(h *Host) { h.FailDisk(syscall.ENOSPC) }, (*Host).RepairDisk},
		topology.CordonUnreachable: {func(h *Host) { h.SetInbound(false) }, func(h *Host) { h.SetInbound(true) }},
	} {
		t.Run(string(cause), func(t *testing.T) {
			withWard(t, 3, 1, func(t *testing.T, m *Mesh) {
				sick := m.Leader()
				c.begin(sick)
				before := m.History().On(sick.Name)
				Sleep(90 * time.Second)
				if got := cordonOf(m, sick); got.Cause != cause || got.Ignored != "" {
					t.Errorf("the cordon is %+v", got)
				}
				if m.Leader() == sick {
					t.Error("the cordoned host still leads")
				}

				// A copy that works stays for five minutes, and on a full disk for good.
				if cause != topology.CordonUnreachable {
					if now := m.History().On(sick.Name); !slices.Equal(now, before) {
						t.Errorf("%v became %v", before, now)
					}
					Sleep(5 * time.Minute)
				}
				for _, app := range []string{"web", "lone"} {
					stays := cause == topology.CordonDiskFull && slices.ContainsFunc(before, func(s Span) bool { return s.Copy.App == app })
					if hosts := hostsOf(m, app); len(hosts) != wardCounts[app] || slices.Contains(hosts, sick.Name) != stays {
						t.Errorf("%s runs on %v, and %s is cordoned", app, hosts, sick.Name)
					}
				}

				c.end(sick)
				awaitRest(m)
			})
		})
	}
}

func TestSettingFreezeOrSecondSickHostDisablesSelfCordoning(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for name, bound := range map[string]func(m *Mesh){
		"by the setting": func(m *Mesh) { m.must("set", m.Set(m.t.Context(), api.MeshSettings{SelfCordon: "off"})) },
		"by a freeze": func(m *Mesh) {
			post(m, "/v1/freeze", nil, api.FreezeRequest{})
			awaitFrozen(m, 10*time.Second, 3, m.Hosts...)
		},
		"by a second sick host": func(m *Mesh) {
			m.but(m.Leader())[1].FailDisk(syscall.ENOSPC)
			Sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWard(t, 3, 1, func(t *testing.T, m *Mesh) {
				bound(m)
				before, sick := m.History().Running(""), m.but(m.Leader())[0]
				sick.FailDisk(syscall.ENOSPC)
				Sleep(time.Minute)
				if after := m.History().Running(""); !slices.Equal(before, after) {
					t.Errorf("%v became %v", before, after)
				}
				if got := cordonOf(m, sick); got.Cause != "" && got.Ignored == "" {
					t.Errorf("the cordon is %+v", got)
				}
			})
		})
	}
}

func TestRuleCordonsItsHostWhileItsConditionIsTrue(t *testing.T) {
	withWard(t, 3, 1, func(t *testing.T, m *Mesh) {
		unfit := m.Host(hostsOf(m, "db")[0])
		declare := func(host string) {
			rule := intent.Reflex{Name: "unfit", When: fmt.Sprintf("host.name == %q", host), Act: []intent.Action{{Op: "cordon"}}}
			m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{rule}}}, nil)
		}
		atOnce(t, m)
		declare(unfit.Name)
		Sleep(time.Minute)
		if got := cordonOf(m, unfit); got != (api.Cordon{Cause: topology.CordonRule, Why: "unfit"}) || len(m.History().On(unfit.Name)) > 0 {
			t.Errorf("the cordon is %+v, and the host runs %v", got, m.History().On(unfit.Name))
		}

		declare("another")
		awaitRest(m)
	})
}

// Others have failed to connect while the host was away. That says nothing about it now.
func TestHostThatReturnsIsNotCordoned(t *testing.T) {
	withWard(t, 3, 1, func(t *testing.T, m *Mesh) {
		h := m.but(m.Leader())[0]
		for _, away := range []struct{ begin, end func() }{{h.Crash, h.Start}, {func() { m.Isolate(h) }, m.Heal}} {
			away.begin()
			Sleep(30 * time.Second)
			away.end()
			for range 30 {
				if Sleep(time.Second); cordonOf(m, h).Cause != "" {
					t.Fatalf("the cordon is %+v", cordonOf(m, h))
				}
			}
			Sleep(2 * time.Minute)
		}
	})
}
