// Package source reads container images where users have them: in a registry, in an archive of
// docker save or podman save, or in an OCI layout. Only clients use it.
package source

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// maxDocument is the size limit of a manifest, an index or a configuration.
const maxDocument = 8 << 20

// Source is an image whose layers have not been read yet.
type Source struct {
	Image image.Image
	// Lacks lists the wanted architectures that the image does not have.
	Lacks []string
	// Warning is a message to show to the user, or empty.
	Warning string

	layers map[string]layerOpener // by digest
	files  []io.Closer
}

type layerOpener func(context.Context) (io.ReadCloser, error)

// Open opens a layer. The caller checks its digest.
func (s *Source) Open(ctx context.Context, digest string) (io.ReadCloser, error) {
	return s.layers[digest](ctx)
}

// Close closes the files of an archive.
func (s *Source) Close() {
	for _, f := range s.files {
		f.Close()
	}
}

// imageConfig is the document that describes an image for one platform.
type imageConfig struct {
	OS           string       `json:"os"`
	Architecture string       `json:"architecture"`
	Config       image.Config `json:"config"`
	RootFS       struct {
		DiffIDs []string `json:"diff_ids"`
	} `json:"rootfs"`

	id string
}

func (c imageConfig) platform() string { return c.OS + "/" + c.Architecture }

// readConfiguration parses a configuration. want is its digest, or empty if that is not known.
func readConfiguration(b []byte, want string) (c imageConfig, err error) {
	if c.id = digestOf(b); want != "" && c.id != want {
		return c, fmt.Errorf("its configuration does not match the digest %.19s; save or pull the image again", want)
	}
	if err := json.Unmarshal(b, &c); err != nil {
		return c, fmt.Errorf("read its configuration: %w", err)
	}
	return c, nil
}

func digestOf(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// descriptor names a manifest, a configuration or a layer.
type descriptor struct {
	Digest      string            `json:"digest"`
	Size        int64             `json:"size"`
	Annotations map[string]string `json:"annotations"`
	Platform    *struct {
		OS           string `json:"os"`
		Architecture string `json:"architecture"`
		Variant      string `json:"variant"`
	} `json:"platform"`
}

// manifest is an index of manifests, or the manifest of one platform, in Docker's or the OCI's format.
type manifest struct {
	Manifests []descriptor `json:"manifests"`
	Config    descriptor   `json:"config"`
	Layers    []descriptor `json:"layers"`
}

// blobStore provides the manifests and layers of images, by digest. It is a registry or an archive.
type blobStore interface {
	manifest(ctx context.Context, digest string) ([]byte, error)
	blob(ctx context.Context, digest string) (io.ReadCloser, error)
}

// platformCollector gathers the platforms of one image.
type platformCollector struct {
	src     *Source
	wanted  []string // architectures to collect
	offered []string // all platforms that were seen, for errors
	unsaved string   // a wanted platform that an archive names but does not hold
	reads   int
}

func newCollector(archs []string) *platformCollector {
	return &platformCollector{src: &Source{layers: map[string]layerOpener{}}, wanted: archs}
}

// needsPlatform reports whether a platform is wanted and was not found yet. It also notes the platform as offered.
func (c *platformCollector) needsPlatform(platform string) bool {
	// these mark an attestation or another artifact that is not an image
	if !slices.Contains(c.offered, platform) && platform != "unknown/unknown" && platform != "/" {
		c.offered = append(c.offered, platform)
	}
	arch, linux := strings.CutPrefix(platform, "linux/")
	_, found := c.src.Image.For(arch)
	return linux && !found && slices.Contains(c.wanted, arch)
}

func (c *platformCollector) add(config imageConfig, layers []image.Layer) {
	c.src.Image.Platforms = append(c.src.Image.Platforms, image.Platform{Arch: config.Architecture, ID: config.id, Config: config.Config, Layers: layers})
}

// maxReads bounds the manifests that are read for one image.
const maxReads = 64

// walk adds the wanted platforms of an index or a manifest. Of several variants of an
// architecture it takes the lowest, which every processor runs.
func (c *platformCollector) walk(ctx context.Context, from blobStore, document []byte) error {
	var m manifest
	if err := json.Unmarshal(document, &m); err != nil {
		return fmt.Errorf("read its manifest: %w", err)
	}
	if m.Config.Digest != "" {
		return c.addManifest(ctx, from, m)
	}

	slices.SortStableFunc(m.Manifests, func(a, b descriptor) int { return strings.Compare(platformVariant(a), platformVariant(b)) })
	for _, d := range m.Manifests {
		if p := d.Platform; p != nil && !c.needsPlatform(p.OS+"/"+p.Architecture) {
			continue
		}
		if c.reads++; c.reads > maxReads {
			return fmt.Errorf("it has more than %d manifests", maxReads)
		}

		b, err := from.manifest(ctx, d.Digest)
		if errors.Is(err, errNotSaved) {
			if d.Platform != nil {
				c.unsaved = d.Platform.OS + "/" + d.Platform.Architecture
			}
			continue
		}
		if err == nil && digestOf(b) != d.Digest {
			err = fmt.Errorf("a manifest does not match the digest %.19s; save or pull the image again", d.Digest)
		}
		if err == nil {
			err = c.walk(ctx, from, b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func platformVariant(d descriptor) string {
	if d.Platform == nil {
		return ""
	}
	return d.Platform.Variant
}

func (c *platformCollector) addManifest(ctx context.Context, from blobStore, m manifest) error {
	b, err := readDocument(from.blob(ctx, m.Config.Digest))
	if err != nil {
		return err
	}
	config, err := readConfiguration(b, m.Config.Digest)
	if err != nil || !c.needsPlatform(config.platform()) {
		return err
	}
	var layers []image.Layer
	for _, l := range m.Layers {
		layers = append(layers, image.Layer{Digest: l.Digest, Size: l.Size})
		c.src.layers[l.Digest] = func(ctx context.Context) (io.ReadCloser, error) { return from.blob(ctx, l.Digest) }
	}
	c.add(config, layers)
	return nil
}

// finish returns the collected Source, or an error if the image has none of the wanted platforms.
func (c *platformCollector) finish() (*Source, error) {
	if len(c.offered) == 0 {
		return nil, errors.New("it holds no container image")
	}
	if len(c.src.Image.Platforms) == 0 && c.unsaved != "" {
		return nil, fmt.Errorf("it lacks the files for %s; pull the image with --platform %[1]s, and save it again", c.unsaved)
	}
	if len(c.src.Image.Platforms) == 0 {
		return nil, fmt.Errorf("it is for %.200q, and the hosts need linux/%s; build or pull it for that platform",
			strings.Join(c.offered, ", "), strings.Join(c.wanted, " or linux/"))
	}

	for _, arch := range c.wanted {
		if _, ok := c.src.Image.For(arch); !ok {
			c.src.Lacks = append(c.src.Lacks, arch)
		}
	}
	_, err := c.src.Image.Encode()
	return c.src, err
}

// readDocument reads and closes a manifest or configuration of at most maxDocument bytes. err is the result of opening r.
func readDocument(r io.ReadCloser, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer r.Close()
	var b bytes.Buffer
	if _, err := b.ReadFrom(io.LimitReader(r, maxDocument+1)); err != nil {
		return nil, err
	}
	if b.Len() > maxDocument {
		return nil, fmt.Errorf("a manifest or configuration has more than %s", bytesize.Binary(maxDocument))
	}
	return b.Bytes(), nil
}
