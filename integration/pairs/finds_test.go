package pairs

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// scripted runs fixed steps on one app, and judges them like a drawn history.
func scripted(t *testing.T, s shape, steps func(h *history, copy string)) {
	inVirtualTime(t, rand.New(rand.NewPCG(1, 0)), []shape{s}, func(h *history) { steps(h, string(s.kind)+"/0") })
}

// roles returns the home of a copy, its holders, and the last of the other hosts.
func (h *history) roles(copy string) (home string, holders []string, other string) {
	d := h.dataOf(copy)
	for _, host := range hosts {
		if d.Mirror != nil && slices.ContainsFunc(d.Mirror.Holders, func(x topology.HolderStatus) bool { return x.Host == host }) {
			holders = append(holders, host)
		} else if host != d.Host {
			other = host
		}
	}
	return d.Host, holders, other
}

// awaitAway waits until a copy writes on another host.
func (h *history) awaitAway(copy, from string) {
	n := h.book.count()
	h.await(copy+" has left "+from, func() error {
		if !slices.ContainsFunc(h.book.since(n), func(r *run) bool { return r.copy == copy && r.host != from }) {
			return fmt.Errorf("%+v", h.dataOf(copy))
		}
		return nil
	})
}

func TestRecreatedAppCanMoveItsDataToTheHostItHadBeforeDeletion(t *testing.T) {
	scripted(t, shape{kind: plain}, func(h *history, copy string) {
		first, _, _ := h.roles(copy)
		h.delete(h.shapes[0])
		must(h.t, errors.Join(h.drain(first, api.DrainRequest{}, time.Minute), h.apply(h.shapes[0])))
		h.awaitAway(copy, first)
		must(h.t, errors.Join(h.undrain(first), h.stop("plain", time.Minute), h.move(copy, api.MoveRequest{Host: first})))
		h.wait(3 * time.Second)
		must(h.t, h.control(client.Start, "plain"))
		h.awaitWrites()
	})
}

func TestEmptiedVolumeDoesNotBlockMirroringOfOthers(t *testing.T) {
	scripted(t, shape{kind: singleton, mirrors: 1, spool: true}, func(h *history, copy string) {
		h.wait(2 * lateAfter)
		home, _, _ := h.roles(copy)
		h.powerOff(home)
		h.awaitAway(copy, home)
	})
}

func TestFailoverPrefersAMirrorSyncedAfterTheLastMove(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 2}, func(h *history, copy string) {
		h.wait(3 * time.Minute)
		home, holders, other := h.roles(copy)
		h.cutLink(holders[0], other)
		must(h.t, h.move(copy, api.MoveRequest{Host: other}))
		h.awaitAway(copy, home)
		h.wait(15 * time.Second)
		h.powerOff(other)
		h.wait(15 * time.Second)
		if r, err := h.recover(copy, api.RecoverRequest{}); err != nil || r.Holder != holders[1] || !warnsOfTwoWriters(r) {
			h.t.Errorf("want the mirror on %s, and a warning: %+v, %v", holders[1], r, err)
		}
		h.awaitAway(copy, other)
	})
}

func TestHostWithARevertedDiskDoesNotOverwriteItsNewerMirror(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		h.saveDisks()
		h.wait(3 * mirrorEvery)
		home, _, _ := h.roles(copy)
		h.putBack(home)
	})
}

func TestStopTriggersAFinalMirrorSync(t *testing.T) {
	scripted(t, shape{kind: singleton, mirrors: 1}, func(h *history, copy string) {
		home, _, _ := h.roles(copy)
		h.wait(mirrorEvery / 2)
		must(h.t, h.stop("single", time.Minute))
		h.powerOff(home)
		h.wait(15 * time.Second)
		must(h.t, h.control(client.Start, "single"))
		h.awaitAway(copy, home)
	})
}

func TestRemovingAHostMovesItsVolumesToAnotherHost(t *testing.T) {
	for _, drained := range []bool{false, true} {
		scripted(t, shape{kind: plain}, func(h *history, copy string) {
			home, _, _ := h.roles(copy)
			if drained {
				must(h.t, h.drain(home, api.DrainRequest{Stop: true}, time.Minute))
			}
			must(h.t, h.remove(home, false, 3*time.Minute))
			h.awaitAway(copy, home)
		})
	}
}

