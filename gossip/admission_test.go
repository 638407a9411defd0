package gossip

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/serf/serf"
)

// Two meshes with one key, the newcomer's seeds pointing at the wrong one.
func TestAnotherMeshIsRefused(t *testing.T) {
	inMesh(t, func(m *mesh) {
		ours := m.five()
		cfg := m.config(9, 1, 2, 3)
		cfg.MeshID, cfg.Name = "mesh-b", "h9"
		stranger := m.start(cfg)
		stranger.PublishVitals(Vitals{Bits: 9})
		for range 300 {
			pass(time.Second)
			if len(stranger.Members()) != 1 || !allSee(ours, StatusAlive, "h1", "h2", "h3", "h4", "h5") {
				t.Fatal("two meshes have met")
			}
		}
		if _, _, ok := ours[0].Vitals("h9"); ok {
			t.Error("vitals crossed between meshes")
		}
		joined, err := stranger.JoinState()
		if joined || err == nil || !strings.Contains(err.Error(), "another mesh") {
			t.Errorf("the stranger learns: %v, %v", joined, err)
		}
	})
}

func TestHostWithTheWrongGossipKeyCannotJoin(t *testing.T) {
	inMesh(t, func(m *mesh) {
		ours := m.five()
		cfg := m.config(9, 1)
		cfg.Key = slices.Repeat([]byte{8}, 32)
		stranger := m.start(cfg)
		pass(time.Minute)
		if len(stranger.Members()) != 1 || len(ours[0].Members()) != 5 {
			t.Error("a host without the key was let in")
		}
		if joined, err := stranger.JoinState(); joined || err == nil {
			t.Errorf("the stranger learns: %v, %v", joined, err)
		}
	})
}

// A second h3 asks to join. Only the newcomer is refused, and it learns the reason and the
// address of the first h3. No host's view of the first h3 changes.
func TestNewcomerWithADuplicateNameIsRefused(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		before := hosts[0].Members()
		cfg := m.config(9, 1, 3) // one seed is the host with the same name
		cfg.Name = "h3"
		second := m.start(cfg)
		m.within(time.Second, "the newcomer hears why", func() bool { return second.NameConflict() != nil })

		var c *ConflictError
		if err := <-second.WatchNameConflicts(); !errors.As(err, &c) || !c.Refused || c.Addr != addr(3) {
			t.Errorf("the newcomer hears %v", err)
		}
		if joined, err := second.JoinState(); joined || !errors.As(err, &c) {
			t.Errorf("the newcomer's state: %v, %v", joined, err)
		}
		for range 120 {
			pass(time.Second)
			if len(second.Members()) != 1 || !allSee(hosts, StatusAlive, "h1", "h2", "h3", "h4", "h5") {
				t.Fatal("a duplicate name had an effect")
			}
		}
		if after := hosts[0].Members(); after[2].Addr != "10.0.0.3" || !after[2].Since.Equal(before[2].Since) {
			t.Errorf("h3 was %+v, is %+v", before[2], after[2])
		}
		if err := hosts[2].NameConflict(); !errors.As(err, &c) || c.Refused || c.Addr != addr(9) {
			t.Errorf("the running host hears %v", err)
		}

		// Neither a stop nor a leave of the second h3 may affect the first.
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := second.Leave(ctx); err != nil {
			t.Error(err)
		}
		second.stop()
		pass(30 * time.Second)
		if !allSee(hosts, StatusAlive, "h1", "h2", "h3", "h4", "h5") {
			t.Error("the end of a refused host had an effect")
		}
	})
}

// The name of a dead host becomes free automatically, for example for the same host at a new
// address.
func TestNameOfADeadHostCanBeReused(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		hosts[2].stop()
		cfg := m.config(9, 1)
		cfg.Name = "h3"
		moved := m.start(cfg)
		took := m.within(2*time.Minute, "all see h3 at its new address", func() bool {
			return len(moved.Members()) >= 4 && !slices.ContainsFunc(hosts[:2], func(h *host) bool {
				m := h.Members()[2]
				return m.Status != StatusAlive || m.Addr != "10.0.0.9"
			})
		})
		t.Logf("took %v", took)
		if joined, err := moved.JoinState(); !joined || err != nil {
			t.Errorf("state after joining: %v, %v", joined, err)
		}
	})
}

// The label rejects foreign packets; the delegates keep foreign hosts out of the member list.
func TestForeignPacketsAndHostsAreKeptOut(t *testing.T) {
	var conflict string
	a := &memberAdmissionCheck{name: "h1", mesh: "mesh-a", self: addrPort(net.IPv4(10, 0, 0, 1), 7946), onConflict: func(s string) { conflict = s }}
	member := func(name, mesh, ip string, status serf.MemberStatus) *serf.Member {
		return &serf.Member{Name: name, Addr: net.ParseIP(ip), Port: 7946, Tags: map[string]string{"mesh": mesh}, Status: status}
	}
	good := member("h2", "mesh-a", "10.0.0.2", serf.StatusNone)
	cases := []struct {
		what     string
		m        *serf.Member
		refused  bool
		conflict string
	}{
		{"another host", good, false, ""},
		{"another mesh", member("h2", "mesh-b", "10.0.0.2", serf.StatusNone), true, ""},
		{"no mesh", &serf.Member{Name: "h2", Addr: net.IPv4(10, 0, 0, 2), Port: 7946}, true, ""},
		{"itself", member("h1", "mesh-a", "10.0.0.1", serf.StatusNone), false, ""},
		{"its name elsewhere", member("h1", "mesh-a", "10.0.0.7", serf.StatusNone), true, "10.0.0.7:7946"},
		{"its name elsewhere, left", member("h1", "mesh-a", "10.0.0.7", serf.StatusLeft), false, ""},
		{"a name against the rules", member("H2/../..", "mesh-a", "10.0.0.2", serf.StatusNone), true, ""},
		{"a name of 300 bytes", member(strings.Repeat("a", 300), "mesh-a", "10.0.0.2", serf.StatusNone), true, ""},
		{"no name", member("", "mesh-a", "10.0.0.2", serf.StatusNone), true, ""},
	}
	for _, c := range cases {
		conflict = ""
		if err := a.NotifyMerge([]*serf.Member{good, c.m}); (err != nil) != c.refused || conflict != c.conflict {
			t.Errorf("%s: %v, conflict %q", c.what, err, conflict)
		}
	}
}

func TestLatestHostNameConflictIsReportedUntilItExpires(t *testing.T) {
	c := conflictTracker{ch: make(chan error, 1)}
	now := time.Now()
	first, second := &ConflictError{Addr: "a", Refused: true}, &ConflictError{Addr: "b", Refused: true}
	if !c.record(first, now) || c.record(first, now) || !c.record(second, now) {
		t.Error("what is new is told wrongly")
	}
	if got := <-c.ch; !errors.Is(got, second) {
		t.Errorf("waiting is %v", got)
	}
	if c.current(now.Add(conflictRetention+1)) != nil {
		t.Error("an old conflict is not forgotten")
	}
	if !c.record(second, now.Add(conflictRetention+1)) {
		t.Error("a conflict that came back is no news")
	}
	c.clearRefusal()
	if c.current(now) != nil {
		t.Error("a refusal outlives joining")
	}
}
