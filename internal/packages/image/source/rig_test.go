package source

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// files is the content of an archive, by name. A content of ->TARGET is a symbolic link.
type files map[string]string

type object = map[string]any

func encode(v any) string {
	b, _ := json.Marshal(v)
	return string(b)
}

func digest(content string) string { return digestOf([]byte(content)) }

func hexOf(content string) string { return strings.TrimPrefix(digest(content), "sha256:") }

func blobName(content string) string { return "blobs/sha256/" + hexOf(content) }

func gzipped(s string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	io.WriteString(w, s)
	w.Close()
	return b.String()
}

func zstded(s string) string {
	w, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	defer w.Close()
	return string(w.EncodeAll([]byte(s), nil))
}

// Each image under test has a label, which is its CMD and the end of its only layer.
func layerOf(label string) string { return "layer of " + label }

func configOf(label, platform string) string {
	system, arch, _ := strings.Cut(platform, "/")
	return encode(object{
		"os": system, "architecture": arch, "config": object{"Cmd": []string{label}},
		"rootfs": object{"diff_ids": []string{digest(layerOf(label))}},
	})
}

// saved adds an image to manifest.json, with the names of docker save before version 25.
func (f files) saved(label, platform string, tags ...string) files {
	config := configOf(label, platform)
	return f.savedAs(savedImage{hexOf(config) + ".json", tags, []string{label + "/layer.tar"}}, config, layerOf(label))
}

func (f files) savedAs(s savedImage, config, layer string) files {
	var list []savedImage
	json.Unmarshal([]byte(f["manifest.json"]), &list)
	return f.with("manifest.json", encode(append(list, s))).with(s.Config, config).with(s.Layers[0], layer)
}

func (f files) with(name, content string) files {
	out := files{}
	maps.Copy(out, f)
	out[name] = content
	return out
}

func (f files) without(name string) files {
	out := maps.Clone(f)
	delete(out, name)
	return out
}

// blob adds a blob, and returns its descriptor.
func (f files) blob(content string) object {
	f[blobName(content)] = content
	return object{"digest": digest(content), "size": len(content)}
}

// image adds the blobs of an image for OS/ARCH or OS/ARCH/VARIANT, and returns its descriptor.
func (f files) image(label, platform string) object {
	p := strings.Split(platform+"/", "/")
	d := f.blob(encode(object{"config": f.blob(configOf(label, p[0]+"/"+p[1])), "layers": []object{f.blob(gzipped(layerOf(label)))}}))
	d["platform"] = object{"os": p[0], "architecture": p[1], "variant": p[2]}
	return d
}

// multi adds an index as buildx writes it, and returns its descriptor.
func (f files) multi() object {
	return f.blob(index(f.image("proof", "unknown/unknown"), f.image("win", "windows/amd64"), f.image("v3", "linux/amd64/v3"),
		f.image("amd", "linux/amd64"), f.image("arm32", "linux/arm/v7"), f.image("arm", "linux/arm64/v8")))
}

func index(manifests ...object) string { return encode(object{"manifests": manifests}) }

func named(name string, d object) object {
	return object{"digest": d["digest"], "annotations": object{"org.opencontainers.image.ref.name": name}}
}

// layout returns an OCI layout with the manifests that add returns.
func layout(add func(files) []object) files {
	f := files{}
	f["index.json"] = index(add(f)...)
	return f
}

func (f files) tar() string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if to, ok := strings.CutPrefix(f[name], "->"); ok {
			w.WriteHeader(&tar.Header{Name: "./" + name, Typeflag: tar.TypeSymlink, Linkname: to})
		} else {
			w.WriteHeader(&tar.Header{Name: "./" + name, Size: int64(len(f[name]))})
			io.WriteString(w, f[name])
		}
	}
	w.Close()
	return b.String()
}

// dir writes the files into a new directory.
func (f files) dir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range f {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if to, ok := strings.CutPrefix(content, "->"); ok && err == nil {
			err = os.Symlink(to, path)
		} else if err == nil {
			err = os.WriteFile(path, []byte(content), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

var both = []string{"amd64", "arm64"}

// check compares a source with want: ARCH=LABEL for each platform and -ARCH for each that it
// lacks, or ! and a part of the error. Each layer must have its digest and size.
func check(t *testing.T, name string, src *Source, err error, want string) {
	t.Helper()
	if why, refused := strings.CutPrefix(want, "!"); refused || err != nil {
		if !refused || err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v, want %s", name, err, want)
		}
		return
	}
	defer src.Close()
	var got []string
	for _, p := range src.Image.Platforms {
		label, l := p.Config.Cmd[0], p.Layers[0]
		got = append(got, p.Arch+"="+label)
		b, err := readDocument(src.Open(t.Context(), l.Digest))
		if err != nil || digestOf(b) != l.Digest || int64(len(b)) != l.Size || p.ID != digest(configOf(label, "linux/"+p.Arch)) {
			t.Errorf("%s: %+v has the layer %q, %v", name, p, b, err)
		}
	}
	slices.Sort(got)
	for _, arch := range src.Lacks {
		got = append(got, "-"+arch)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s: %s, want %s", name, got, want)
	}
}
