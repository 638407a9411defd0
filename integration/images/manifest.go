//go:build linux

package images

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
)

// mediaTypes are the names that one format gives to the parts of an image.
type mediaTypes struct{ index, manifest, config, layer string }

var (
	dockerTypes = mediaTypes{
		index:    "application/vnd.docker.distribution.manifest.list.v2+json",
		manifest: "application/vnd.docker.distribution.manifest.v2+json",
		config:   "application/vnd.docker.container.image.v1+json",
		layer:    "application/vnd.docker.image.rootfs.diff.tar.gzip",
	}
	ociTypes = mediaTypes{
		index:    "application/vnd.oci.image.index.v1+json",
		manifest: "application/vnd.oci.image.manifest.v1+json",
		config:   "application/vnd.oci.image.config.v1+json",
		layer:    "application/vnd.oci.image.layer.v1.tar+gzip",
	}
)

// blob is a descriptor, with the file that holds its content.
type blob struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int64             `json:"size"`
	Platform    *platform         `json:"platform,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	content     section
}

// manifest lists a configuration and layers or, as an index, other manifests.
type manifest struct {
	SchemaVersion int    `json:"schemaVersion"`
	MediaType     string `json:"mediaType"`
	Config        blob   `json:"config,omitzero"`
	Layers        []blob `json:"layers,omitempty"`
	Manifests     []blob `json:"manifests,omitempty"`
}

// Layout returns a new directory that holds the images as an OCI layout with gzip layers. Each
// image has its name in the annotation org.opencontainers.image.ref.name. The format has no
// HEALTHCHECK.
func Layout(t testing.TB, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	blobs := filepath.Join(dir, "blobs", "sha256")
	check(t, "write layout", os.MkdirAll(blobs, 0o755))
	index := manifest{SchemaVersion: 2, MediaType: ociTypes.index}
	for _, name := range names {
		img, err := load(Archive(t, name))
		check(t, "read image "+name, err)
		img.config.Run.Healthcheck = healthcheck{}
		top, parts := img.blobs(t, ociTypes)
		for _, b := range append(parts, top) {
			check(t, "write layout", create(filepath.Join(blobs, hexOf(b.Digest)), b.content.copyTo))
		}
		top.Annotations = map[string]string{"org.opencontainers.image.ref.name": name}
		index.Manifests = append(index.Manifests, top)
	}
	check(t, "write layout", errors.Join(
		os.WriteFile(filepath.Join(dir, "oci-layout"), []byte(`{"imageLayoutVersion":"1.0.0"}`), 0o644),
		os.WriteFile(filepath.Join(dir, "index.json"), marshal(index), 0o644)))
	return dir
}

// blobs returns the manifest of the image, and the compressed layers and the configuration that
// the manifest refers to.
func (img *image) blobs(t testing.TB, types mediaTypes) (top blob, parts []blob) {
	t.Helper()
	m := manifest{SchemaVersion: 2, MediaType: types.manifest, Config: documentBlob(t, types.config, img.config)}
	for i, layer := range img.layers {
		path := cachePath(gzipName(img.config.RootFS.DiffIDs[i]))
		if _, err := os.Stat(path); err != nil { // the layer of a variant, which must not fill the cache
			path = filepath.Join(t.TempDir(), "layer.gz")
			check(t, "compress layer", create(path, layer.gzipTo))
		}
		m.Layers = append(m.Layers, fileBlob(t, types.layer, path))
	}
	top = documentBlob(t, types.manifest, m)
	top.Platform = &img.config.platform
	return top, append(m.Layers, m.Config)
}

func documentBlob(t testing.TB, mediaType string, document any) blob {
	t.Helper()
	path := filepath.Join(t.TempDir(), "document.json")
	check(t, "write "+mediaType, os.WriteFile(path, marshal(document), 0o644))
	return fileBlob(t, mediaType, path)
}

func fileBlob(t testing.TB, mediaType, path string) blob {
	t.Helper()
	content, err := wholeFile(path)
	check(t, "read "+mediaType, err)
	digest, err := content.digest()
	check(t, "read "+mediaType, err)
	return blob{MediaType: mediaType, Digest: digest, Size: content.size, content: content}
}

func (s section) digest() (string, error) {
	sum := sha256.New()
	err := s.copyTo(sum)
	return fmt.Sprintf("sha256:%x", sum.Sum(nil)), err
}

func (s section) gzipTo(w io.Writer) error {
	z, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	return errors.Join(s.copyTo(z), z.Close())
}

func hexOf(digest string) string { return strings.TrimPrefix(digest, "sha256:") }

// gzipName returns the name of a compressed layer in the cache.
func gzipName(diffID string) string { return hexOf(diffID) + ".gz" }