func TestRebootTriggersAFinalMirrorSync(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		home, _, _ := h.roles(copy)
		h.wait(mirrorEvery / 2)
		must(h.t, h.reboot(home))
		orders := h.world.(*virtualWorld).reboots
		orders <- <-orders // the next wait carries it out
		if m, last := h.mirrorsOf(h.shapes[0].ledgers()[0]), h.book.count()-1; len(m) != 1 || m[0].last != last {
			h.t.Errorf("at the order to reboot, the mirrors are %+v, and the last write is %d", m, last)
		}
	})
}

func TestInterruptedHostRemovalLosesNoData(t *testing.T) {
	for _, patience := range []time.Duration{5 * time.Millisecond, 100 * time.Millisecond} {
		scripted(t, shape{kind: plain}, func(h *history, copy string) {
			home, _, _ := h.roles(copy)
			if h.remove(home, false, patience) == nil {
				h.t.Error("the command was not interrupted")
			}
			h.wait(7 * time.Second)
			must(h.t, h.undrain(home))
			h.awaitWrites()
		})
	}
}

func TestRestoreKeepsANewerMirror(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, backup: true}, func(h *history, copy string) {
		must(h.t, h.backUp("plain", time.Minute))
		h.wait(3 * mirrorEvery)
		home, _, _ := h.roles(copy)
		h.powerOff(home)
		r, err := h.recover(copy, api.RecoverRequest{Backup: &api.BackupChoice{}})
		if err != nil || !strings.Contains(strings.Join(r.Warnings, ""), "is newer; to start from it") {
			h.t.Errorf("want a warning that names the mirror: %+v, %v", r, err)
		}
		h.awaitAway(copy, home)
		h.awaitMirrors()
		h.await("the mirror is kept", func() error {
			if list := h.kept(copy); !slices.ContainsFunc(list, func(k topology.KeptData) bool { return k.Mirror && k.Relation == topology.RelationForked }) {
				return fmt.Errorf("%+v", list)
			}
			return nil
		})
	})
}

func TestMirrorsMoveOffFullDisks(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		home, holders, _ := h.roles(copy)
		full := holders[0]
		h.fill(full, 20<<20)
		h.awaitMirrors()
		// The leader lists the former holder until the new one has reported its mirror.
		h.await("the mirror has left "+full, func() error {
			if _, holders, _ = h.roles(copy); len(holders) != 1 || holders[0] == full {
				return fmt.Errorf("the holders are %v", holders)
			}
			return nil
		})
		h.fill(home, 0)
		h.wait(3 * time.Second)
		must(h.t, h.move(copy, api.MoveRequest{Host: holders[0]}))
		h.awaitAway(copy, home)
	})
}

func TestCpToAHostThatHasJustDiedEnds(t *testing.T) {
	scripted(t, shape{kind: plain}, func(h *history, copy string) {
		home, _, other := h.roles(copy)
		must(h.t, h.copyFile(other, copy, time.Minute))
		h.powerOff(home)
		if err := h.copyFile(other, copy, patience); err == nil || !strings.Contains(err.Error(), "on host "+home) {
			h.t.Errorf("want an error that names %s: %v", home, err)
		}
	})
}

func TestReplicasAreBackedUp(t *testing.T) {
	for _, spool := range []bool{false, true} { // the spool is all that copy 1 has of its own
		scripted(t, shape{kind: replicas, mirrors: 1, backup: true, spool: spool}, func(h *history, _ string) {
			h.wait(3 * mirrorEvery)
			must(h.t, h.backUp("replicas", time.Minute))
		})
	}
}

func TestMoveToAMirrorHostVerifiesTheMirror(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		home, _, _ := h.roles(copy)
		h.wait(3 * mirrorEvery)
		must(h.t, h.move(copy, api.MoveRequest{Host: h.damageMirror(subject{copy: copy, rng: h.rng})}))
		h.awaitAway(copy, home)
	})
}

func TestStartFromAMirrorIsCancelledIfTheDataHostReturns(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1}, func(h *history, copy string) {
		home, holders, other := h.roles(copy)
		off, cut := h.powerOff(home), h.cutLink(holders[0], other)
		h.wait(15 * time.Second)
		must(h.t, errOf(h.recover(copy, api.RecoverRequest{Host: other})))
		h.end(off)
		h.wait(15 * time.Second)
		h.end(cut)
		if h.wait(time.Minute); h.dataOf(copy).Host != home || !strings.Contains(h.dataOf(copy).Stayed, "has returned") {
			h.t.Errorf("%+v", h.dataOf(copy))
		}
	})
}

