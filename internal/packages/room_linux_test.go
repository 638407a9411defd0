package packages

import (
	"archive/tar"
	"bytes"
	"context"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// imageOf stores an image with a layer of 9 MiB, and returns both.
func imageOf(t *testing.T, s *artifact.Store, letter string) (im, layer artifact.Digest) {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := w.WriteHeader(&tar.Header{Name: "app", Mode: 0o755, Size: 9 << 20}); err != nil {
		t.Fatal(err)
	}
	w.Write(bytes.Repeat([]byte(letter), 9<<20))
	w.Close()
	layer = put(t, s, b.String())
	content, err := image.Image{Platforms: []image.Platform{{Arch: runtime.GOARCH, Layers: []image.Layer{{Digest: string(layer), Size: int64(b.Len())}}}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return put(t, s, string(content)), layer
}

// The disk holds five layers, packed or unpacked. The files of an image are hard links to those
// of its layer, so that both trees have to go.
func TestOlderImagesAreEvictedForSpace(t *testing.T) {
	tiertest.NeedRoot(t, "to mount a small tmpfs")
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=59m"); err != nil {
		t.Skipf("no tmpfs here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	var earlier atomic.Pointer[[]OldVersionPackage]
	var short atomic.Bool
	r := newRig(t, func(c *Config, a *artifact.Config) {
		a.Dir, a.Spare, c.Short = dir+"/artifacts", 10<<20, short.Store
		c.Earlier = func(context.Context) ([]OldVersionPackage, error) {
			return append([]OldVersionPackage{}, *earlier.Load()...), nil
		}
	})
	var all []OldVersionPackage // image, layer, image, layer, …
	want := func(letter string, stay int) intent.Run {
		im, layer := imageOf(t, r.other.store, letter)
		earlier.Store(new(all[:max(0, len(all)-2*stay)]))
		at := uint64(len(all))
		all = append(all, OldVersionPackage{Digest: im, Applied: at}, OldVersionPackage{Digest: layer, Applied: at})
		pinned := map[artifact.Digest]bool{}
		for _, e := range all {
			pinned[e.Digest] = true
		}
		r.k.SetDesiredPackages(DesiredPackages{Unpacked: []Ref{{Digest: im, Image: true}}, Pinned: pinned, Assigned: pinned})
		return intent.Run{Image: "shop", Digest: string(im)}
	}
	has := func() (out string) {
		for i := 1; i < len(all); i += 2 {
			switch layer := all[i].Digest; {
			case r.store.Images.IsLayerUnpacked(layer):
				out += "u"
			case r.store.Has(layer):
				out += "p"
			default:
				out += "-"
			}
		}
		return out
	}
	for i, left := range []string{"u", "uu", "puu", "-puu"} {
		r.await(want("abcd"[i:i+1], 1), "ready", func(s State) bool { return s.Ready })
		if has() != left || short.Load() {
			t.Fatalf("the host has %s; want %s; short: %v", has(), left, short.Load())
		}
	}

	run := want("e", 4) // as if the leader did not answer
	st := r.await(run, "stuck", func(s State) bool { return strings.Contains(s.Why, "no space") })
	if has() != "-puu-" || st.Failed || !short.Load() {
		t.Fatalf("the host has %s; short: %v; %+v", has(), short.Load(), st)
	}
	earlier.Store(new(all[:6]))
	r.await(run, "ready", func(s State) bool { return s.Ready })
	waittest.Until(t, "the shortage is over", func() bool { return !short.Load() })
}

func TestLowDiskEvictsUnusedPackagesOldestFirst(t *testing.T) {
	var earlier []OldVersionPackage
	r := newRig(t, func(c *Config, _ *artifact.Config) {
		c.Grace = time.Nanosecond
		c.Earlier = func(context.Context) ([]OldVersionPackage, error) { return slices.Clone(earlier), nil }
	})
	pinned := map[artifact.Digest]bool{}
	var all []artifact.Digest // two earlier versions, the previous one and the current one
	for _, letter := range "abcd" {
		d := put(t, r.store, strings.Repeat(string(letter), 1000))
		all, pinned[d] = append(all, d), true
		r.k.SetDesiredPackages(DesiredPackages{Pinned: maps.Clone(pinned), Assigned: maps.Clone(pinned)})
	}
	earlier = []OldVersionPackage{{Digest: all[0], Applied: 1}, {Digest: all[1], Applied: 2}, {Digest: all[2], Applied: 3, Previous: true}}
	kept := func() (n int) {
		for i := len(all) - 1; i >= 0 && r.store.Has(all[i]); i-- {
			n++
		}
		return n
	}

	r.k.NotifyLowDiskSpace(1)
	waittest.Until(t, "the oldest has gone", func() bool { return kept() == 3 })
	if r.k.freeSpaceForAppData(t.Context(), 1<<30); kept() != 2 {
		t.Errorf("%d packages are kept, want the current and the previous one", kept())
	}
}
