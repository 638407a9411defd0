package packages

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestPackageDigestAndURLAreDerivedFromTheRunBlock(t *testing.T) {
	digest := "sha256:" + strings.Repeat("ab", 32)
	for _, c := range []struct {
		run intent.Run
		ref Ref
		ok  bool
		bad bool
	}{
		{run: intent.Run{Command: []string{"/bin/true"}}},
		{run: intent.Run{Artifact: digest, Command: []string{"bin/web", "x"}}, ref: Ref{Digest: artifact.Digest(digest), Plain: "web"}, ok: true},
		{run: intent.Run{Artifact: digest, Command: []string{"/bin/sh"}}, ref: Ref{Digest: artifact.Digest(digest)}, ok: true},
		{
			run: intent.Run{Artifact: "https://x/y/z.bin?q=1", Digest: digest},
			ref: Ref{Digest: artifact.Digest(digest), URL: "https://x/y/z.bin?q=1", Plain: "z.bin"}, ok: true,
		},
		{run: intent.Run{Artifact: "/srv/web"}, bad: true},
		{run: intent.Run{Artifact: "https://x/y"}, bad: true},
	} {
		ref, ok, err := RefOf(c.run)
		if ok != c.ok || (err != nil) != c.bad || ok && ref != c.ref {
			t.Errorf("%+v: %+v, %v, %v", c.run, ref, ok, err)
		}
	}
}

func TestRequestedPackagesAreFetched(t *testing.T) {
	r := newRig(t)
	if st := r.k.Get(intent.Run{}); !st.Ready || st.Dir != "" {
		t.Errorf("no package: %+v", st)
	}
	if st := r.k.Get(intent.Run{Artifact: "/srv/web"}); !st.Failed || st.Why == "" {
		t.Errorf("a path: %+v", st)
	}
	d := put(t, r.other.store, "#!/bin/sh\n")
	if st := r.k.Get(named(d)); st.Ready || st.Failed || st.Why == "" {
		t.Errorf("at once: %+v", st)
	}
	st := r.await(named(d), "ready", func(s State) bool { return s.Ready })
	if st.Why != "" || st.Failed {
		t.Errorf("%+v", st)
	}
	if b, err := os.ReadFile(filepath.Join(st.Dir, "web")); err != nil || string(b) != "#!/bin/sh\n" {
		t.Errorf("%q, %v", b, err)
	}
	artifact.RemoveStore(st.Dir) // deleted behind the Manager's back
	r.await(named(d), "ready again", func(s State) bool { return s.Ready })
}

// TestPackagesRejectedByPolicyAreNotUnpacked: a package that is not admitted is fetched but not unpacked, and is reported as
// failed. It becomes ready once it is admitted. An unpacked package is not checked again.
func TestPackagesRejectedByPolicyAreNotUnpacked(t *testing.T) {
	var let atomic.Bool
	asked := make(chan artifact.Digest, 1000)
	r := newRig(t, func(c *Config, _ *artifact.Config) {
		c.Admit = func(_ context.Context, d artifact.Digest) error {
			asked <- d
			if !let.Load() {
				return fmt.Errorf("%w: nobody has signed it", artifact.ErrRefused)
			}
			return nil
		}
	})
	d := put(t, r.other.store, "#!/bin/sh\n")
	st := r.await(named(d), "refused", func(s State) bool { return s.Failed })
	if !strings.Contains(st.Why, "nobody has signed it") || !r.store.Has(d) {
		t.Errorf("%+v", st)
	}
	if _, ok := r.store.UnpackedDir(d, "web"); ok {
		t.Error("it was unpacked")
	}
	let.Store(true)
	r.await(named(d), "ready", func(s State) bool { return s.Ready })
	let.Store(false)
	if n := len(asked); !r.k.Get(named(d)).Ready || len(asked) != n {
		t.Error("what runs depends on a question that was answered")
	}
	if got := <-asked; got != d {
		t.Errorf("asked about %s", got)
	}
}

