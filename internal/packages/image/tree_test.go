package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// header reads a word: DIR/, FILE, FILE=CONTENT, PROGRAM*, PIPE|, DEVICE#, LINK->TARGET or
// HARDLINK=>TARGET.
func header(word string) (*tar.Header, string) {
	if name, to, ok := strings.Cut(word, "->"); ok {
		return &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: to}, ""
	}
	if name, to, ok := strings.Cut(word, "=>"); ok {
		return &tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: to}, ""
	}
	name, body, _ := strings.Cut(word, "=")
	for suffix, kind := range map[string]byte{"/": tar.TypeDir, "*": tar.TypeReg, "|": tar.TypeFifo, "#": tar.TypeChar} {
		if stem, ok := strings.CutSuffix(word, suffix); ok {
			return &tar.Header{Typeflag: kind, Name: stem, Mode: 0o755}, ""
		}
	}
	return &tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(body))}, body
}

// layerOf returns the tar of some words. It leaves out those that a tar cannot hold.
func layerOf(words string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for word := range strings.FieldsSeq(words) {
		if h, body := header(word); w.WriteHeader(h) == nil {
			io.WriteString(w, body)
		}
	}
	w.Close()
	return b.Bytes()
}

func tarOf(t *testing.T, h *tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := tar.NewWriter(&b).WriteHeader(h); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// treeOf applies layers of words, which ; separates. It returns the content of the files too.
func treeOf(layers string) (*Tree, map[[2]int]string, error) {
	tree, bodies := NewTree(), map[[2]int]string{}
	for n, words := range strings.Split(layers, ";") {
		entries, err := Scan(bytes.NewReader(layerOf(words)), 1<<20, func(i int, _ Entry, r io.Reader) error {
			b, err := io.ReadAll(r)
			bodies[[2]int{n, i}] = string(b)
			return err
		})
		if err == nil {
			err = tree.Apply(entries)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return tree, bodies, nil
}

func mustTree(t *testing.T, layers string) *Tree {
	t.Helper()
	tree, _, err := treeOf(layers)
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

var trees = []struct{ name, layers, want string }{
	{"no files", "", ""},
	{"implied directories", "a/b/c=1 p|", "a/ a/b/ a/b/c=1 p|"},
	{"absolute names", "/etc/ //etc/a=1 ./b /c=>/etc/a", "b c=1 etc/ etc/a=1"},
	{"dots inside the image", "a/../b ./c/./d ..e", "..e b c/ c/d"},
	{"the later file wins", "a=1 b=1 b=2; a=3", "a=3 b=2"},
	{"directories merge", "d/a; d/ d/b", "d/ d/a d/b"},
	{"a file replaces a directory", "d/a; d=1", "d=1"},
	{"a directory replaces a file", "d=1; d/ d/a", "d/ d/a"},
	{"a directory replaces a link", "x/a d->x; d/ d/b", "d/ d/b x/ x/a"},
	{"a file replaces a link, not its target", "a=1 l->a; l=2", "a=1 l=2"},
	{"a replaced directory does not come back", "d/a; d=1; d/", "d/"},

	{"whiteouts", "a b d/e/f; .wh.a .wh.d", "b"},
	{"whiteouts of nothing", "a; .wh.b x/.wh.y a/.wh.z .wh.", "a"},
	{"whiteouts of the dots", "d/a; d/.wh.. d/.wh... .wh...", "d/ d/a"},
	{"a whiteout spares its own layer", "a=1 b=1; a=2 .wh.a .wh.b b=2", "a=2 b=2"},
	{"a whiteout after its directory", "d/a; d/b .wh.d", "d/ d/b"},
	{"a whiteout of a link", "d/a l->d; .wh.l", "d/ d/a"},
	{"a whiteout through a link", "d/a d/b l->/d; l/.wh.a", "d/ d/b l->/d"},
	{"a whiteout through an escaping link", "a l->../../..; l/.wh.a", "l->../../.."},
	{"opaque first", "d/a d/s/a e; d/.wh..wh..opq d/b d/s/b", "d/ d/b d/s/ d/s/b e"},
	{"opaque last", "d/a d/s/a e; d/b d/s/b d/.wh..wh..opq", "d/ d/b d/s/ d/s/b e"},
	{"opaque root", "a d/a; b .wh..wh..opq", "b"},
	{"opaque and new", "d/.wh..wh..opq", "d/"},
	{"opaque through a link", "d/a l->d; l/.wh..wh..opq", "d/ l->d"},

	{"a hard link to a lower layer", "a=1; b=>a", "a=1 b=1"},
	{"a hard link outlives its target", "a=1 b=>a c=1 d=>c; .wh.a c=2", "b=1 c=2 d=1"},
	{"a hard link to itself", "a=1 a=>a", "a=1"},
	{"a hard link through a link", "d/a=1 l->/d b=>l/a", "b=1 d/ d/a=1 l->/d"},
	{"a hard link to a link", "l->/etc/shadow h=>l", "h->/etc/shadow l->/etc/shadow"},

	{"a write through a link", "usr/lib/ lib->usr/lib; lib/a", "lib->usr/lib usr/ usr/lib/ usr/lib/a"},
	{"an absolute link stays inside", "d/l->/etc d/l/a", "d/ d/l->/etc etc/ etc/a"},
	{"an escaping link stays inside", "d/l->../../../etc d/l/a", "d/ d/l->../../../etc etc/ etc/a"},
	{"dots follow the link before them", "x/y/ a->x/y b->a/.. b/f", "a->x/y b->a/.. x/ x/f x/y/"},
	{"an unused loop", "a->b b->a", "a->b b->a"},

	{"devices", "dev/ dev/null# a=1", "a=1 dev/"},
	{"hard links to a device", "dev/ dev/tty0# dev/console=>dev/tty0 dev/c=>dev/console", "dev/"},
	{"a hard link to a file that replaced a device", "a# a=1 b=>a", "a=1 b=1"},

	{"a name above the root", "../a", "refused: leads out"},
	{"a name that climbs", "/a/../../b", "refused: leads out"},
	{"a hard link above the root", "a=>../etc/shadow", "refused: leads out"},
	{"a hard link to a file of the host", "l->/etc a=>l/passwd", "refused: not a file of the image"},
	{"a hard link to a directory", "d/ a=>d", "refused: not a file of the image"},
	{"a hard link to the root", "a=>/", "refused: not a file of the image"},
	{"a hard link to a removed file", "a; .wh.a b=>a", "refused: not a file of the image"},
	{"a write through a loop", "a->b b->a a/f", "refused: loop of links"},
	{"a whiteout through a loop", "a->a; a/.wh.f", "refused: loop of links"},
	{"a link without a target", "a->", "refused: no valid target"},
	{"a long target", "a->" + strings.Repeat("x", maxLink+1), "refused: no valid target"},
	{"a file in a file", "a; a/b", "refused: not a directory"},
	{"the root as a link", ".->/etc", "refused: root is not a directory"},
	{"a long name", strings.Repeat("x", maxName+1), "refused: too long"},
	{"a long path", strings.Repeat("x/", maxPath/2) + "x", "refused: longer than 2048"},
	{"a long path behind a link", "l->" + strings.Repeat("x/", maxPath/2) + " l/a", "refused: too long"},
}

func TestLayersAreMergedIntoOneTree(t *testing.T) {
	for _, c := range trees {
		tree, bodies, err := treeOf(c.layers)
		if why, refused := strings.CutPrefix(c.want, "refused: "); refused || err != nil {
			if !refused || !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %v, want %s", c.name, err, c.want)
			}
			continue
		}
		var got []string
		for name, f := range tree.All() {
			got = append(got, name+map[byte]string{
				tar.TypeDir: "/", tar.TypeFifo: "|", tar.TypeSymlink: "->" + f.Link,
				tar.TypeReg: strings.TrimSuffix("="+bodies[[2]int{f.Layer, f.Index}], "="),
			}[f.Type])
		}
		if got[0] != "./" || strings.Join(got[1:], " ") != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestFilesAndAccountsAreFoundThroughSymlinks(t *testing.T) {
	tree := mustTree(t, "usr/bin/dash* usr/bin/sh->dash bin->/usr/bin loop->loop nix/x-passwd=users etc/passwd->../nix/x-passwd etc/group=old; etc/group=groups")
	for name, want := range map[string]string{"/bin/sh": "usr/bin/dash", "../bin/../bin/sh": "usr/bin/dash", "/bin/none": "", "/loop": "", "/bin/sh/x": ""} {
		if f := tree.Stat(name); (f == nil) != (want == "") || f != nil && f.Name != want {
			t.Errorf("%s: %+v, want %q", name, f, want)
		}
	}
	if got := tree.Accounts(); got != (Accounts{Passwd: "users", Group: "groups"}) {
		t.Errorf("%+v", got)
	}
	if got := mustTree(t, "etc/passwd=\x00ELF etc/group/").Accounts(); got != (Accounts{}) {
		t.Errorf("a program and a directory: %+v", got)
	}
}

func TestLayerScanKeepsModeOwnerTimeAndCapabilities(t *testing.T) {
	caps := "\x01\x00\x00\x02" + strings.Repeat("\x00", 16)
	got, err := Scan(bytes.NewReader(tarOf(t, &tar.Header{
		Typeflag: tar.TypeReg, Name: "/bin/ping", Mode: 0o104755, Uid: 70000, Gid: 5, ModTime: time.Unix(1e9, 0),
		PAXRecords: map[string]string{"SCHILY.xattr.security.capability": caps, "SCHILY.xattr.trusted.overlay.opaque": "y"},
	})), 0, nil)
	want := []Entry{{Name: "bin/ping", Type: tar.TypeReg, Mode: 0o4755, UID: 70000, GID: 5, Time: 1e9, Caps: caps}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestScanRefusesInvalidLayers(t *testing.T) {
	for want, layer := range map[string][]byte{
		"which Linux does not have": tarOf(t, &tar.Header{Name: "a", Uid: -1}),
		"unknown type":              tarOf(t, &tar.Header{Name: "a", Typeflag: 'V'}),
		"capabilities":              tarOf(t, &tar.Header{Name: "a", PAXRecords: map[string]string{"SCHILY.xattr.security.capability": strings.Repeat("x", 70_000)}}),
		`its size, at "c"`:          layerOf("a=123 b=45 c=6"),
	} {
		if _, err := Scan(bytes.NewReader(layer), 5, nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if _, err := Scan(bytes.NewReader(layerOf("a=123")[:514]), 5, nil); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("truncated: %v", err)
	}
	if _, err := Scan(bytes.NewReader(layerOf("a=1")), 5, func(int, Entry, io.Reader) error { return io.ErrShortWrite }); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("a failed store: %v", err)
	}
	text := bytes.TrimSuffix(layerOf("passwd="+strings.Repeat("x", maxText)), make([]byte, 1024))
	var texts []io.Reader
	for range maxMetadata / maxText {
		texts = append(texts, bytes.NewReader(text))
	}
	if _, err := Scan(io.MultiReader(texts...), 1<<40, nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "64 MiB") {
		t.Errorf("many kept texts: %v", err)
	}
}

// numbered returns n empty files whose names have a format.
func numbered(format string, n int) []Entry {
	out := make([]Entry, n)
	for i := range out {
		out[i] = Entry{Name: fmt.Sprintf(format, i), Type: tar.TypeReg}
	}
	return out
}

func TestOversizedFileTreesAreRefused(t *testing.T) {
	link := func(to string) []Entry { return []Entry{{Name: "l", Type: tar.TypeSymlink, Link: to}} }
	for name, c := range map[string]struct {
		tree   Tree // has used up a part of the limits
		layers [][]Entry
		want   string
	}{
		"files of all layers": {Tree{nodes: MaxFiles - 10}, [][]Entry{numbered("a%d", 6), numbered("b%d", 6)}, "more than 500000 files"},
		"implied directories": {Tree{nodes: MaxFiles - 10}, [][]Entry{numbered("%d/a/b/c", 3)}, "more than 500000 files"},
		"names of all layers": {Tree{metadata: maxMetadata - 20}, [][]Entry{numbered("a%d", 6), numbered("b%d", 6)}, "64 MiB"},
		"paths behind a link": {Tree{}, [][]Entry{link(strings.Repeat(strings.Repeat("x", 250)+"/", 8)), numbered("l/%d", 35_000)}, "64 MiB"},
		"long links":          {Tree{steps: maxSteps - 10_000}, [][]Entry{link(strings.Repeat("./", 2000)), numbered("l/%d", 10)}, "too long to follow"},
	} {
		var err error
		c.tree.root = NewTree().root
		for _, layer := range c.layers {
			if err != nil {
				t.Errorf("%s: before the last layer: %v", name, err)
			}
			err = c.tree.Apply(layer)
		}
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}

func TestRepeatedWhiteoutsTakeLinearTime(t *testing.T) {
	const n = 1000
	tree := mustTree(t, "old d/old")
	layer := slices.Concat(numbered("%d", n), numbered("d/%d", n), slices.Repeat([]Entry{{Name: opaqueName}, {Name: ".wh.d"}}, n))
	if err := tree.Apply(layer); err != nil || tree.steps > 10*n || tree.Stat("d/old") != nil {
		t.Errorf("%d steps, %v", tree.steps, err)
	}
}

// checkPaths checks that each path is new and lies directly in a directory that came before it.
// Such a path cannot pass through a link or leave the root.
func checkPaths(t *testing.T, tree *Tree) {
	seen := map[string]byte{}
	for name, f := range tree.All() {
		_, twice := seen[name]
		inDir := seen[path.Dir(name)] == tar.TypeDir || name == "." && f.Type == tar.TypeDir
		if twice || !inDir || path.Base(name) == ".." || path.IsAbs(name) || len(name) > maxPath || strings.Contains(name, "\x00") {
			t.Fatalf("path %q after %q", name, seen)
		}
		if !slices.Contains([]byte{tar.TypeDir, tar.TypeReg, tar.TypeSymlink, tar.TypeFifo}, f.Type) {
			t.Fatalf("%q has the type %q", name, f.Type)
		}
		seen[name] = f.Type
	}
}

// FuzzTree changes names and links, which FuzzScan rarely can: headers have a checksum.
func FuzzTree(f *testing.F) {
	for _, c := range trees {
		if len(c.layers) < 100 {
			f.Add(c.layers)
		}
	}
	f.Fuzz(func(t *testing.T, layers string) {
		if tree, _, err := treeOf(layers); err == nil {
			checkPaths(t, tree)
		}
	})
}

func FuzzScan(f *testing.F) {
	f.Add(layerOf("etc/passwd=root l->/etc l/ä h=>etc/passwd d# etc/.wh..wh..opq"))
	f.Fuzz(func(t *testing.T, layer []byte) {
		entries, err := Scan(bytes.NewReader(layer), 1<<20, nil)
		if tree := NewTree(); err == nil && tree.Apply(entries) == nil && tree.Apply(entries) == nil {
			checkPaths(t, tree)
		}
	})
}
