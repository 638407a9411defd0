package gossip

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func newWishTable(hosts int) *vitalsTable {
	t := newVitalsTable("me", func() {})
	t.hosts.Store(int64(hosts))
	return t
}

// said returns the message in which a host announces pending actions.
func said(host string, at time.Time, names ...string) []byte {
	c := &pendingBroadcast{host: hostHash(host)}
	for _, n := range names {
		c.list = append(c.list, pendingAction{hostHash(n), at})
	}
	return c.Message()[1:]
}

// TestHostThatGossipsAPendingActionIsCountedOnceAndForAMinute: each host counts once per action name, for a minute, however often and by
// whichever host its announcement is relayed.
func TestHostThatGossipsAPendingActionIsCountedOnceAndForAMinute(t *testing.T) {
	tab := newWishTable(5)
	w, now := &tab.pending, time.Now()
	hear := func(host string, age time.Duration, names ...string) {
		t.Helper()
		if err := w.handleMessage(said(host, now.Add(-age), names...), tab.self, now); err != nil {
			t.Fatal(err)
		}
	}
	count := func(name string, at time.Time) int {
		return len(w.hostsThatAnnouncedAction(hostHash(name), at.Add(-PendingFor)))
	}
	hear("a", 0, "flee", "heal")
	hear("a", 0, "flee")
	hear("b", 30*time.Second, "flee")
	hear("c", 2*time.Minute, "flee") // too old
	hear("me", 0, "flee")            // this host's own announcement, relayed back
	if got := [2]int{count("flee", now), count("heal", now)}; got != [2]int{2, 1} {
		t.Errorf("flee is wished by %d, heal by %d", got[0], got[1])
	}
	if got := count("flee", now.Add(31*time.Second)); got != 1 {
		t.Errorf("half a minute later: %d", got)
	}
	if got := count("flee", now.Add(PendingFor)); got != 0 {
		t.Errorf("a minute later: %d", got)
	}
	hear("b", 0, "flee")
	if got := count("flee", now.Add(31*time.Second)); got != 2 {
		t.Errorf("wished again: %d", got)
	}
}

// TestPendingActionsAreNotRelayedForEver: a known announcement is not relayed again, although rounding makes
// it slightly younger at each hop.
func TestPendingActionsAreNotRelayedForEver(t *testing.T) {
	tab := newWishTable(5)
	now := time.Now()
	queued := func() int { return tab.pending.queue.NumQueued() }
	for i, want := range []int{1, 0, 0, 1} {
		at := now.Add(time.Duration(i) * ageUnit)
		if i == 3 {
			at = now.Add(10 * time.Second)
		}
		tab.pending.queue = newBroadcastQueue(func() int { return 5 })
		if err := tab.pending.handleMessage(said("a", at, "flee"), tab.self, at); err != nil || queued() != want {
			t.Errorf("message %d: %d passed on, want %d; %v", i, queued(), want, err)
		}
	}
}

// TestGossipStoresABoundedNumberOfActionAnnouncements: a holder of the key can make a host store only a bounded number of
// pending actions, each for at most a minute.
func TestGossipStoresABoundedNumberOfActionAnnouncements(t *testing.T) {
	tab := newWishTable(5)
	w, now := &tab.pending, time.Now()
	for i := range 3 * maxTrackedActions {
		for h := range 2 {
			if err := w.handleMessage(said(fmt.Sprintf("h%d", h), now, fmt.Sprintf("rule-%d", i)), tab.self, now); err != nil {
				t.Fatal(err)
			}
		}
	}
	for h := range 3 * MaxPendingHosts {
		if err := w.handleMessage(said(fmt.Sprintf("h%d", h), now, "rule-0"), tab.self, now); err != nil {
			t.Fatal(err)
		}
	}
	if len(w.announced) > maxTrackedActions || len(w.announced[hostHash("rule-0")]) > MaxPendingHosts {
		t.Errorf("%d names, %d hosts of one", len(w.announced), len(w.announced[hostHash("rule-0")]))
	}
	later := now.Add(PendingFor)
	if err := w.handleMessage(said("a", later, "new"), tab.self, later); err != nil || len(w.announced) != 1 {
		t.Errorf("%d names a minute later, %v", len(w.announced), err)
	}
	var many []string
	for i := range maxPerMessage {
		many = append(many, fmt.Sprintf("rule-%d", i))
	}
	if size := len(said("a", now, many...)); size > 400 {
		t.Errorf("a message has %d bytes", size)
	}
}

