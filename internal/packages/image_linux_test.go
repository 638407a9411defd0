package packages

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// lateHost sends one package only after release is closed.
type lateHost struct {
	*host
	late    artifact.Digest
	release chan struct{}
}

func (h *lateHost) Read(ctx context.Context, d artifact.Digest, off, n int64) (io.ReadCloser, error) {
	if d == h.late {
		select {
		case <-h.release:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return h.host.Read(ctx, d, off, n)
}

func TestLayersAreUnpackedDuringTheFetch(t *testing.T) {
	tiertest.NeedRoot(t, "to unpack an image")
	other := &lateHost{host: &host{store: open(t, artifact.Config{})}, release: make(chan struct{})}
	_, lower := imageOf(t, other.store, "a")
	_, other.late = imageOf(t, other.store, "b")
	layers := []image.Layer{{Digest: string(lower), Size: 9 << 20}, {Digest: string(other.late), Size: 9 << 20}}
	content, err := image.Image{Platforms: []image.Platform{{Arch: runtime.GOARCH, Layers: layers}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	im := put(t, other.store, string(content))
	r := newRig(t, func(c *Config, _ *artifact.Config) {
		c.Sources = func(string) []artifact.Source { return []artifact.Source{other} }
	})
	run := intent.Run{Image: "shop", Digest: string(im)}
	r.await(run, "fetching", func(s State) bool {
		return strings.HasPrefix(s.Why, "fetching image "+im.Short()+", layer ") && strings.Contains(s.Why, " of 18 MiB")
	})
	waittest.Until(t, "the lower layer is unpacked", func() bool { return r.store.Images.IsLayerUnpacked(lower) })
	if r.k.Get(run).Ready {
		t.Fatal("ready without its upper layer")
	}
	close(other.release)
	r.await(run, "ready", func(s State) bool { return s.Ready })
}

func TestUpperLayerIsUnpackedBesideTheLowerOneAndStillCoversIt(t *testing.T) {
	tiertest.NeedRoot(t, "to unpack an image")
	r := newRig(t)
	_, lower := imageOf(t, r.store, "a")
	_, upper := imageOf(t, r.other.store, "b")
	layers := []image.Layer{{Digest: string(lower), Size: 9 << 20}, {Digest: string(upper), Size: 9 << 20}}
	content, err := image.Image{Platforms: []image.Platform{{Arch: runtime.GOARCH, Layers: layers}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	im := put(t, r.other.store, string(content))

	var slow sync.WaitGroup
	defer slow.Wait()
	held, release := context.WithCancel(t.Context())
	defer release()
	begun := make(chan struct{})
	hold := sync.OnceFunc(func() { close(begun); <-held.Done() })
	slow.Go(func() { r.store.Images.UnpackLayer(t.Context(), lower, func(int64) { hold() }) })
	<-begun

	run := intent.Run{Image: "shop", Digest: string(im)}
	r.await(run, "asked for", func(State) bool { return true })
	waittest.Until(t, "the upper layer is unpacked", func() bool { return r.store.Images.IsLayerUnpacked(upper) })
	release()
	r.await(run, "ready", func(s State) bool { return s.Ready })
	dir, _ := r.store.Images.Dir(im)
	if text, err := os.ReadFile(filepath.Join(dir, image.RootDir, "app")); err != nil || text[0] != 'b' {
		t.Errorf("the file has %.5q: %v", text, err)
	}
}

func TestImageProgressCountsAllLayers(t *testing.T) {
	got := imageProgress("sha256:abc", []image.Layer{{Size: 100}, {Size: 20}, {Size: 3}}, 1, 5)
	if want := "image sha256:abc, layer 2 of 3: 105 B of 123 B"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
