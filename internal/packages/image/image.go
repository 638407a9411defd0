// Package image describes container images as the mesh stores them: one small artifact package with the settings of each
// platform, and one for each layer. It lists layers, applies them to a file tree in memory, and decides whether an app
// can run from that tree. It does no file I/O.
package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// format is the version number of the encoding of an Image.
const format = 1

// MaxEncoded is the size limit of an encoded Image.
const MaxEncoded = 1 << 20

// Image lists the settings and layers of a container image for each architecture. It is stored as an artifact package, whose
// digest thus covers all layers.
type Image struct {
	Format    int        `json:"ganglion_image"`
	Platforms []Platform `json:"platforms"` // sorted by Arch
}

// Platform is an image for one architecture.
type Platform struct {
	Arch   string  `json:"arch"` // architecture, as a GOARCH value
	ID     string  `json:"id"`   // digest of the original configuration, which engines show as the image's ID
	Config Config  `json:"config"`
	Layers []Layer `json:"layers"` // in order, with the base layer first
}

// Layer identifies the package of one image layer: a tar, which may be compressed with gzip or zstd.
type Layer struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
}

// Config has the settings of an image. Its JSON is that of Docker's and the OCI's configuration.
type Config struct {
	Entrypoint   []string            `json:",omitempty"`
	Cmd          []string            `json:",omitempty"`
	Env          []string            `json:",omitempty"`
	User         string              `json:",omitempty"`
	WorkingDir   string              `json:",omitempty"`
	StopSignal   string              `json:",omitempty"`
	ExposedPorts map[string]struct{} `json:",omitempty"`
	Volumes      map[string]struct{} `json:",omitempty"`
	Healthcheck  *Healthcheck        `json:",omitempty"`
}

// Healthcheck is the HEALTHCHECK of an image. Only Docker's format has one.
type Healthcheck struct {
	Test        []string      `json:",omitempty"` // ["NONE"], ["CMD", program, args...] or ["CMD-SHELL", script]
	Interval    time.Duration `json:",omitempty"`
	Timeout     time.Duration `json:",omitempty"`
	StartPeriod time.Duration `json:",omitempty"`
	Retries     int           `json:",omitempty"`
}

// Encode returns the bytes of the artifact package that describes the image. Equal images give equal bytes in every release.
func (im Image) Encode() ([]byte, error) {
	im.Format = format
	im.Platforms = slices.SortedFunc(slices.Values(im.Platforms), func(a, b Platform) int { return strings.Compare(a.Arch, b.Arch) })
	b, err := json.Marshal(im)
	if err != nil {
		return nil, err
	}
	_, err = Decode(b)
	return b, err
}

// Decode parses and validates the bytes that Image.Encode has returned.
func Decode(b []byte) (im Image, err error) {
	if len(b) > MaxEncoded {
		return im, fmt.Errorf("the settings of an image have at most %d bytes", MaxEncoded)
	}
	switch err := json.Unmarshal(b, &im); {
	case im.Format > format: // checked before err, because a newer format may not unmarshal
		return Image{}, fmt.Errorf("the image has format %d, and this release reads %d; upgrade ganglion", im.Format, format)
	case err != nil || im.Format < 1:
		return Image{}, errors.New("the package is not an image; ganglion image push prints the digest of one")
	}
	layers := im.Layers()
	if len(layers) == 0 || len(layers) != len(im.Platforms) || !syntax.ValidLayers(layers) {
		return Image{}, fmt.Errorf("an image has 1 to %d architectures, each once and with at most %d layers, named by SHA-256",
			syntax.MaxPlatforms, syntax.MaxLayers)
	}
	return im, nil
}

// Layers returns the digests of the layers by architecture, in the form that intent.Run uses.
func (im Image) Layers() map[string][]string {
	out := map[string][]string{}
	for _, p := range im.Platforms {
		out[p.Arch] = []string{}
		for _, l := range p.Layers {
			out[p.Arch] = append(out[p.Arch], l.Digest)
		}
	}
	return out
}

// For returns the image's Platform for the architecture arch, and reports whether there is one.
func (im Image) For(arch string) (Platform, bool) {
	i := slices.IndexFunc(im.Platforms, func(p Platform) bool { return p.Arch == arch })
	if i < 0 {
		return Platform{}, false
	}
	return im.Platforms[i], true
}

// Argv returns the command line of a copy. command replaces ENTRYPOINT and CMD, args replaces CMD.
func (c Config) Argv(command, args []string) []string {
	if slices.Equal(c.Entrypoint, []string{""}) { // how a Dockerfile removes the ENTRYPOINT of its base
		c.Entrypoint = nil
	}
	switch {
	case len(command) > 0:
		return slices.Concat(command, args)
	case len(args) > 0:
		return slices.Concat(c.Entrypoint, args)
	}
	return slices.Concat(c.Entrypoint, c.Cmd)
}

// Environ returns the image's environment variables, by name.
func (c Config) Environ() map[string]string {
	env := map[string]string{}
	for _, kv := range c.Env {
		if name, value, ok := strings.Cut(kv, "="); ok && name != "" {
			env[name] = value
		}
	}
	return env
}

// Dir returns the working directory of a copy: dir, or else the image's.
func (c Config) Dir(dir string) string {
	if dir == "" {
		dir = c.WorkingDir
	}
	return path.Join("/", dir)
}

// Candidates returns the paths at which a program is looked for, as execvp(3) does.
func Candidates(program, searchPath, dir string) (paths []string) {
	inDir := func(p string) string {
		if path.IsAbs(p) {
			return p
		}
		return path.Join(dir, p)
	}
	if strings.Contains(program, "/") {
		return []string{inDir(program)}
	}
	for d := range strings.SplitSeq(searchPath, ":") {
		paths = append(paths, inDir(path.Join(d, program)))
	}
	return paths
}

// IsInit reports whether a program is an init system, which runs only as process 1.
func IsInit(program string) bool {
	return slices.Contains([]string{"init", "systemd", "my_init"}, path.Base(program))
}

// The content of the directory of an unpacked image.
const (
	RootDir   = "root"       // directory with the image's root file system
	AboutFile = "image.json" // file with the image's metadata: the Unpacked struct as JSON
)

// Unpacked is the metadata that a host stores next to the files of an unpacked image.
type Unpacked struct {
	Config   Config   `json:"config"`
	Accounts Accounts `json:"accounts"`
}
