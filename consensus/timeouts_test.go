package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestRaftTimeoutsAreStretchedOnACPUStarvedServer(t *testing.T) {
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

func TestOnlyVoterLeadsAtOnceAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		if err := r.found("h1").end(); err != nil {
			t.Fatal(err)
		}
		node := r.start("h1").node
		eventually(t, 500*time.Millisecond, "it leads", func() bool { return node.Status().Leader })
		if got, want := node.raft.Load().ReloadableConfig().HeartbeatTimeout, raft.DefaultConfig().HeartbeatTimeout; got != want {
			t.Errorf("its heartbeat timeout is %s, want %s", got, want)
		}
	})
}
