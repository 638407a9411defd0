package source

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// errNotSaved is returned for a platform that an archive names but does not hold.
var errNotSaved = errors.New("the archive lacks it")

// FromFile reads an image from an archive, or from the directory of an OCI layout. The form PATH:NAME picks one of several images.
func FromFile(ctx context.Context, file string, archs []string) (*Source, error) {
	pick := ""
	for i := len(file); i > 0; i = strings.LastIndexByte(file[:i], ':') {
		if _, err := os.Stat(file[:i]); err == nil {
			file, pick = file[:i], strings.TrimPrefix(file[i:], ":")
			break
		}
	}

	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	a := &archive{closers: []io.Closer{f}}
	if info, statErr := f.Stat(); statErr == nil && info.IsDir() {
		if a.dir, err = os.OpenRoot(file); err == nil {
			a.closers = append(a.closers, a.dir)
		}
	} else {
		err = a.indexTar(ctx, f)
	}
	return a.newSource(ctx, err, pick, pick != "", archs)
}

// FromReader reads an image archive from r. If the archive holds several images, name selects one of them.
func FromReader(ctx context.Context, r io.Reader, name string, archs []string) (*Source, error) {
	a := &archive{}
	return a.newSource(ctx, a.indexTar(ctx, r), name, false, archs)
}

// newSource returns the Source of the named image in the archive, or closes the archive on an error. err is the result
// of opening the archive. With strict, the image must have the name even if it is the only one.
func (a *archive) newSource(ctx context.Context, err error, name string, strict bool, archs []string) (src *Source, _ error) {
	c := newCollector(archs)
	if err == nil {
		err = a.collect(ctx, c, name, strict)
	}
	if err == nil {
		src, err = c.finish()
	}
	if c.src.files = append(c.src.files, a); err != nil {
		c.src.Close()
		return nil, err
	}
	return src, nil
}

// savedImage is an entry of the manifest.json that docker save writes.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// collect adds the wanted platforms of the named image to c. It prefers Docker's manifest.json, whose configuration has
// the HEALTHCHECK. Docker lists only one platform of an image there, and the others in index.json.
func (a *archive) collect(ctx context.Context, c *platformCollector, name string, strict bool) error {
	var list []savedImage
	if err := a.readJSON("manifest.json", &list); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	docker := len(list) > 0
	if docker {
		if err := a.addDockerSavedImages(c, list, name, strict); err != nil || len(c.src.Image.Platforms) == len(c.wanted) {
			return err
		}
	}

	var index manifest
	err := a.readJSON("index.json", &index)
	if err == nil {
		index.Manifests, err = selectImage(index.Manifests, name, strict || len(list) > 1, namesOf)
	}
	switch {
	case err != nil && docker:
		return nil //nolint:nilerr // the image has no other platforms
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("it has neither manifest.json nor index.json; write it with docker save or podman save, not with export")
	case err != nil:
		return err
	}

	b, err := json.Marshal(index)
	if err != nil {
		return err
	}
	return c.walk(ctx, a, b)
}

func namesOf(d descriptor) []string {
	return slices.DeleteFunc([]string{d.Annotations["io.containerd.image.name"], d.Annotations["org.opencontainers.image.ref.name"]},
		func(s string) bool { return s == "" })
}

// selectImage returns the entries of an archive's index that belong to the image with the given name, one for each platform.
func selectImage[T any](all []T, name string, strict bool, namesOf func(T) []string) ([]T, error) {
	want, _ := NormalizeImageName(name)
	var named []T
	var offered []string
	for _, entry := range all {
		names := namesOf(entry)
		if slices.ContainsFunc(names, func(n string) bool {
			full, _ := NormalizeImageName(n)
			short, _ := NormalizeImageName(strings.TrimPrefix(n, "localhost/")) // podman puts localhost/ before the names of images that it builds
			return n == name || want != "" && (full == want || short == want)
		}) {
			named = append(named, entry)
		}
		if first := strings.Join(names[:min(1, len(names))], ""); !slices.Contains(offered, first) && len(offered) < 20 {
			offered = append(offered, first)
		}
	}

	switch {
	case len(named) > 0:
		return named, nil
	case len(offered) <= 1 && !strict:
		return all, nil
	case name == "":
		return nil, fmt.Errorf("it holds the images %.300q; name one as PATH:NAME", offered)
	}
	return nil, fmt.Errorf("it holds no image %.80q, but %.300q", name, offered)
}

func (a *archive) addDockerSavedImages(c *platformCollector, list []savedImage, name string, strict bool) error {
	list, err := selectImage(list, name, strict, func(s savedImage) []string { return s.RepoTags })
	for _, s := range list {
		if err := a.addDockerSavedImage(c, s); err != nil {
			return err
		}
	}
	return err
}

func (a *archive) addDockerSavedImage(c *platformCollector, s savedImage) error {
	b, err := readDocument(a.reader(s.Config))
	if err != nil {
		return err
	}
	config, err := readConfiguration(b, digestFromFileName(s.Config))
	if err != nil {
		return err
	}

	if p, found := c.src.Image.For(config.Architecture); found && len(s.RepoTags) == 0 && config.OS == "linux" && p.ID != config.id {
		return fmt.Errorf("it holds several images for linux/%s without names; save one, or save them by name", p.Arch)
	}
	if !c.needsPlatform(config.platform()) {
		return nil
	}
	if len(s.Layers) != len(config.RootFS.DiffIDs) {
		return fmt.Errorf("its manifest names %d layers and its configuration %d; save the image again", len(s.Layers), len(config.RootFS.DiffIDs))
	}

	var layers []image.Layer
	for i, file := range s.Layers {
		l, err := a.savedLayer(file, config.RootFS.DiffIDs[i])
		if err != nil {
			return err
		}
		layers = append(layers, l)
		c.src.layers[l.Digest] = func(context.Context) (io.ReadCloser, error) { return a.reader(file) }
	}
	c.add(config, layers)
	return nil
}

// savedLayer returns the size of a layer file and the digest that its bytes must have. For a plain tar that is
// plainDigest, from the configuration. For a compressed one it is taken from the file's name, or else computed.
func (a *archive) savedLayer(file, plainDigest string) (image.Layer, error) {
	r, err := a.open(file)
	if err != nil {
		return image.Layer{}, err
	}
	l := image.Layer{Digest: plainDigest, Size: r.Size()}
	if !isCompressed(r) {
		return l, nil
	}
	if l.Digest = digestFromFileName(file); l.Digest == "" || l.Digest == plainDigest {
		sum := sha256.New()
		_, err = io.Copy(sum, r)
		l.Digest = fmt.Sprintf("sha256:%x", sum.Sum(nil))
	}
	return l, err
}

// digestFromFileName returns the digest that a file of an archive is named after, or "".
func digestFromFileName(file string) string {
	hexed, _, _ := strings.Cut(strings.TrimPrefix(path.Base(file), "sha256:"), ".")
	if len(hexed) != 2*sha256.Size || strings.Trim(hexed, "0123456789abcdef") != "" {
		return ""
	}
	return "sha256:" + hexed
}

func (a *archive) manifest(ctx context.Context, digest string) ([]byte, error) {
	b, err := readDocument(a.blob(ctx, digest))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNotSaved
	}
	return b, err
}

func (a *archive) blob(_ context.Context, digest string) (io.ReadCloser, error) {
	return a.reader("blobs/" + strings.Replace(digest, ":", "/", 1))
}

func (a *archive) readJSON(file string, v any) error {
	b, err := readDocument(a.reader(file))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("read its %s: %w", file, err)
	}
	return nil
}
