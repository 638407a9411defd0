package integration

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// story holds the sequence numbers of each host's events, sorted and without duplicates.
type story map[string][]uint64

func (s story) add(t *testing.T, line []byte) {
	var e struct {
		Source string `json:"source"`
		Seq    uint64 `json:"seq"`
	}
	if err := json.Unmarshal(line, &e); err != nil {
		t.Fatalf("event %q: %v", line, err)
	}
	s[e.Source] = append(s[e.Source], e.Seq)
}

func (s story) tidy() story {
	for host, seqs := range s {
		slices.Sort(seqs)
		s[host] = slices.Compact(seqs)
	}
	return s
}

// recorded returns the events in the recorders of all hosts.
func recorded(t *testing.T, h *rig.Host) story {
	t.Helper()
	out := story{}
	for line := range strings.Lines(h.Must("events", "--since", "1h", "-o", "json")) {
		out.add(t, []byte(line))
	}
	return out.tidy()
}

// heard returns the events in a subscriber's log.
func heard(t *testing.T, path string) story {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	out := story{}
	for line := range strings.Lines(string(b)) {
		if strings.HasPrefix(line, "{") && strings.HasSuffix(line, "\n") { // the last line may be incomplete
			out.add(t, []byte(line))
		}
	}
	return out.tidy()
}

// missing returns an error if an event of all is not in s.
func (s story) missing(all story) error {
	for host, seqs := range all {
		for _, seq := range seqs {
			if _, ok := slices.BinarySearch(s[host], seq); !ok {
				return fmt.Errorf("event %d of %s was not heard (%d of %d were)", seq, host, len(s[host]), len(seqs))
			}
		}
	}
	return nil
}

func (s story) gapless(t *testing.T) {
	t.Helper()
	for host, seqs := range s {
		if seqs[0] != 1 || seqs[len(seqs)-1] != uint64(len(seqs)) {
			t.Errorf("%s: %d events from %d to %d: some are missing", host, len(seqs), seqs[0], seqs[len(seqs)-1])
		}
	}
}

// startHelper runs this test binary as one of its helpers on a host.
func startHelper(t *testing.T, h *rig.Host, name, log, addr string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return h.Start([]string{"GANGLION_TEST_HELPER=" + name, "GANGLION_TEST_ADDR=" + addr}, log, self)
}

// NATS is gone for a minute while things happen: afterwards the recorders and a
// subscriber that was there before have every event, and no workload noticed.
func TestOneMinuteNATSOutageLosesNoEventAndAffectsNoApp(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 3)
	h := r.Hosts[0]
	url := "nats://" + h.Addr + ":4333"
	server := startHelper(t, h, "nats", "nats.log", h.Addr)
	startHelper(t, h, "subscribe", "heard.log", url)
	r.Start("--nats", url)
	log := filepath.Join(h.Dir, "heard.log")
	h.Must("apply", h.File("web.hcl", sleepers("web", 6)))
	before, _ := awaitReady(t, h, "web", 6)
	rig.Await(t, func() error { return heard(t, log).missing(recorded(t, h)) })

	server.Process.Kill()
	server.Wait()
	gone := time.Now()
	h.Must("apply", h.File("more.hcl", sleepers("more", 3)))
	killed := before.Copies[0]
	if err := syscall.Kill(killed.Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitReady(t, h, "web", 6)
	r.Hosts[1].Kill() // an agent restarts meanwhile
	r.Hosts[1].StartAgent("--nats", url)
	h.Must("delete", "more", "--yes")
	time.Sleep(time.Until(gone.Add(time.Minute))) // the minute that is promised

	startHelper(t, h, "nats", "nats.log", h.Addr)
	rig.Await(t, func() error { return heard(t, log).missing(recorded(t, h)) })
	recorded(t, h).gapless(t)
	heard(t, log).gapless(t)
	after, _ := awaitReady(t, h, "web", 6)
	for i, c := range before.Copies {
		if a := after.Copies[i]; a.ID != killed.ID && (a.Pid != c.Pid || a.Host != c.Host) {
			t.Errorf("copy %s noticed: pid %d on %s, then %d on %s", c.ID, c.Pid, c.Host, a.Pid, a.Host)
		}
	}
}

