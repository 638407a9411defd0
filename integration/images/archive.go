//go:build linux

package images

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Names are all images.
var Names = []string{"postgres", "nginx", "redis", "static", "s6", "mariadb", "node", "python", "supervisord"}

// Quick are the images that CI has the time to build in each run.
var Quick = Names[:5:5]

// Archive returns the path of an image as docker save writes it, tagged NAME:latest. All tests
// share the file, so a test that damages it must work on a copy. The test is skipped by name where
// the image cannot be built, unless GANGLION_TEST_REQUIRE is all: then it fails.
func Archive(t testing.TB, name string) string {
	t.Helper()
	tiertest.Slow(t, "needs container images")
	r, ok := recipes()[name]
	if !ok {
		t.Fatalf("build image %s: no such image; choose one of %v", name, Names)
	}
	inputs := key(r, skeleton(), basePackages, omittedPackages, omittedPaths)
	archive, err := cached(name+"-"+inputs+".tar", func(w io.Writer) error {
		img, err := build(t.Context(), r, t.TempDir())
		if err != nil {
			return err
		}
		return img.save(w, name+":latest")
	})
	check(t, "build image "+name, err)
	return archive
}

// Variant returns the path of an archive of the image with one more layer: a new version. The
// layer holds the files by their paths in the image, with mode 0755; it gives their directories to
// root. Ask reports the content of /version.
func Variant(t testing.TB, name string, files map[string][]byte) string {
	t.Helper()
	return Extend(t, Archive(t, name), files)
}

// Extend is Variant for an archive, which may be a variant itself.
func Extend(t testing.TB, base string, files map[string][]byte) string {
	t.Helper()
	img, err := load(base)
	check(t, "read "+base, err)
	name, _, _ := strings.Cut(strings.TrimSuffix(filepath.Base(base), ".tar"), "-")
	return img.saveWith(t, name, files)
}

// WithoutVolumes is Variant for an image without its VOLUME lines, so that an app gets no volume from it.
func WithoutVolumes(t testing.TB, name string) string {
	t.Helper()
	img, err := load(Archive(t, name))
	check(t, "read image "+name, err)
	img.config.Run.Volumes = nil
	return img.saveWith(t, name, map[string][]byte{"/version": []byte("without volumes")})
}

// FromFiles returns the path of an archive of an image for an architecture, with one layer as Variant describes it.
func FromFiles(t testing.TB, arch string, files map[string][]byte) string {
	t.Helper()
	img := &image{config: imageConfig{platform: platform{OS: "linux", Architecture: arch}}}
	img.config.RootFS.Type = "layers"
	return img.saveWith(t, "files", files)
}

// saveWith adds a layer with the files, and returns the path of a new archive of the image.
func (img *image) saveWith(t testing.TB, name string, files map[string][]byte) string {
	t.Helper()
	var entries []entry
	for _, p := range slices.Sorted(maps.Keys(files)) {
		entries = append(entries, file(path.Clean("/" + p)[1:], 0o755, string(files[p])))
	}
	dir := t.TempDir()
	layer, archive := filepath.Join(dir, "layer"), filepath.Join(dir, name+".tar")
	check(t, "write layer", create(layer, func(w io.Writer) error { return writeLayer(w, entries, nil) }))
	check(t, "add layer", img.addLayer(layer))
	check(t, "write archive", create(archive, func(w io.Writer) error { return img.save(w, name+":latest") }))
	return archive
}

// image is a configuration in Docker's format with its uncompressed layers.
type image struct {
	config imageConfig
	layers []section
}

type imageConfig struct {
	platform
	Run    runConfig `json:"config"`
	RootFS struct {
		Type    string   `json:"type"`
		DiffIDs []string `json:"diff_ids"`
	} `json:"rootfs"`
}

type platform struct {
	Architecture string `json:"architecture"`
	OS           string `json:"os"`
	Variant      string `json:"variant,omitempty"`
}

