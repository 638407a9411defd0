package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// atEachPhase runs f on a mesh of three, at each moment between two repeats of an append.
func atEachPhase(t *testing.T, f func(t *testing.T, r *rig, leader, follower *rigHost)) {
	for offset := time.Duration(0); offset < commitTimeout; offset += commitTimeout / 12 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			leader := r.mesh(3)
			follower := r.hosts["h2"]
			if follower == leader {
				follower = r.hosts["h3"]
			}
			time.Sleep(5*time.Second + offset)
			f(t, r, leader, follower)
		})
	}
}

func TestFollowerAppliesAWriteWithinOneHeartbeat(t *testing.T) {
	atEachPhase(t, func(t *testing.T, _ *rig, leader, follower *rigHost) {
		mustPut(t, leader.node, "k", "v")
		eventually(t, heartbeatInterval+100*time.Millisecond, "applied by the follower", func() bool { return get(follower.node, "k") == "v" })
	})
}

func TestMissedEntryIsSentAgainWithinASecond(t *testing.T) {
	atEachPhase(t, func(t *testing.T, r *rig, leader, follower *rigHost) {
		if err := follower.end(); err != nil {
			t.Fatal(err)
		}
		mustPut(t, leader.node, "k", "v")
		time.Sleep(50 * time.Millisecond)
		r.start(follower.name)
		eventually(t, time.Second, "applied by the follower", func() bool { return get(follower.node, "k") == "v" })
	})
}

func TestIdleLeaderSendsOneCallPerHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.mesh(3)
		time.Sleep(5 * time.Second)
		before := r.net.Calls()
		time.Sleep(time.Minute)
		if calls, most := r.net.Calls()-before, 2*int(time.Minute/heartbeatInterval+time.Minute/commitTimeout); calls > most {
			t.Errorf("%d calls in a minute, want at most %d", calls, most)
		}
	})
}
