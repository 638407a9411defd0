package mesh

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/gossip"
)

// TestHangingLeaderIsAskedLast: gossip shows a hung leader as alive for a while, and each
// request to it uses up a report's whole timeout.
func TestHangingLeaderIsAskedLast(t *testing.T) {
	var members []gossip.Member
	for _, name := range []string{"h1", "h2", "h3", "h4"} {
		m := gossip.Member{Name: name, Status: gossip.StatusAlive, Tags: map[string]string{TagMesh: name + ":1"}}
		if name != "h4" {
			m.Tags[TagRaftID] = name
		}
		members = append(members, m)
	}
	c := &LeaderHint{}
	c.Set("h1:1")
	if got := c.guessLeaders(members, "h4:1"); !slices.Equal(got, []string{"h1:1", "h2:1", "h3:1"}) {
		t.Errorf("h1 led: %v", got)
	}
	c.MarkNotLeader("h1:1")
	if got := c.guessLeaders(members, "h4:1"); !slices.Equal(got, []string{"h2:1", "h3:1", "h1:1"}) {
		t.Errorf("h1 hangs: %v", got)
	}
	c.MarkNotLeader("h2:1")
	if got := c.guessLeaders(members, "h4:1"); !slices.Equal(got, []string{"h3:1", "h1:1", "h2:1"}) {
		t.Errorf("h2 does not lead: %v", got)
	}
	c.Set("h1:1")
	c.MarkNotLeader("h3:1")
	if got := c.guessLeaders(members, "h4:1"); !slices.Equal(got, []string{"h1:1", "h2:1", "h3:1"}) {
		t.Errorf("h1 leads again: %v", got)
	}
}
