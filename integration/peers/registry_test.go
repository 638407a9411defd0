//go:build linux

package peers

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// tag names an image. It is also the argument of the app, and begins its answers.
type tag string

const (
	relay     tag = "relay"
	firstWeb  tag = "web-1"
	secondWeb tag = "web-2"
	thirdWeb  tag = "web-3"
	// checkedWeb runs with a health check. Swarm takes it from the image.
	checkedWeb tag = "web-4"
)

// fillRegistry returns a registry that has all images in memory. The versions of web share two
// layers of real programs and text from Go's own tree, and differ in a layer of 1 MB.
func fillRegistry(b *testing.B) http.Handler {
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(handler)
	defer server.Close()
	push := func(t tag, layers ...v1.Layer) {
		config := v1.Config{Cmd: []string{"/app", string(t)}}
		if t == checkedWeb {
			config.Healthcheck = &v1.HealthConfig{Test: []string{"CMD", "/app", "probe"}, Interval: checkInterval, Timeout: checkTimeout, Retries: checkFailures}
		}
		img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: config})
		check(b, err)
		img, err = mutate.AppendLayers(img, layers...)
		check(b, err)
		ref, err := name.NewTag(server.Listener.Addr().String() + "/app:" + string(t))
		check(b, err)
		check(b, remote.Write(ref, img))
	}
	program, err := os.ReadFile(tiertest.Program(b, "integration/peers/testdata/app"))
	check(b, err)
	app := layer(b, fstest.MapFS{"app": {Data: program, Mode: 0o755}})
	push(relay, app)
	left := *imageMB * 1e6
	programs, text := layer(b, goFiles(b, "pkg", &left)), layer(b, goFiles(b, "src", &left))
	for _, t := range []tag{firstWeb, secondWeb, thirdWeb, checkedWeb} {
		code := make([]byte, 1e6)
		rand.Read(code)
		push(t, app, programs, text, layer(b, fstest.MapFS{"code": {Data: code, Mode: 0o644}}))
	}
	return handler
}

// goFiles reads files from a directory of GOROOT while bytes are left, and at least one.
func goFiles(b *testing.B, dir string, left *int) fs.FS {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	check(b, err)
	root, files := os.DirFS(strings.TrimSpace(string(out))), fstest.MapFS{}
	check(b, fs.WalkDir(root, dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		data, err := fs.ReadFile(root, path)
		files[path] = &fstest.MapFile{Data: data, Mode: 0o644}
		if *left -= len(data); *left <= 0 {
			return fs.SkipAll
		}
		return err
	}))
	b.Logf("the layer %s has %d files", dir, len(files))
	return files
}

func layer(b *testing.B, files fs.FS) v1.Layer {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	check(b, w.AddFS(files))
	check(b, w.Close())
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
	l, err := tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
	check(b, err)
	return l
}
