package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestTimeoutsOfAStarvedServer(t *testing.T) {
	for _, ledLast := range []bool{false, true} {
		c := Config{}
		c.applyDefaults()
		rc := c.raftConfig("id")
		follower, candidate := rc.HeartbeatTimeout, rc.ElectionTimeout
		rc.HeartbeatTimeout, rc.ElectionTimeout = c.scaledRaftTimeouts(8, ledLast)
		if !ledLast {
			follower *= 8
		}
		if err := raft.ValidateConfig(rc); err != nil || rc.HeartbeatTimeout != follower || rc.ElectionTimeout != 8*candidate {
			t.Errorf("led last: %t: a follower waits %s and a candidate %s: %v", ledLast, rc.HeartbeatTimeout, rc.ElectionTimeout, err)
		}
	}
}