// savedManifest is an element of manifest.json in an archive.
type savedManifest struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// build makes the layers of a recipe, and compresses them into the cache. The image refers to
// files in dir.
func build(ctx context.Context, r recipe, dir string) (*image, error) {
	var layers []string
	if r.program != "" {
		program, err := compile(ctx, r.program, dir)
		if err != nil {
			return nil, err
		}
		r.entries = append(r.entries, file("server", 0o755, string(program)))
	} else {
		base, err := debianLayer(ctx, basePackages, nil, skeleton())
		if err != nil {
			return nil, err
		}
		packages, err := debianLayer(ctx, r.packages, basePackages, nil)
		if err != nil {
			return nil, err
		}
		layers = []string{base, packages}
	}
	last := filepath.Join(dir, "layer")
	if err := create(last, func(w io.Writer) error { return writeLayer(w, r.entries, layers) }); err != nil {
		return nil, err
	}
	img := &image{config: imageConfig{platform: platform{OS: "linux", Architecture: runtime.GOARCH}, Run: r.run}}
	img.config.RootFS.Type = "layers"
	for i, layer := range append(layers, last) {
		if err := img.addLayer(layer); err != nil {
			return nil, err
		}
		if _, err := cached(gzipName(img.config.RootFS.DiffIDs[i]), img.layers[i].gzipTo); err != nil {
			return nil, err
		}
	}
	return img, nil
}

// compile returns a static program, built from one Go file.
func compile(ctx context.Context, source, dir string) ([]byte, error) {
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(source), 0o644); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", "server", "main.go")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); errors.Is(err, exec.ErrNotFound) {
		return nil, unavailable(err.Error())
	} else if err != nil {
		return nil, fmt.Errorf("go build: %w: %s", err, out)
	}
	return os.ReadFile(filepath.Join(dir, "server"))
}

func (img *image) addLayer(path string) error {
	layer, err := wholeFile(path)
	if err != nil {
		return err
	}
	digest, err := layer.digest()
	img.layers = append(img.layers, layer)
	img.config.RootFS.DiffIDs = append(img.config.RootFS.DiffIDs, digest)
	return err
}

// save writes the image as docker save does.
func (img *image) save(w io.Writer, tag string) error {
	config := marshal(img.config)
	manifest := savedManifest{Config: fmt.Sprintf("%x.json", sha256.Sum256(config)), RepoTags: []string{tag}}
	archive := newLayerWriter(w)
	for i, layer := range img.layers {
		name := hexOf(img.config.RootFS.DiffIDs[i]) + "/layer.tar"
		manifest.Layers = append(manifest.Layers, name)
		if err := archive.write(&tar.Header{Name: name, Mode: 0o644, Size: layer.size}, strings.NewReader("")); err != nil {
			return err
		}
		if err := layer.copyTo(archive.tar); err != nil {
			return err
		}
	}
	return errors.Join(archive.add([]entry{
		file(manifest.Config, 0o644, string(config)),
		file("manifest.json", 0o644, string(marshal([]savedManifest{manifest}))),
	}, nil), archive.tar.Close())
}

// load reads an archive that save wrote.
func load(archive string) (*image, error) {
	decode := func(name string, into any) error {
		data, err := readMember(archive, name)
		if err != nil {
			return err
		}
		return json.Unmarshal(data, into)
	}
	var manifests [1]savedManifest
	if err := decode("manifest.json", &manifests); err != nil {
		return nil, err
	}
	img := &image{}
	for _, name := range manifests[0].Layers {
		layer, err := findMember(archive, name)
		if err != nil {
			return nil, err
		}
		img.layers = append(img.layers, layer)
	}
	return img, decode(manifests[0].Config, &img.config)
}

// marshal encodes one of this package's documents, which cannot fail.
func marshal(document any) []byte {
	data, err := json.Marshal(document)
	if err != nil {
		panic(err)
	}
	return data
}
