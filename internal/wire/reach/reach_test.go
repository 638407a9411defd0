package reach

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// world is a model of hosts with firewalls, in a time of its own.
type world struct {
	now   time.Time
	hosts []Host
	in    map[Try]bool // ports that a host lets nothing in at
	out   map[Try]bool // ports of others that a host lets nothing out to
	books map[string]*PortProbeTracker
	tried int
}

func newWorld(hosts, servers int) *world {
	w := &world{now: time.Unix(1000, 0), in: map[Try]bool{}, out: map[Try]bool{}, books: map[string]*PortProbeTracker{}}
	for i := 1; i <= hosts; i++ {
		h := Host{Name: fmt.Sprintf("h%d", i), Server: i <= servers}
		w.hosts, w.books[h.Name] = append(w.hosts, h), &PortProbeTracker{}
	}
	return w
}

func (w *world) passes(from, to string, p Port) bool {
	ok := !w.out[Try{from, p}] && !w.in[Try{to, p}]
	if p == GossipUDP { // the answer goes from port to port too
		ok = ok && !w.out[Try{to, p}] && !w.in[Try{from, p}]
	}
	return ok
}

func (w *world) deaf(host string) bool {
	return !slices.ContainsFunc(w.hosts, func(h Host) bool {
		return h.Name != host && !w.out[Try{h.Name, GossipUDP}] && !w.in[Try{host, GossipUDP}]
	})
}

// pass lets time go by.
func (w *world) pass(d time.Duration) {
	ring := NewProbeRing(w.hosts)
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(time.Second) {
		for _, h := range w.hosts {
			b := w.books[h.Name]
			for _, t := range b.DueTargets(ring.ProbeTargetsOf(h.Name), w.now) {
				w.tried++
				b.RecordProbeResult(t, w.passes(h.Name, t.Host, t.Port), w.now)
			}
		}
	}
}

func (w *world) diagnose() []Finding {
	results := map[string]Result{}
	for _, h := range w.hosts {
		res := w.books[h.Name].Result()
		res.Deaf = w.deaf(h.Name)
		results[h.Name] = res
	}
	return Diagnose(NewProbeRing(w.hosts), results)
}

// TestClosedPortIsFoundAndNamed closes one port of one host in one direction, for any host of a mesh
// of any size: it is found, and named exactly, within 30 s, and forgotten once open.
func TestClosedPortIsFoundAndNamed(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(3, 40).Draw(t, "hosts")
		w := newWorld(n, []int{1, 3, 5}[min(2, (n-1)/3)])
		w.pass(time.Duration(rapid.IntRange(0, 90).Draw(t, "seconds before")) * time.Second)
		if f := w.diagnose(); f != nil {
			t.Fatalf("nothing is closed: %+v", f)
		}
		shut := Try{rapid.SampledFrom(w.hosts).Draw(t, "host").Name, rapid.SampledFrom(allPorts).Draw(t, "port")}
		out := rapid.Bool().Draw(t, "outwards")
		m := w.in
		if out {
			m = w.out
		}
		m[shut] = true
		w.pass(30 * time.Second)
		got := w.diagnose()
		if everybody := shut.Port == Mesh || shut.Port == Gossip || shut.Port == GossipUDP; len(got) > 1 || len(got) == 0 && everybody {
			t.Fatalf("%v closed, out %v: %+v", shut, out, got)
		}
		for _, f := range got {
			// One server that one host cannot reach: nobody else may have tried it.
			alone := out && !f.Out && slices.Equal(f.From, []string{shut.Host})
			if f.Port != shut.Port || !alone && (f.Host != shut.Host || f.Out != out || f.Some) {
				t.Fatalf("%v closed, out %v: %+v", shut, out, got)
			}
		}
		delete(m, shut)
		w.pass(12 * time.Second)
		if f := w.diagnose(); f != nil {
			t.Fatalf("opened again: %+v", f)
		}
	})
}