// TestFullTableOfHostsWaitingToActIsIndependentOfArrivalOrder: with too many announcing hosts, every host keeps those
// with the lowest hashes, whatever the order of arrival. All hosts thus agree which one acts
// next. Expired announcements displace no host.
func TestFullTableOfHostsWaitingToActIsIndependentOfArrivalOrder(t *testing.T) {
	now := time.Now()
	var want []uint64
	for i := range 3 * MaxPendingHosts {
		want = append(want, hostHash(fmt.Sprintf("h%d", i)))
	}
	slices.Sort(want)
	want = want[:MaxPendingHosts]
	for _, seed := range tiertest.Seeds(t, 20) {
		tab := newWishTable(100)
		for i := range MaxPendingHosts {
			if err := tab.pending.handleMessage(said(fmt.Sprintf("old%d", i), now.Add(-PendingFor+time.Second), "web"), tab.self, now); err != nil {
				t.Fatal(err)
			}
		}
		at := now.Add(2 * time.Second)
		for _, i := range rand.New(rand.NewPCG(seed, 1)).Perm(3 * MaxPendingHosts) {
			if err := tab.pending.handleMessage(said(fmt.Sprintf("h%d", i), at, "web"), tab.self, at); err != nil {
				t.Fatal(err)
			}
		}
		got := tab.pending.hostsThatAnnouncedAction(hostHash("web"), at.Add(-PendingFor))
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("seed %d: remembers %d, want %d", seed, got, want)
		}
	}
}

func TestDecodePendingRejectsBadInput(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := rapid.SliceOfN(rapid.Byte(), 0, 600).Draw(t, "bytes")
		if len(b) > 0 && rapid.Bool().Draw(t, "version") {
			b[0] = pendingVersion
		}
		now := time.Now()
		host, list, err := decodeActionAnnouncement(b, now)
		if err != nil {
			return
		}
		if again := (&pendingBroadcast{host, list}).Message(); len(again) != len(b)+1 || len(list) > maxPerMessage {
			t.Fatalf("%d bytes are %d wishes, and %d bytes again", len(b), len(list), len(again))
		}
	})
}

// TestAnnouncedReflexActionsReachAllHostsByGossip: each host learns of enough others within the two seconds that it
// waits before a mesh-wide action. An idle mesh announces nothing.
func TestAnnouncedReflexActionsReachAllHostsByGossip(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		for _, h := range hosts {
			if n := h.table.pending.queue.NumQueued(); n != 0 {
				t.Errorf("%d pending actions wait in an idle mesh", n)
			}
		}
		heard := func(least int) func() bool {
			return func() bool {
				for _, h := range hosts {
					if h.CountHostsWaitingToAct("flee") < least {
						return false
					}
				}
				return true
			}
		}
		// Gossip picks its peers at random, so an announcement can miss a host. Callers repeat it.
		repeated := 0
		spread := func(what string, announce func(), ok func() bool) {
			for range 3 {
				announce()
				if pass(2 * time.Second); ok() {
					return
				}
				repeated++
				pass(8 * time.Second)
			}
			m.t.Fatalf("not after three announcements: %s", what)
		}
		for range 10 {
			spread("each host to know of all others", func() {
				for _, h := range hosts {
					h.AnnouncePendingActions([]string{"flee", "other"})
				}
			}, heard(4))
			pass(PendingFor)
			if heard(1)() {
				t.Error("pending actions outlive their minute")
			}
		}
		var many []string
		for i := range 100 {
			many = append(many, fmt.Sprintf("heal-%d", i))
		}
		spread("all of many actions to be heard", func() {
			hosts[0].AnnouncePendingActions(many)
			hosts[0].AnnouncePendingActions([]string{"apart"})
		}, func() bool {
			return !slices.ContainsFunc(append(many, "apart"), func(name string) bool { return hosts[1].CountHostsWaitingToAct(name) != 1 })
		})
		spread("the others to know of one", func() { hosts[0].AnnouncePendingActions([]string{"flee"}) }, func() bool {
			return hosts[1].CountHostsWaitingToAct("flee") == 1 && hosts[4].CountHostsWaitingToAct("flee") == 1 && hosts[0].CountHostsWaitingToAct("flee") == 0
		})
		if repeated > 3 {
			t.Errorf("%d of 12 announcements had to be repeated", repeated)
		}
	})
}
