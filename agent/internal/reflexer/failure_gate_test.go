package reflexer

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// TestActionsPauseWhileTooManyHostsLookDead: a host judges by the share of hosts that look alive whether the fault may be its
// own. Its failure gate reopens only after a calm period.
func TestActionsPauseWhileTooManyHostsLookDead(t *testing.T) {
	var c massFailureGate
	now := time.Now()
	at := func(d time.Duration, alive, known int) bool { return c.updateAndCheckBlocked(alive, known, now.Add(d)) }
	if at(0, 1, 1) {
		t.Error("a mesh of one is shut")
	}
	c.setMeshSize(5, now)
	for _, step := range []struct {
		at           time.Duration
		alive, known int
		want         bool
	}{
		{0, 5, 5, false},
		{time.Second, 4, 5, false},    // one of five is within the bound
		{2 * time.Second, 3, 5, true}, // two are 40 %
		{3 * time.Second, 5, 5, true}, // healthy, but not for long enough
		{100 * time.Second, 5, 5, true},
		{110 * time.Second, 3, 5, true},
		{120 * time.Second, 5, 5, true}, // calm from here on
		{239 * time.Second, 4, 5, true},
		{241 * time.Second, 4, 5, false},
		{250 * time.Second, 1, 1, true}, // restarted alone: the roster has five
		{meshSizeTTL + time.Second, 1, 1, true},
		{meshSizeTTL + 3*time.Minute, 1, 1, false}, // the roster is unknown; no permit is given either
	} {
		if got := at(step.at, step.alive, step.known); got != step.want {
			t.Errorf("%s: %d of %d alive: shut %t", step.at, step.alive, step.known, got)
		}
	}
}

type gossiped []gossip.Member

func (g gossiped) Members() []gossip.Member { return g }
func (gossiped) Changed() <-chan struct{}   { return nil }

// Gossip calls a removed host failed for a day.
func TestRemovedHostsDoNotCountAsFailed(t *testing.T) {
	var pool gossiped
	for _, id := range []string{"a", "b", "c", "d", "e"} {
		pool = append(pool, gossip.Member{Status: gossip.StatusFailed, Tags: map[string]string{mesh.TagHostID: id}})
	}
	pool[0].Status, pool[1].Status = gossip.StatusAlive, gossip.StatusAlive
	removed, now := map[string]bool{}, time.Now()
	c := massFailureGate{pool: pool, revoked: func(id string) bool { return removed[id] }}
	c.setMeshSize(5, now)
	for _, id := range []string{"c", "d"} {
		if !c.blocksMeshWideActions(now) {
			t.Errorf("open before %s is removed", id)
		}
		removed[id] = true
	}
	if c.blocksMeshWideActions(now) {
		t.Error("shut with one failed host of three")
	}
}