// TestOnlyHostsWithClosedPortsAreReported closes any ports of any hosts. A host is blamed only if its own
// port is closed, or if no other host could have shown otherwise.
func TestOnlyHostsWithClosedPortsAreReported(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(rapid.IntRange(1, 12).Draw(t, "hosts"), 3)
		for range rapid.IntRange(0, 8).Draw(t, "changes") {
			shut := Try{rapid.SampledFrom(w.hosts).Draw(t, "host").Name, rapid.SampledFrom(allPorts).Draw(t, "port")}
			m := rapid.SampledFrom([]map[Try]bool{w.in, w.out}).Draw(t, "direction")
			m[shut] = !m[shut]
			w.pass(time.Duration(rapid.IntRange(0, 40).Draw(t, "seconds")) * time.Second)
		}
		w.pass(30 * time.Second)
		found := w.diagnose()
		for _, f := range found {
			cause := w.in[Try{f.Host, f.Port}]
			if f.Out {
				cause = w.out[Try{f.Host, f.Port}]
			}
			others := slices.ContainsFunc(f.From, func(h string) bool { return w.passes(h, f.Host, f.Port) })
			if !cause && (f.Out && f.Port != GossipUDP || others && !f.Out) {
				t.Fatalf("blamed: %+v\nin %v\nout %v", f, w.in, w.out)
			}
		}
		missed := 0
		for _, b := range w.books {
			missed += len(b.Result().Missed)
		}
		if missed > 0 != (len(found) > 0) {
			t.Fatalf("%d tries fail, found: %+v", missed, found)
		}
	})
}

// TestProbersAndProbeTargetsAgree checks both directions of the ring against each other.
func TestProbersAndProbeTargetsAgree(t *testing.T) {
	for n := range 20 {
		w := newWorld(n, 5)
		ring := NewProbeRing(w.hosts)
		for _, to := range w.hosts {
			for _, p := range allPorts {
				triers := ring.HostsProbing(Try{to.Name, p})
				for _, from := range w.hosts {
					if slices.Contains(triers, from.Name) != slices.Contains(ring.ProbeTargetsOf(from.Name), Try{to.Name, p}) {
						t.Fatalf("%d hosts: %s tries %s of %s, or not; triers: %v", n, from.Name, p, to.Name, triers)
					}
				}
			}
		}
	}
}

// TestProbeRateIsIndependentOfMeshSize bounds the tries of a host and minute, in meshes of any size.
func TestProbeRateIsIndependentOfMeshSize(t *testing.T) {
	tiertest.Slow(t, "simulates large meshes")
	for _, n := range []int{3, 10, 300} {
		w := newWorld(n, 5)
		w.pass(time.Minute)
		w.tried = 0
		w.pass(time.Minute)
		if each := w.tried / n; each > 40 {
			t.Errorf("%d hosts, all well: %d tries a host and minute", n, each)
		}
		for _, h := range w.hosts {
			for _, p := range allPorts {
				w.in[Try{h.Name, p}] = true
			}
		}
		w.pass(time.Minute)
		w.tried = 0
		w.pass(time.Minute)
		if each := w.tried / n; each > 120 {
			t.Errorf("%d hosts, all closed: %d tries a host and minute", n, each)
		}
	}
}

func TestBlockedPortWarnings(t *testing.T) {
	number := func(_ string, p Port) int {
		return map[Port]int{Mesh: 7947, Gossip: 7946, GossipUDP: 7946, NATS: 4222, Cluster: 6222}[p]
	}
	got := BlockedPortWarnings([]Finding{
		{Host: "box2", Port: Mesh, From: []string{"box1", "box3"}},
		{Host: "box2", Port: Gossip, From: []string{"box1"}},
		{Host: "box2", Port: GossipUDP, From: []string{"box1"}},
		{Host: "box3", Port: NATS, Out: true, From: []string{"box1"}},
		{Host: "box4", Port: GossipUDP, From: []string{"box1", "box2"}},
		{Host: "box4", Port: Cluster, Some: true, From: []string{"box1"}},
	}, number)
	want := map[string][]string{
		"box2": {"box2 cannot be reached at ports 7946 (TCP and UDP), 7947 (TCP) from box1, box3: open them in its firewall"},
		"box3": {"box3 cannot reach port 4222 (TCP) of box1: let its firewall pass what goes out to it"},
		"box4": {
			"box4 cannot be reached at port 7946 (UDP) from box1, box2: open it in its firewall",
			"box4 cannot be reached at port 6222 (TCP) from box1, although other hosts reach it: check the firewalls between them",
		},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestSuccessfulProbesAreBatched(t *testing.T) {
	var b PortProbeTracker
	var list []Try
	var rounds []int
	begun := time.Now()
	for now := begun; now.Sub(begun) < time.Minute; now = now.Add(time.Second) {
		if len(list) < 3 { // hosts join a second apart
			list = append(list, Try{Host: fmt.Sprint("h", len(list)), Port: Mesh})
		}
		due := b.DueTargets(list, now)
		for _, try := range due {
			b.RecordProbeResult(try, true, now)
		}
		if len(due) > 0 {
			rounds = append(rounds, len(due))
		}
	}
	if want := []int{1, 1, 1, 3, 3}; !slices.Equal(rounds, want) {
		t.Errorf("tries in each round: %v, want %v", rounds, want)
	}
}
