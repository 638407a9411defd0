package filecopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// tree maps paths to content. A directory has "/", and a link "->" and its target.
type tree map[string]string

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func (files tree) root(t testing.TB) *os.Root {
	t.Helper()
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	t.Cleanup(func() { root.Close() })
	for name, text := range files {
		must(t, root.MkdirAll(filepath.Dir(name), 0o755))
		if target, ok := strings.CutPrefix(text, "->"); ok {
			must(t, root.Symlink(target, name))
		} else if text == "/" {
			must(t, root.MkdirAll(name, 0o755))
		} else {
			must(t, root.WriteFile(name, []byte(text), 0o644))
		}
	}
	return root
}

func read(t *testing.T, root *os.Root) tree {
	t.Helper()
	files := tree{}
	must(t, filepath.WalkDir(root.Name(), func(p string, e fs.DirEntry, err error) error {
		name, ok := strings.CutPrefix(p, root.Name()+"/")
		if target, linkErr := os.Readlink(p); linkErr == nil {
			files[name] = "->" + target
		} else if text, fileErr := os.ReadFile(p); fileErr == nil {
			files[name] = string(text)
		} else if ok {
			files[name] = "/"
		}
		return err
	}))
	return files
}

func packed(t testing.TB, root *os.Root, source string) *bytes.Buffer {
	t.Helper()
	var stream bytes.Buffer
	_, err := Pack(&stream, root, source, FirstEntryName(source))
	must(t, err)
	return &stream
}

func TestDestinationsFollowTheRulesOfCp(t *testing.T) {
	from := tree{"f": "new", "d/a": "1", "d/e/\xff\n": "2", "d/l": "->/etc", "alias": "->f"}.root(t)
	before := tree{"old": "old", "dir": "/", "dir/a": "old", "dir/kept": "k"}
	d := func(at string) tree {
		return tree{at: "/", at + "/a": "1", at + "/e": "/", at + "/e/\xff\n": "2", at + "/l": "->/etc"}
	}
	for _, c := range []struct {
		source, dest string
		adds         tree
		refusal      string
	}{
		{"f", ".", tree{"f": "new"}, ""},
		{"f", "g", tree{"g": "new"}, ""},
		{"f", "old", tree{"old": "new"}, ""},
		{"f", "dir/", tree{"dir/f": "new"}, ""},
		{"alias", ".", tree{"alias": "new"}, ""},
		{"d", "copy", d("copy"), ""},
		{"d/", "copy/", d("copy"), ""},
		{"d/.", "copy", d("copy"), ""},
		{"d", "dir", d("dir/d"), ""},
		{"d/.", "dir", d("dir"), ""},
		{"f", "none/", nil, `write into "none": no such directory`},
		{"f", "old/", nil, "no such directory"},
		{"d", "none/d", nil, `write into "none": no such file`},
		{"d", "old", nil, "a directory cannot replace the file"},
	} {
		to, want := before.root(t), maps.Clone(before)
		maps.Copy(want, c.adds)
		err := Unpack(packed(t, from, c.source), to, c.dest, Options{Name: FirstEntryName(c.source)})
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s to %s: %v, want %q", c.source, c.dest, err, c.refusal)
		}
		if got := read(t, to); !maps.Equal(got, want) {
			t.Errorf("%s to %s: %q, want %q", c.source, c.dest, got, want)
		}
	}
}

func TestUnpackKeepsModesAndTimesDropsSetuidAndInheritsTheOwner(t *testing.T) {
	tiertest.Heavy(t, "checks more as root")
	from, to := tree{"d/e/f": "1", "d/l": "->e"}.root(t), tree{}.root(t)
	then := time.Unix(1e9, 0)
	must(t, from.Chmod("d/e/f", fs.ModeSetuid|0o751), from.Chmod("d/e", 0o750), from.Chtimes("d/e/f", then, then), from.Chtimes("d/e", then, then),
		syscall.Mkfifo(filepath.Join(from.Name(), "d/pipe"), 0o600), to.Chmod(".", 0o700))
	uid := os.Geteuid()
	if uid == 0 {
		uid = 1234
		must(t, to.Chown(".", uid, uid))
	}
	var stream bytes.Buffer
	if skipped, err := Pack(&stream, from, "d", "."); skipped != 1 || err != nil {
		t.Fatalf("%d left out, %v", skipped, err)
	}
	must(t, Unpack(&stream, to, ".", Options{Inherit: true}))
	for name, mode := range map[string]fs.FileMode{".": fs.ModeDir | 0o700, "e": fs.ModeDir | 0o750, "e/f": 0o751, "l": fs.ModeSymlink | 0o777} {
		info, err := to.Lstat(name)
		must(t, err)
		if owner := info.Sys().(*syscall.Stat_t).Uid; info.Mode() != mode || int(owner) != uid || name[0] == 'e' && !info.ModTime().Equal(then) {
			t.Errorf("%s: mode %s, owner %d, time %s", name, info.Mode(), owner, info.ModTime())
		}
	}
}