// TestPackageFetchIsMarkedFailedOnlyAfterPersistentErrors: a transient error does not fail a package. A lasting one does after a while,
// and retries continue.
func TestPackageFetchIsMarkedFailedOnlyAfterPersistentErrors(t *testing.T) {
	r := newRig(t)
	d := artifact.Digest("sha256:" + strings.Repeat("0", 64))
	st := r.await(named(d), "tried", func(s State) bool { return strings.Contains(s.Why, "at any of 1 hosts") })
	if st.Failed {
		t.Errorf("at once: %+v", st)
	}
	r.await(named(d), "failed", func(s State) bool { return s.Failed })

	d = put(t, r.other.store, "program")
	r.other.set(func(h *host) { h.rot = true })
	r.await(named(d), "failed for rot", func(s State) bool { return s.Failed && strings.Contains(s.Why, "digest") })
	r.other.set(func(h *host) { h.rot = false })
	r.await(named(d), "ready", func(s State) bool { return s.Ready })

	d = put(t, r.other.store, "another")
	r.other.set(func(h *host) { h.deaf = true })
	r.await(named(d), "told", func(s State) bool { return strings.Contains(s.Why, "could not be asked") })
	time.Sleep(400 * time.Millisecond) // longer than the patience
	if st := r.k.Get(named(d)); st.Failed {
		t.Errorf("for a host that is not reached: %+v", st)
	}
	r.other.set(func(h *host) { h.deaf = false })
	r.await(named(d), "ready", func(s State) bool { return s.Ready })

	d = put(t, r.other.store, "\xfd7zXZ\x00")
	r.await(named(d), "refused", func(s State) bool { return s.Failed && strings.Contains(s.Why, "refused") })
}

func TestNeededPackagesAreKeptAndOthersCollected(t *testing.T) {
	r := newRig(t, func(c *Config, _ *artifact.Config) {
		c.Bound, c.Grace, c.Tend = 1, 200*time.Millisecond, 20*time.Millisecond
	})
	run, share, pinned := put(t, r.other.store, "run"), put(t, r.other.store, "share"), put(t, r.store, "pinned")
	idle := put(t, r.store, "idle")
	time.Sleep(300 * time.Millisecond)
	if !r.store.Has(idle) {
		t.Fatal("removed before it is known what is needed")
	}
	w := DesiredPackages{Unpacked: []Ref{{Digest: run, Plain: "web"}}, Stored: []Ref{{Digest: share}}, Pinned: map[artifact.Digest]bool{pinned: true}}
	r.k.SetDesiredPackages(w)
	// A Get that races with the end of the fetch would pin the package for requestTTL.
	waittest.Until(t, "unpacked", func() bool { _, ok := r.store.UnpackedDir(run, "web"); return ok })
	r.await(named(run), "ready", func(s State) bool { return s.Ready })
	waittest.Until(t, "the share is here and the idle one gone", func() bool { return r.store.Has(share) && !r.store.Has(idle) })
	if !r.store.Has(pinned) || !r.store.Has(run) || len(r.store.List()) != 3 {
		t.Errorf("left: %v", r.store.List())
	}
	if err := r.k.Remove(pinned); err == nil {
		t.Error("a pinned package was removed by hand")
	}
	if _, ok := r.store.UnpackedDir(share, ""); ok {
		t.Error("the share is unpacked")
	}
	r.k.SetDesiredPackages(DesiredPackages{})
	waittest.Until(t, "all is gone", func() bool { return len(r.store.List()) == 0 })
}

func TestUnusedTimeOfAPackageAddsUpAcrossAgentRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := open(t, artifact.Config{})
		unused, pushedAgain := put(t, store, "unused"), put(t, store, "pushed again")
		live := func(length time.Duration, bound int64) *Manager {
			k, err := New(Config{Store: store, Fetcher: &artifact.Fetcher{}, Sources: func(string) []artifact.Source { return nil }, Bound: bound})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), length+time.Second)
			defer cancel()
			k.SetDesiredPackages(DesiredPackages{})
			k.Run(ctx)
			return k
		}
		if live(25*time.Minute, 1<<20); len(store.LoadUnusedDurations()) > 0 {
			t.Error("a store within its bound wrote ages")
		}
		live(25*time.Minute, 1)
		time.Sleep(24 * time.Hour) // the host is off
		live(25*time.Minute, 1).MarkRecentlyPushed(pushedAgain)
		if !store.Has(unused) {
			t.Fatal("removed after 50 minutes")
		}
		if live(25*time.Minute, 1); store.Has(unused) || !store.Has(pushedAgain) {
			t.Errorf("after 75 minutes the store has %v, want only %s", store.List(), pushedAgain)
		}
	})
}

