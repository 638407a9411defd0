package pairs

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func TestBuildReleases(t *testing.T) { rig.Released(t, rig.LastRelease) }

// A mesh of the last release is upgraded host by host under writes. Its home loses power while one
// holder is of each release.
func TestMirroredDataSurvivesAPowerLossDuringARollingUpgrade(t *testing.T) {
	earlier := rig.Released(t, rig.LastRelease)
	for name, homeFirst := range map[string]bool{"old home": false, "new home": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const copy = "single/0"
			w := newRealWorld(t, earlier)
			h := begin(t, w, w.book, rand.New(rand.NewPCG(1, 0)), []shape{{kind: singleton, mirrors: 2, backup: true, noVerify: true}})
			must(t, h.backUp("single", patience))
			home, holders, other := h.roles(copy)
			w.upgrade(h, holders[0])
			if homeFirst {
				w.upgrade(h, home)
			}
			lost := h.powerOff(home)
			h.awaitAway(copy, home)
			h.end(lost)
			for _, host := range []string{holders[1], other, home} {
				w.upgrade(h, host)
			}
			h.finish()
			if d := h.dataOf(copy); d.Lineage == "" {
				t.Errorf("the data has no lineage: %+v", d)
			}
		})
	}
}

// upgrade gives a host this release, and checks that no mirror is copied again.
func (w *realWorld) upgrade(h *history, host string) {
	h.awaitMirrors()
	mirrors := map[string]os.FileInfo{}
	for _, holder := range hosts {
		for _, path := range h.glob(holder, ".data/*/mirrors/*/data/volumes/*/*"+ledger.Suffix) {
			f, err := os.Open(path) // so that no other file gets its inode
			must(h.t, err)
			defer f.Close()
			mirrors[path], _ = f.Stat()
		}
	}
	h.say("upgrade of %s", host)
	w.hosts[host].StopAgent()
	w.hosts[host].Binary = rig.Binary(h.t)
	w.start(host)
	h.awaitMirrors()
	for path, before := range mirrors {
		if now, _ := os.Stat(path); !os.SameFile(before, now) {
			h.t.Errorf("the upgrade of %s has replaced %s", host, path)
		}
	}
}
