package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const amd, arm, onlyA = "linux/amd64", "linux/arm64", "amd64=a -arm64"

type archiveCase struct {
	name       string
	files      files
	pick, want string
}

func archives() []archiveCase {
	config, layer := configOf("a", amd), layerOf("a")
	one := func(configName, layerName, layer string) files {
		return files{}.savedAs(savedImage{configName, []string{"localhost/shop:latest"}, []string{layerName}}, config, layer)
	}
	legacy := files{}.saved("a", amd, "shop:1", "shop:latest")
	two := legacy.saved("b", amd, "docker.io/library/db:2")
	podman := one(hexOf(config)+".json", hexOf(layer)+".tar", layer)
	oci := layout(func(f files) []object { return []object{named("shop", f.image("a", amd))} })
	ociTwo := layout(func(f files) []object { return []object{named("x", f.image("a", amd)), named("y", f.multi())} })
	multi := layout(func(f files) []object {
		return []object{
			{"digest": f.multi()["digest"], "annotations": object{"io.containerd.image.name": "docker.io/library/shop:1", "org.opencontainers.image.ref.name": "1"}},
		}
	})
	manifestOf := func(label, platform string) string {
		return "blobs/sha256/" + files{}.image(label, platform)["digest"].(string)[len("sha256:"):]
	}
	armManifest := manifestOf("arm", arm)
	containerd := multi.savedAs(savedImage{blobName(configOf("amd", amd)), []string{"shop:1"}, []string{blobName(gzipped(layerOf("amd")))}},
		configOf("amd", amd), gzipped(layerOf("amd")))
	raw := func(manifest object) files {
		return layout(func(f files) []object { f.blob(config); f.blob("{}"); return []object{f.blob(encode(manifest))} })
	}
	return []archiveCase{
		{"docker", legacy, "", onlyA},
		{"docker 25", oci.savedAs(savedImage{blobName(config), nil, []string{blobName(layer)}}, config, layer), "", onlyA},
		{"docker with containerd", containerd, "", "amd64=amd arm64=arm"},
		{"docker with containerd, by name", containerd, "shop:1", "amd64=amd arm64=arm"},
		{"docker with containerd, one platform pulled", containerd.without(armManifest), "", "amd64=amd -arm64"},
		{"an empty manifest.json", oci.with("manifest.json", "null"), "", onlyA},
		{"podman", podman, "shop", onlyA},
		{"podman's own name", podman, "localhost/shop", onlyA},
		{"crane", one(digest(config), hexOf(gzipped(layer))+".tar.gz", gzipped(layer)), "", onlyA},
		{"a compressed layer under its plain digest", one("c.json", hexOf(layer)+".tar", zstded(layer)), "", onlyA},
		{"a shared layer", legacy.with("a/layer.tar", "->../z/layer.tar").with("z/layer.tar", layer), "", onlyA},
		{"a link to a link", legacy.with("a/layer.tar", "->../y").with("y", "->z").with("z", layer), "", onlyA},
		{"two platforms of one name", legacy.saved("b", arm, "shop:1"), "", "amd64=a arm64=b"},
		{"layout", oci, "", onlyA},
		{"index", multi, "", "amd64=amd arm64=arm"},
		{"index with one platform pulled", multi.without(armManifest), "", "amd64=amd -arm64"},

		{"two images", two, "", `!holds the images ["shop:1" "docker.io/library/db:2"]`},
		{"the first by its second tag", two, "shop", onlyA},
		{"the second", two, "db:2", "amd64=b -arm64"},
		{"a third", two, "db:3", `!holds no image "db:3"`},
		{"two images without names", files{}.saved("a", amd).saved("b", amd), "", "!several images for"},
		{"two in a layout", ociTwo, "", "!name one as PATH:NAME"},
		{"one of a layout", ociTwo, "y", "amd64=amd arm64=arm"},

		{"wrong platform", files{}.saved("a", "linux/s390x"), "", `!it is for "linux/s390x", and the hosts need linux/amd64 or linux/arm64`},
		{"wrong system", files{}.saved("a", "windows/amd64"), "", `!it is for "windows/amd64"`},
		{"no wanted platform pulled", multi.without(armManifest).without(manifestOf("amd", amd)).without(manifestOf("v3", amd)), "", "!lacks the files"},
		{"changed configuration", legacy.with(hexOf(config)+".json", config+" "), "", "!configuration does not match"},
		{"changed configuration in a layout", oci.with(blobName(config), config+" "), "", "!configuration does not match"},
		{"changed manifest", multi.with(armManifest, multi[armManifest]+" "), "", "!manifest does not match"},
		{"no layer", legacy.without("a/layer.tar"), "", "!layer.tar"},
		{"a loop of links", legacy.with("a/layer.tar", "->layer.tar"), "", "!layer.tar"},
		{"too few layers", legacy.with("manifest.json", encode([]savedImage{{Config: hexOf(config) + ".json"}})), "", "!names 0 layers"},
		{"a name outside", legacy.with("manifest.json", `[{"Config":"../c"}]`), "", "!outside of it"},
		{"a digest outside", raw(object{"config": object{"digest": "sha256:../../../c"}}), "", "!outside of it"},
		{
			"a layer that is no digest",
			raw(object{"config": object{"digest": digest(config)}, "layers": []object{{"digest": "sha256:../x"}}}), "", "!named by SHA-256",
		},
		{"many manifests", layout(func(f files) []object { return slices.Repeat([]object{f.blob("{}")}, maxReads+1) }), "", "!more than 64 manifests"},
		{"a chart", raw(object{"config": object{"digest": digest("{}")}}), "", "!holds no container image"},
		{"docker export", files{"etc/passwd": "root"}, "", "!not with export"},
		{"a web app", files{"manifest.json": `{"name":"shop"}`}, "", "!read its manifest.json"},
	}
}

