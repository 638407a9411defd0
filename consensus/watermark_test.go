package consensus

import (
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// watermarkRig is a mesh whose logs are files, and its hosts, the leader first.
func watermarkRig(t *testing.T, voters int) (*rig, []*rigHost) {
	r := newRig(t)
	r.tune = func(c *Config) { c.Store, c.Watermark = nil, c.Dir+".json" }
	hosts := []*rigHost{r.mesh(voters)}
	for _, h := range r.hosts {
		if h != hosts[0] {
			hosts = append(hosts, h)
		}
	}
	return r, hosts
}

func mustEnd(t *testing.T, hosts ...*rigHost) {
	t.Helper()
	for _, h := range hosts {
		if err := h.end(); err != nil {
			t.Fatal(err)
		}
	}
}

// backUp copies the directory of a server, and returns a function that puts the copy back.
func (r *rig) backUp(h *rigHost) (putBack func()) {
	mustEnd(r.t, h)
	backup := copyServer(r.t, h.dir)
	r.start(h.name)
	return func() {
		if err := os.RemoveAll(h.dir); err != nil {
			r.t.Fatal(err)
		}
		if err := os.CopyFS(h.dir, os.DirFS(backup)); err != nil {
			r.t.Fatal(err)
		}
	}
}

// A voter with a log from a backup must not help a lagging voter to forget a write. The
// lagging voter and the current one keep their votes.
func TestVoterWhoseLogWasRestoredFromABackupDoesNotVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, hosts := watermarkRig(t, 3)
		leader, lagging, restored := hosts[0], hosts[1], hosts[2]
		mustPut(t, leader.node, "k", "old")
		time.Sleep(2 * watermarkEvery)
		putBack := r.backUp(restored)
		mustEnd(t, lagging)
		mustPut(t, r.leader().node, "k", "acknowledged")
		time.Sleep(2 * watermarkEvery)
		mustEnd(t, restored, leader)

		r.start(lagging.name)
		for range 2 { // a second attempt is refused as well
			mustEnd(t, restored)
			putBack()
			r.start(restored.name)
			time.Sleep(20 * time.Second)
			if lagging.node.Status().Leader || restored.node.Status().Leader {
				t.Fatal("a leader was elected that lacks an acknowledged write")
			}
		}
		r.start(leader.name)
		r.tendUntil(2*time.Minute, "it is admitted anew", func(p VoterPlan) bool {
			return p.Voters == 3 && get(restored.node, "k") == "acknowledged"
		})
	})
}

func TestRaftLogFromABackupIsUsedAsLastResort(t *testing.T) {
	for name, voters := range map[string]int{"the only voter": 1, "all voters, without their watermarks": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, hosts := watermarkRig(t, voters)
				mustPut(t, hosts[0].node, "k", "old")
				var putBack []func()
				for _, h := range hosts {
					putBack = append(putBack, r.backUp(h))
				}
				mustPut(t, r.leader().node, "k", "new")
				time.Sleep(2 * watermarkEvery)
				mustEnd(t, hosts...)
				for i, h := range hosts {
					putBack[i]()
					if voters > 1 {
						if err := os.Remove(h.dir + ".json"); err != nil {
							t.Fatal(err)
						}
					}
					r.start(h.name)
				}
				if got := get(r.leader().node, "k"); got != "old" {
					t.Errorf("got %q, want the value of the backup", got)
				}
			})
		})
	}
}

// A follower that was sent a snapshot has applied entries that its log never held.
func TestRaftLogRollbackCheckCountsTheEntriesOfAnInstalledSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writtenServer(t, dir)
		n := fileNode(t, dir)
		defer n.Close()
		if err := n.store.DeleteRange(1, 1000); err != nil {
			t.Fatal(err)
		}
		snaps := n.snaps.(*snapshotStore)
		end, _, _ := snaps.newestIndexes()
		for index, older := range map[uint64]bool{end: false, end + 1: true} {
			if err := (logIndexWatermark{Index: index, Voters: 3}).checkLogNotRolledBack(n.store, snaps); (err != nil) != older {
				t.Errorf("snapshot up to %d, watermark %d: %v", end, index, err)
			}
		}
	})
}