func TestPackagesAreEvictedToFreeSpace(t *testing.T) {
	r := newRig(t, func(c *Config, a *artifact.Config) { c.Grace, a.Spare = time.Millisecond, 1<<60 })
	d := put(t, r.other.store, "program")
	r.k.SetDesiredPackages(DesiredPackages{})
	st := r.await(named(d), "told", func(s State) bool { return strings.Contains(s.Why, "no space") })
	if st.Failed {
		t.Errorf("a full disk is blamed on the package: %+v", st)
	}
}

func TestPackageFetchedForReplicationIsNotUnpacked(t *testing.T) {
	r := newRig(t)
	d := put(t, r.other.store, "\xfd7zXZ\x00") // cannot be unpacked, and need not be
	r.k.SetDesiredPackages(DesiredPackages{})
	r.k.Fetch(d, "h2")
	waittest.Until(t, "fetched", func() bool { return r.k.Fetch(d, "h2").Ready })
}

func TestPackageReplicasAreSpreadOverHosts(t *testing.T) {
	hosts := []string{"h1", "h2", "h3", "h4", "h5"}
	first := map[string]int{}
	for i := range 500 {
		d := artifact.Digest("sha256:" + strings.Repeat(string(rune('a'+i%26)), i))
		order := RankHostsForPackage(d, hosts)
		first[order[0]]++
		if again := RankHostsForPackage(d, []string{"h5", "h3", "h1", "h2", "h4"}); !slices.Equal(order, again) {
			t.Fatalf("%v and %v", order, again)
		}
		without := slices.DeleteFunc(slices.Clone(order), func(h string) bool { return h == "h3" })
		if got := RankHostsForPackage(d, []string{"h1", "h2", "h4", "h5"}); !slices.Equal(got, without) {
			t.Fatalf("a host that goes moves others: %v, %v", order, got)
		}
	}
	for _, h := range hosts {
		if first[h] < 60 {
			t.Errorf("not spread: %v", first)
		}
	}
}

func TestOnlyAsManyOldPackagesAreRemovedAsFreeTheNeededSpace(t *testing.T) {
	earlier := []OldVersionPackage{
		{Digest: "a", Applied: 1}, {Digest: "layer", Applied: 2}, {Digest: "image", Applied: 2},
		{Digest: "elsewhere", Applied: 3}, {Digest: "b", Applied: 4},
	}
	sizes := map[artifact.Digest]int64{"a": 10, "layer": 10, "image": 1, "b": 10}
	for lacks, want := range map[int64]int{0: 0, 1: 1, 10: 1, 11: 3, 22: 5, 31: 5, 32: 0} {
		if got := countOldestToRemove(earlier, sizes, lacks); got != want {
			t.Errorf("to free %d bytes, %d packages go; want %d", lacks, got, want)
		}
	}
}

// A voter fetches earlier versions for rollbacks, but not one that has given way.
func TestEvictedRollbackPackageIsNotRefetched(t *testing.T) {
	var earlier []OldVersionPackage
	r := newRig(t, func(c *Config, _ *artifact.Config) {
		c.Earlier = func(context.Context) ([]OldVersionPackage, error) { return earlier, nil }
	})
	old, newer := put(t, r.store, "old"), put(t, r.other.store, "newer")
	put(t, r.other.store, "old")
	earlier = []OldVersionPackage{{Digest: old}}
	r.k.SetDesiredPackages(DesiredPackages{Spare: []Ref{{Digest: old}}})
	if freed, err := r.k.Prune(t.Context(), false); freed != 3 || err != nil {
		t.Fatalf("freed %d bytes, %v", freed, err)
	}
	r.k.SetDesiredPackages(DesiredPackages{Spare: []Ref{{Digest: old}, {Digest: newer}}})
	waittest.Until(t, "the newer one is fetched", func() bool {
		r.k.mu.Lock()
		defer r.k.mu.Unlock()
		return r.store.Has(newer) && len(r.k.running) == 0
	})
	if r.store.Has(old) {
		t.Error("the pruned package is back")
	}
}