// Wherever a stream breaks, each file and each new directory is whole or absent.
func TestBrokenStreamLeavesNothingPartial(t *testing.T) {
	text := strings.Repeat("x", 2000)
	stream := packed(t, tree{"a": text, "d/b": text, "d/e/c": text}.root(t), ".").Bytes()
	states := []tree{{"a": "old"}, {"a": text}}
	for n := 0; n < len(stream); n += 256 {
		to := states[0].root(t)
		err := Unpack(io.MultiReader(bytes.NewReader(stream[:n]), iotest.ErrReader(io.ErrClosedPipe)), to, ".", Options{})
		if got := read(t, to); err == nil || !maps.Equal(got, states[0]) && !maps.Equal(got, states[1]) {
			t.Errorf("after %d bytes: %v, %.20q", n, err, got)
		}
	}
}

func TestPackAndUnpackCannotEscapeTheRootDirectory(t *testing.T) {
	outside := tree{"secret": "s"}.root(t)
	root := tree{"out": "->" + outside.Name(), "d/out": "->" + outside.Name()}.root(t)
	for _, name := range []string{"out", "out/secret", "../" + filepath.Base(outside.Name())} {
		if _, err := Pack(io.Discard, root, name, "x"); err == nil {
			t.Errorf("%s was read", name)
		}
		if Unpack(packed(t, tree{"f": "1"}.root(t), "f"), root, name, Options{}) == nil {
			t.Errorf("%s was written", name)
		}
	}
	if Unpack(packed(t, tree{".profile": "1"}.root(t), ".profile"), root, ".", Options{Name: "dump"}) == nil {
		t.Error("a file of another name was accepted")
	}
	dir := func(name string) tar.Header { return tar.Header{Typeflag: tar.TypeDir, Name: name} }
	for _, entries := range [][]tar.Header{
		{{Name: "../f"}},
		{{Name: outside.Name() + "/f"}},
		{{Name: "f"}, {Name: "second"}},
		{dir("d"), {Name: "d/../sibling"}},
		{dir("d"), {Name: "d/out/f"}},
		{dir("d"), dir("d/out"), {Name: "d/out/f"}},
		{dir("n"), {Typeflag: tar.TypeSymlink, Name: "n/l", Linkname: outside.Name()}, {Name: "n/l/f"}},
		{{Typeflag: tar.TypeLink, Name: "hard", Linkname: outside.Name() + "/secret"}},
	} {
		var stream bytes.Buffer
		w := tar.NewWriter(&stream)
		for _, h := range entries {
			must(t, w.WriteHeader(&h))
		}
		must(t, w.Close())
		if Unpack(&stream, root, ".", Options{}) == nil {
			t.Errorf("%s was accepted", entries[len(entries)-1].Name)
		}
	}
	if got := read(t, outside); !maps.Equal(got, tree{"secret": "s"}) {
		t.Errorf("outside: %q", got)
	}
}

func TestFullCopyKeepsOwnersAndModes(t *testing.T) {
	tiertest.Heavy(t, "checks more as root")
	from, to := tree{"base/rows": "1", "link": "->base"}.root(t), tree{}.root(t)
	modes := map[string]fs.FileMode{".": fs.ModeDir | 0o710, "base": fs.ModeDir | fs.ModeSticky | 0o770, "base/rows": 0o640}
	uid := os.Geteuid()
	if uid == 0 {
		uid = 999
	}
	for name, mode := range modes {
		must(t, from.Lchown(name, uid, -1), from.Chmod(name, mode))
	}
	must(t, from.Lchown("link", uid, -1), from.Chmod("base/rows", 0o640|fs.ModeSetuid))
	var stream bytes.Buffer
	_, err := Pack(&stream, from, ".", ".")
	must(t, err, Unpack(&stream, to, "./", Options{Whole: true}))
	modes["link"] = fs.ModeSymlink | 0o777
	for name, mode := range modes {
		info, err := to.Lstat(name)
		must(t, err)
		if owner := int(info.Sys().(*syscall.Stat_t).Uid); info.Mode() != mode || owner != uid {
			t.Errorf("%s has mode %v and owner %d, want %v and %d", name, info.Mode(), owner, mode, uid)
		}
	}
}

// A file system that ignores case makes two names of a stream equal.
func TestLaterFileOfTheSameNameWins(t *testing.T) {
	var stream bytes.Buffer
	w := tar.NewWriter(&stream)
	must(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "d", Mode: 0o755}))
	for _, text := range []string{"1", "2"} {
		must(t, w.WriteHeader(&tar.Header{Name: "d/f", Mode: 0o644, Size: 1}))
		_, err := io.WriteString(w, text)
		must(t, err)
	}
	must(t, w.Close())
	for _, before := range []tree{{}, {"d": "/"}} {
		to := before.root(t)
		must(t, Unpack(bytes.NewReader(stream.Bytes()), to, ".", Options{}))
		if got := read(t, to); !maps.Equal(got, tree{"d": "/", "d/f": "2"}) {
			t.Errorf("into %q: %q", before, got)
		}
	}
}