// The only volume of an app gets its files under any name. Of two volumes, neither may begin empty.
func TestRestoreOfARenamedVolume(t *testing.T) {
	for name, twoVolumes := range map[string]bool{"alone": false, "one of two": true} {
		t.Run(name, func(t *testing.T) {
			s := shape{kind: plain, mirrors: 1, backup: true, spool: twoVolumes}
			scripted(t, s, func(h *history, copy string) {
				if !h.restoreRenamedVolume(subject{shape: s, copy: copy}) {
					h.t.Fatal("no restore has begun")
				}
				if why := h.dataOf(copy).Stayed; (why != "") != twoVolumes {
					h.t.Errorf("the reason for a failed restore is %q", why)
				}
			})
		})
	}
}

// The home is cut off, so the newest backup is the other mesh's. Its data is older than its date.
func TestRenamedVolumeCanStartRestoringFromAnotherMeshsBackup(t *testing.T) {
	s := shape{kind: plain, mirrors: 1, backup: true, files: true, keepOne: true}
	scripted(t, s, func(h *history, copy string) {
		on := subject{shape: s, copy: copy}
		must(h.t, errors.Join(h.backUp("plain", time.Minute), h.checkTarget()))
		home, _, _ := h.roles(copy)
		h.isolate(home)
		h.wait(2 * lostAfter)
		h.backUpAsAnotherMesh(on)
		if !h.restoreRenamedVolume(on) {
			h.t.Fatal("no restore has begun")
		}
	})
}

// A copy that has just moved makes a backup by itself. The check then passes, and prunes the data of the lost snapshots.
func TestRepositoryCheckPassesAgainAfterANewBackupReplacesLostOnes(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, backup: true, files: true}, func(h *history, _ string) {
		must(h.t, h.backUp("plain", time.Minute))
		aside := h.takeSnapshotsAway()
		h.wait(time.Second)
		must(h.t, h.backUp("plain", time.Minute))
		h.checkWithoutSnapshots(aside)
		if err := h.checkTarget(); err != nil {
			h.t.Errorf("the next check fails: %v", err)
		}
	})
}

// The new leader has no report of the lost home, so its check misses no backup.
func TestRepositoryWithoutSnapshotsIsNotPruned(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, backup: true, files: true}, func(h *history, copy string) {
		must(h.t, h.backUp("plain", time.Minute))
		home, _, _ := h.roles(copy)
		h.powerOff(home)
		h.wait(2 * lostAfter)
		h.checkWithoutSnapshots(h.takeSnapshotsAway())
		if err := h.checkTarget(); err != nil {
			h.t.Errorf("the check fails after the snapshots have returned: %v", err)
		}
	})
}

// The owner of the volume has no copy, so only the status of the service that mounts it can name the remedy.
func TestMissingVolumeOfARemovedServiceHasARemedy(t *testing.T) {
	scripted(t, shape{kind: group, image: true, project: true, onlyBorrows: true, handedOn: true}, func(h *history, copy string) {
		h.wait(10 * time.Second)
		h.loseDirectory(h.dataOf(copy).Host, copy)
	})
}

// The second copy has a volume of its own, which has neither a mirror nor a backup.
func TestRestoreThatWaitsForAnotherMemberIsNoSuccess(t *testing.T) {
	scripted(t, shape{kind: replicas, spool: true}, func(h *history, copy string) {
		first, _, other := h.roles(copy)
		h.wait(3 * time.Second)
		must(h.t, h.move(copy, api.MoveRequest{Host: other}))
		h.awaitAway(copy, first)
		h.wait(time.Minute)
		h.powerOff(other)
		h.wait(lostAfter)

		h.manner = manner{via: viaCommand, waits: true}
		r, err := h.recover(copy, api.RecoverRequest{Kept: h.kept(copy)[0].ID})
		if h.manner.waits = false; r.Waits == "" || err == nil || !strings.Contains(err.Error(), r.Waits) {
			h.t.Errorf("want an error that says what the group waits for: %+v, %v", r, err)
		}
	})
}
