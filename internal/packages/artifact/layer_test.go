package artifact

import (
	"bytes"
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

type storedImage struct {
	digest   Digest
	platform image.Platform
}

func (im storedImage) layer(i int) Digest { return Digest(im.platform.Layers[i].Digest) }

func putImage(t *testing.T, s *Store, layers ...[]byte) storedImage {
	t.Helper()
	p := image.Platform{Arch: "amd64", Config: image.Config{User: "web"}}
	for _, l := range layers {
		p.Layers = append(p.Layers, image.Layer{Digest: string(put(t, s, l)), Size: int64(len(l))})
	}
	b, err := image.Image{Platforms: []image.Platform{p}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return storedImage{put(t, s, b), p}
}

func replaceIn(file, from, to string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, bytes.Replace(b, []byte(from), []byte(to), 1), 0o600)
}

func TestReadImage(t *testing.T) {
	s := newStore(t)
	im := putImage(t, s, makeTar(t))
	if got, err := s.Images.Read(im.digest); err != nil || got.Platforms[0].Config.User != "web" {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := s.Images.Read(im.layer(0)); !errors.Is(err, ErrRefused) || !s.Has(im.layer(0)) {
		t.Errorf("another package: %v", err)
	}
	replaceIn(s.disk.path(dirPackages, im.digest.hex()), "web", "wet")
	if _, err := s.Images.Read(im.digest); !errors.Is(err, ErrCorrupt) || s.Has(im.digest) {
		t.Errorf("changed on disk: %v", err)
	}
}

func TestListReadsALayerOnce(t *testing.T) {
	s := newStore(t)
	layer := makeTar(t, member{name: "a", body: "1"})
	im := putImage(t, s, layer)
	list := func() error {
		tree, err := s.Images.FileTree(t.Context(), im.platform)
		if err == nil && tree.Stat("a") == nil {
			t.Error("the tree lacks its file")
		}
		return err
	}
	if err := errors.Join(list(), s.removeCorrupt(im.layer(0)), list()); err != nil || !s.Images.HasLayerFileList(im.layer(0)) {
		t.Fatalf("without the package: %v", err)
	}
	os.Truncate(s.disk.path(dirTrees, im.layer(0).hex()+suffixList, fileListing), 3)
	if err := list(); err == nil || errors.Is(err, ErrRefused) || s.Images.HasLayerFileList(im.layer(0)) {
		t.Errorf("a damaged listing: %v", err)
	}
	put(t, s, layer)
	if err := list(); err != nil {
		t.Errorf("fetched again: %v", err)
	}
}

// TestLayerPushedDamagedIsRefusedAndOneDamagedOnDiskIsDropped: a layer that was pushed damaged is refused. One that changed on this disk is
// forgotten, so that it is fetched again.
func TestLayerPushedDamagedIsRefusedAndOneDamagedOnDiskIsDropped(t *testing.T) {
	plain := makeTar(t, member{name: "a", body: string(noise(1, 8000))})
	flip := func(b []byte, i int) []byte { b = bytes.Clone(b); b[i] ^= 1; return b }
	gz, zst := gzipped(t, plain), zstded(t, plain)
	s := newStore(t, func(c *Config) { c.Limits.Bytes = 10_000 })
	s.disk.noSync = true
	for name, layer := range map[string][]byte{
		"header": flip(plain, 0), "gzip": flip(gz, 4000), "gzip checksum": flip(gz, len(gz)-6), "zstd": flip(zst, 4000),
		"truncated": plain[:4000], "truncated gzip": gz[:len(gz)-1], "truncated zstd": zst[:len(zst)-1],
		"no tar": gzipped(t, []byte("text")), "too large": gzipped(t, makeTar(t, member{name: "a", body: strings.Repeat("x", 10_001)})),
	} {
		im := putImage(t, s, layer)
		if _, err := s.Images.FileTree(t.Context(), im.platform); !errors.Is(err, ErrRefused) ||
			!strings.HasPrefix(err.Error(), "layer 1 of 1") || s.Images.HasLayerFileList(im.layer(0)) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for i, layer := range [][]byte{plain, gz, zst} {
		for _, at := range []int{0, 4000, len(layer) - 1} {
			im := putImage(t, s, layer)
			os.WriteFile(s.disk.path(dirPackages, im.layer(0).hex()), flip(layer, at), 0o600)
			if _, err := s.Images.FileTree(t.Context(), im.platform); !errors.Is(err, ErrCorrupt) || s.Has(im.layer(0)) || s.Images.HasLayerFileList(im.layer(0)) {
				t.Errorf("format %d, byte %d: %v", i, at, err)
			}
		}
	}
}

// repeated reads as one header after the other, without end.
type repeated struct {
	header []byte
	read   int
}

func (r *repeated) Read(p []byte) (int, error) {
	n := copy(p, r.header[r.read%len(r.header):])
	r.read += n
	return n, nil
}

func TestLayerOfEndlessFilesTakesBoundedMemory(t *testing.T) {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	r := &repeated{header: makeTar(t, member{name: "some/empty/file"})[:512]}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := scanLayer(r, 1<<30, nil)
	runtime.ReadMemStats(&after)
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "more than 500000 files") {
		t.Error(err)
	}
	perFile := uint64(1500)
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		perFile = 4096 // the race detector doubles the allocations
	}
	if files, allocated := r.read/512, after.TotalAlloc-before.TotalAlloc; files > image.MaxFiles+1 || allocated > image.MaxFiles*perFile {
		t.Errorf("read %d files, allocated %s in all", files, bytesize.Binary(int64(allocated)))
	}
}
