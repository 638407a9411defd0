package gossip

import (
	"maps"
	"math/rand/v2"
	"testing"
	"time"
)

// In whichever order announcements arrive, each host has its latest phase, and no other.
func TestLatestAnnouncedActionPhaseWinsInAnyOrder(t *testing.T) {
	now := time.Now()
	said := []struct {
		host  uint64
		phase uint8
	}{{1, 1}, {2, 1}, {1, 3}, {2, 0}, {1, 1}, {1, 4}}
	for seed := range uint64(50) {
		w := pendingActions{announced: map[uint64]map[uint64]time.Time{}}
		w.recordAnnouncement(1, []pendingAction{{hostHash("rule"), now}, {actionProgressHash("other", 2), now}}, now)
		for _, i := range rand.New(rand.NewPCG(seed, 1)).Perm(len(said)) {
			at := now.Add(time.Duration(i-len(said)) * 3 * time.Second)
			w.recordAnnouncement(said[i].host, []pendingAction{{actionProgressHash("rule", said[i].phase), at}}, now)
		}

		if got := w.actionProgressByHost(actionProgressHash("rule", 0), now.Add(-PendingFor)); !maps.Equal(got, map[uint64]uint8{1: 4, 2: 0}) {
			t.Errorf("seed %d: %v", seed, got)
		}
		if got := w.actionProgressByHost(actionProgressHash("rule", 0), now.Add(-5*time.Second)); !maps.Equal(got, map[uint64]uint8{1: 4}) {
			t.Errorf("seed %d, without the expired: %v", seed, got)
		}
		if len(w.hostsThatAnnouncedAction(hostHash("rule"), now.Add(-PendingFor))) != 1 {
			t.Errorf("seed %d: a phase has replaced the plain name", seed)
		}
	}
}