// Any NATS client receives the mesh's events at the first address that ganglion nats prints,
// also on a host that has no server.
func TestAnyNATSClientReceivesEvents(t *testing.T) {
	t.Parallel()
	r := startMesh(t, 5, 3)
	for _, h := range r.Hosts { // the start of a host's own server disconnects earlier subscribers
		rig.Await(t, func() error {
			if out := h.Must("nats"); strings.Count(out, "nats://") < 1+3 {
				return fmt.Errorf("%s knows of too few servers: %s", h.Name, out)
			}
			return nil
		})
	}
	for _, h := range r.Hosts {
		hears(t, h, firstNATS(h))
	}
	plain := slices.DeleteFunc(slices.Clone(r.Hosts), votersOf(t, r.Hosts[0]))
	if len(plain) != 2 {
		t.Fatalf("%d hosts without a vote, want 2", len(plain))
	}
	h := plain[0]
	awaitRoutes(t, r.Hosts)
	h.Must("apply", h.File("web.hcl", sleepers("web", 5)))
	for _, h := range r.Hosts {
		awaitHeard(t, h, "intent.applied", "app.placed", "app.started", "app.ready")
	}
}

// A server that is bound to one address serves events there and on loopback.
func TestNATSBoundToOneAddress(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	h := r.Hosts[0]
	r.Start("--bind", h.Addr)
	rig.Await(t, func() error {
		if out := h.Must("nats"); strings.Count(out, "nats://") != 2 {
			return fmt.Errorf("nats prints %s", out)
		}
		return nil
	})
	for i, url := range strings.Fields(h.Must("nats")) {
		hears(t, h, url)
		h.Must("mesh", "set", fmt.Sprintf("rebalance=%d/10m", i+1))
		awaitHeard(t, h, "mesh.changed")
		os.Remove(filepath.Join(h.Dir, "heard.log"))
	}
}

// firstNATS returns the first address that ganglion nats prints, as a script would use it.
func firstNATS(h *rig.Host) string {
	url, _, _ := strings.Cut(h.Must("nats"), "\n")
	return url
}

// hears starts a NATS client and waits until it has subscribed at url. The client misses
// earlier events.
func hears(t *testing.T, h *rig.Host, url string) {
	t.Helper()
	startHelper(t, h, "subscribe", "heard.log", url)
	rig.Await(t, func() error {
		if b, _ := os.ReadFile(filepath.Join(h.Dir, "heard.log")); !strings.Contains(string(b), "subscribed") {
			return fmt.Errorf("%s is not subscribed at %s: %s", h.Name, url, b)
		}
		return nil
	})
}

// awaitRoutes causes events until all hosts receive one. Servers do not forward events that
// were published before their routes were up.
func awaitRoutes(t *testing.T, hosts []*rig.Host) {
	t.Helper()
	n := 0
	rig.Await(t, func() error {
		n++
		hosts[0].Must("mesh", "set", fmt.Sprintf("rebalance=%d/10m", 1+n%1000))
		for _, h := range hosts {
			if err := unheard(h, "mesh.changed"); err != nil {
				return err
			}
		}
		return nil
	})
}

func awaitHeard(t *testing.T, h *rig.Host, types ...string) {
	t.Helper()
	rig.Await(t, func() error { return unheard(h, types...) })
}

// unheard returns an error if the subscriber on a host has not received one of the types.
func unheard(h *rig.Host, types ...string) error {
	b, _ := os.ReadFile(filepath.Join(h.Dir, "heard.log"))
	for _, want := range types {
		if !strings.Contains(string(b), "dev.ganglion."+want) {
			return fmt.Errorf("on %s %s was not heard, but this: %.2000s", h.Name, want, b)
		}
	}
	return nil
}

// heardSince returns an error unless the subscriber has events of all hosts after since.
func heardSince(h *rig.Host, since time.Time, hosts int) error {
	b, err := os.ReadFile(filepath.Join(h.Dir, "heard.log"))
	if err != nil {
		return err
	}
	from := map[string]bool{}
	for line := range strings.Lines(string(b)) {
		var e struct {
			Source string    `json:"source"`
			Time   time.Time `json:"time"`
		}
		if json.Unmarshal([]byte(line), &e) == nil && e.Time.After(since) {
			from[e.Source] = true
		}
	}
	if len(from) != hosts {
		return fmt.Errorf("on %s events are heard of %v only", h.Name, slices.Sorted(maps.Keys(from)))
	}
	return nil
}