func TestImagesAreReadFromEachArchiveLayout(t *testing.T) {
	for _, c := range archives() {
		for form, path := range map[string]string{"directory": c.files.dir(t), "tar": filepath.Join(files{"a:b.tar": c.files.tar()}.dir(t), "a:b.tar")} {
			src, err := FromFile(t.Context(), strings.TrimSuffix(path+":"+c.pick, ":"), both)
			check(t, c.name+", "+form, src, err, c.want)
		}
		src, err := FromReader(t.Context(), strings.NewReader(c.files.tar()), c.pick, both)
		check(t, c.name+", stream", src, err, c.want)
	}
}

func TestPlainAndCompressedArchivesAreRead(t *testing.T) {
	plain := files{}.saved("a", amd, "shop:1").tar()
	gz, zst := gzipped(plain), zstded(plain)
	dir, temp := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", temp)
	for name, c := range map[string]struct{ content, want string }{
		"plain": {plain, onlyA}, "gzip": {gz, onlyA}, "zstd": {zst, onlyA},
		"empty":          {"", "!did docker save fail"},
		"text":           {"Error response from daemon", "!not a whole tar"},
		"truncated":      {plain[:520], "!not a whole tar"},
		"truncated gzip": {gz[:len(gz)-1], "!read it: unexpected EOF"},
		"truncated zstd": {zst[:len(zst)-1], "!read it: unexpected EOF"},
		"long names":     {files{strings.Repeat("x", maxName): ""}.tar(), "!too long names"},
		"large manifest": {files{"manifest.json": strings.Repeat(" ", maxDocument+1)}.tar(), "!more than 8 MiB"},
	} {
		path := filepath.Join(dir, name)
		os.WriteFile(path, []byte(c.content), 0o600)
		src, err := FromFile(t.Context(), path, both)
		check(t, name, src, err, c.want)

		r, w, _ := os.Pipe()
		go func() { io.WriteString(w, c.content); w.Close() }()
		src, err = FromReader(t.Context(), r, "another:name", both)
		r.Close()
		check(t, name+" from a pipe", src, err, c.want)
	}
	for path, want := range map[string]string{"plain:another": `!holds no image "another"`, "none:shop": "!no such file"} {
		src, err := FromFile(t.Context(), filepath.Join(dir, path), both)
		check(t, path, src, err, want)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("temporary files: %v", left)
	}
}

// TestLinksOutOfAnArchiveAreNotFollowed: an image from a stranger must not make apply send other files to the mesh.
func TestLinksOutOfAnArchiveAreNotFollowed(t *testing.T) {
	outside := files{"layer.tar": gzipped("private")}.dir(t)
	f := files{}.saved("a", amd).without("a/layer.tar")
	for _, link := range [][2]string{{"a/layer.tar", outside + "/layer.tar"}, {"a", outside}, {"a", "../" + filepath.Base(outside)}} {
		f := f.with(link[0], "->"+link[1])
		src, err := FromFile(t.Context(), f.dir(t), both)
		check(t, fmt.Sprint("directory ", link), src, err, "!layer.tar")
		src, err = FromReader(t.Context(), strings.NewReader(f.tar()), "", both)
		check(t, fmt.Sprint("tar ", link), src, err, "!layer.tar")
	}
}

// zeros never ends.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestReadingAStreamEndsWhenCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := FromReader(ctx, zeros{}, "", both); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// FuzzArchive has plain archives only: a compressed one may fill 64 GiB of disk.
func FuzzArchive(f *testing.F) {
	for _, c := range archives() {
		f.Add(c.files.tar(), c.pick)
	}
	f.Fuzz(func(t *testing.T, archive, name string) {
		if !strings.HasPrefix(archive, "./") {
			return
		}
		src, err := FromReader(t.Context(), strings.NewReader(archive), name, both)
		if err != nil {
			return
		}
		defer src.Close()
		if _, err := src.Image.Encode(); err != nil || len(src.Image.Platforms)+len(src.Lacks) != len(both) {
			t.Fatalf("%+v, %v", src, err)
		}
		for _, p := range src.Image.Platforms {
			for _, l := range p.Layers {
				readDocument(src.Open(t.Context(), l.Digest))
			}
		}
	})
}
