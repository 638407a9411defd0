package appfiles

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestMain(m *testing.M) {
	syscall.Umask(0o022) // the tests compare the modes of files that they write
	m.Run()
}

// files describes a tree: a text is a file, "/" an empty directory, and "->x" a link.
type files map[string]string

type failer interface {
	Helper()
	Fatal(...any)
}

func must(t failer, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func (f files) writeTo(t failer, dir string) string {
	t.Helper()
	for name, text := range f {
		file := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(file), 0o755), os.RemoveAll(file))
		if target, link := strings.CutPrefix(text, "->"); link {
			must(t, os.Symlink(target, file))
		} else if text == "/" {
			must(t, os.Mkdir(file, 0o755))
		} else {
			must(t, os.WriteFile(file, []byte(text), 0o644))
		}
	}
	return dir
}

func read(t failer, dir string) files {
	t.Helper()
	out := files{}
	must(t, filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, file)
		if err != nil || name == "." {
			return err
		}
		delete(out, filepath.Dir(name))
		if out[name] = "/"; d.Type() == fs.ModeSymlink {
			target, _ := os.Readlink(file)
			out[name] = "->" + target
		} else if !d.IsDir() {
			data, _ := os.ReadFile(file)
			out[name] = string(data)
		}
		return nil
	}))
	return out
}

func want(t failer, dir string, f files) {
	t.Helper()
	if got := read(t, dir); !maps.Equal(got, f) {
		t.Fatal(fmt.Sprintf("the directory holds %q; want %q", got, f))
	}
}

func packed(t failer, source string) []byte {
	t.Helper()
	var b bytes.Buffer
	must(t, Pack(context.Background(), &b, source))
	return b.Bytes()
}

// unpacked packs a source, and unpacks it as the store of packages does.
func unpacked(t *testing.T, source string) string {
	t.Helper()
	data := packed(t, source)
	dir := filepath.Join(t.TempDir(), sha256Hex(data))
	for tr := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		content, unread := io.ReadAll(tr)
		file := filepath.Join(dir, h.Name)
		must(t, err, unread, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, content, 0o444))
	}
}

func (f files) source(t *testing.T) string { return unpacked(t, f.writeTo(t, t.TempDir())) }

func stat(t *testing.T, elem ...string) fs.FileInfo {
	t.Helper()
	info, err := os.Lstat(filepath.Join(elem...))
	must(t, err)
	return info
}

var me = Owner{os.Geteuid(), os.Getegid()}

func TestPackedFilesDoNotDependOnTimestampsUmaskOrGitFiles(t *testing.T) {
	site := files{"index.html": "hello", "empty": "", "a/b": "/", "current": "->/srv/v1"}
	first, second := site.writeTo(t, t.TempDir()), site.writeTo(t, t.TempDir())
	index := filepath.Join(second, "index.html")
	files{".git/index": "other"}.writeTo(t, second)
	must(t, os.Chtimes(index, time.Unix(9, 0), time.Unix(9, 0)), os.Chmod(index, 0o664), syscall.Mkfifo(filepath.Join(second, "pipe"), 0o600))
	if !bytes.Equal(packed(t, first), packed(t, second)) {
		t.Error("times, the umask, .git or a pipe changed the package")
	}
	if must(t, os.Chmod(index, 0o755)); bytes.Equal(packed(t, first), packed(t, second)) {
		t.Error("a new mode did not change the package")
	}
}

func TestDeclaredFilesAreWrittenWithTheirContentAndModes(t *testing.T) {
	site := files{"run.sh": "x", "key": "k", "empty": "", "a/b": "/", "current": "->/srv/v1"}
	dir := site.writeTo(t, t.TempDir())
	must(t, os.Chmod(filepath.Join(dir, "run.sh"), 0o750), os.Chmod(filepath.Join(dir, "key"), 0o600))
	source := unpacked(t, dir)
	items := []DeclaredFile{
		{Key: "/kept", Source: source}, {Key: "/all", Source: source, ForAll: true}, {Key: "/set", Source: source, Mode: new(fs.FileMode(0o440)), ForAll: true},
		{Key: "/none", Source: files{}.source(t)}, {Key: "/one", Source: unpacked(t, filepath.Join(dir, "empty"))},
		{Key: "conf/app", Open: true, Content: []byte("a\x00")},
	}
	p := FilesDir(t.TempDir())
	must(t, p.Write(t.Context(), items, me, false))
	for i, modes := range [][2]fs.FileMode{{0o750, 0o600}, {0o755, 0o644}, {0o440, 0o440}} {
		at := p.Path(items[i])
		want(t, at, site)
		if got := [2]fs.FileMode{stat(t, at, "run.sh").Mode(), stat(t, at, "key").Mode()}; got != modes {
			t.Errorf("%s has the modes %v; want %v", items[i].Key, got, modes)
		}
	}
	if !stat(t, p.Path(items[3])).IsDir() || !stat(t, p.Path(items[4])).Mode().IsRegular() {
		t.Error("the empty directory or the empty file has another type")
	}
	want(t, p.DirectAccessDir(), files{"conf/app": "a\x00"})

	must(t, p.Write(t.Context(), []DeclaredFile{{Key: "other", Open: true}}, me, false))
	want(t, p.DirectAccessDir(), files{"other": ""})
	want(t, filepath.Join(string(p), mountedDir), files{})
}

func TestRunningCopyKeepsItsMountedInodes(t *testing.T) {
	p := FilesDir(t.TempDir())
	file, dir := DeclaredFile{Key: "/file", Content: []byte("a long text")}, DeclaredFile{
		Key: "/dir", Source: files{"a": "1", "gone/b": "1", "over": "1"}.source(t),
	}
	must(t, p.Write(t.Context(), []DeclaredFile{file, dir}, me, false))
	files{"deep/point": "/"}.writeTo(t, p.Path(dir)) // as a driver does
	inodes := func() []fs.FileInfo {
		return []fs.FileInfo{stat(t, p.Path(file)), stat(t, p.Path(dir)), stat(t, p.Path(dir), "over"), stat(t, p.Path(dir), "deep/point")}
	}
	before := inodes()
	file.Content, dir.Source, dir.Covered = []byte("short"), files{"a": "2", "c": "2", "over": "2"}.source(t), []string{"over", "deep/point"}
	must(t, p.Write(t.Context(), []DeclaredFile{file, dir}, me, true))
	want(t, p.Path(dir), files{"a": "2", "c": "2", "over": "1", "deep/point": "/"})
	if text, _ := os.ReadFile(p.Path(file)); string(text) != "short" || !slices.EqualFunc(before, inodes(), os.SameFile) {
		t.Errorf("the file holds %q, or an inode has changed", text)
	}

	dir.Source = ""
	if p.Write(t.Context(), []DeclaredFile{dir}, me, true) == nil {
		t.Error("a mounted directory became a file")
	}
	must(t, p.Write(t.Context(), []DeclaredFile{dir}, me, false))
	if stat(t, p.Path(dir)).IsDir() {
		t.Error("the directory stayed after the stop")
	}
}

func TestWritableFileKeepsEditsUntilItsSourceChanges(t *testing.T) {
	p, it := FilesDir(t.TempDir()), DeclaredFile{Key: "/dir", Writable: true, Owner: me, Source: files{"a": "1"}.source(t)}
	must(t, p.Write(t.Context(), []DeclaredFile{it}, me, false))
	files{"a": "mine", "b": "mine"}.writeTo(t, p.Path(it))
	must(t, p.Write(t.Context(), []DeclaredFile{it, {Key: "/other"}}, me, false))
	want(t, p.Path(it), files{"a": "mine", "b": "mine"})
	it.Source = files{"a": "2"}.source(t)
	must(t, p.Write(t.Context(), []DeclaredFile{it}, me, false))
	want(t, p.Path(it), files{"a": "2"})
}

func newVolume(t *testing.T) (v Volume, dir string) {
	v = Volume{Own: filepath.Join(t.TempDir(), "web/0"), Dir: "volumes/html"}
	return v, filepath.Join(v.Own, v.Dir)
}

func (v Volume) at(source string) Volume {
	v.Source, v.Digest = source, filepath.Base(source)
	return v
}

func update(t *testing.T, v Volume, source string, wantKept ...string) {
	t.Helper()
	kept, err := v.at(source).Update(t.Context())
	if must(t, err); !slices.Equal(kept, wantKept) {
		t.Errorf("kept %q; want %q", kept, wantKept)
	}
}

func TestVolumeUpdateKeepsTheAppsOwnChanges(t *testing.T) {
	first := files{"same": "1", "changed": "1", "removed/a": "1", "edited": "1", "deleted": "1", "dropped/edited": "1", "turns": "1"}
	one := first.source(t)
	two := files{"same": "1", "changed": "2", "edited": "2", "deleted": "2", "added/a": "2", "taken": "2", "turns/a": "2"}.source(t)
	v, dir := newVolume(t)
	update(t, v, one)
	want(t, dir, first)

	mine := files{"same": "mine", "edited": "mine", "dropped/edited": "mine", "taken": "mine", "upload": "mine"}
	must(t, os.Remove(filepath.Join(mine.writeTo(t, dir), "deleted")))
	with := func(f files) files { maps.Copy(f, mine); return f }
	update(t, v, one)
	borrower := v
	borrower.Borrowed = true
	update(t, borrower, two)
	want(t, dir, with(files{"changed": "1", "removed/a": "1", "turns": "1"}))

	update(t, v, two, "deleted", "dropped", "dropped/edited", "edited", "taken")
	want(t, dir, with(files{"changed": "2", "added/a": "2", "turns/a": "2"}))
	update(t, v, one, "deleted", "dropped/edited", "edited", "taken")
	want(t, dir, with(files{"changed": "1", "removed/a": "1", "turns": "1"}))
}

func TestUpdateOfVolumeFilesFollowsNoSymlink(t *testing.T) {
	v, dir := newVolume(t)
	update(t, v, files{"out/a": "1", "out/b": "1", "in/a": "1", "file": "1"}.source(t))
	outside := files{"a": "1", "b": "1"}.writeTo(t, t.TempDir())
	mine := files{"out": "->" + outside, "in": "->real", "real/a": "1", "file": "->" + outside + "/a"}
	mine.writeTo(t, dir)
	update(t, v, files{"out/a": "2", "out/c": "2", "in/a": "2", "file": "2"}.source(t), "file", "in/a", "out/a", "out/c")
	want(t, outside, files{"a": "1", "b": "1"})
	want(t, dir, mine)

	files{v.Dir: "->" + outside}.writeTo(t, v.Own)
	if _, err := v.at(files{"a": "3"}.source(t)).Update(t.Context()); err == nil {
		t.Error("a link took the place of the volume")
	}
	want(t, outside, files{"a": "1", "b": "1"})
}

func TestFilesOfAVolumeFollowTheOwnerOfTheirDirectory(t *testing.T) {
	tiertest.NeedRoot(t, "to change owners")
	v, dir := newVolume(t)
	v.Owner = &Owner{33, 34}
	update(t, v, files{"a/old": "1", "b": "1"}.source(t))
	must(t, os.Chown(filepath.Join(dir, "a"), 70, 70))
	update(t, v, files{"a/old": "2", "a/new": "2", "b": "1"}.source(t))
	for name, owner := range map[string]Owner{".": {33, 34}, "b": {33, 34}, "a/old": {33, 34}, "a/new": {70, 70}} {
		if got := ownerOf(stat(t, dir, name)); got != owner {
			t.Errorf("%s belongs to %v; want %v", name, got, owner)
		}
	}
}

// ending is a context that ends at a call of Err.
type ending struct {
	context.Context
	left *int
}

func (c ending) Err() error {
	if *c.left--; *c.left < 0 {
		return context.Canceled
	}
	return nil
}

// Updates may stop at any file. None of their work then passes for a change of the app.
func TestInterruptedUpdatesConvergeToTheLatestSource(t *testing.T) {
	trees := []files{{"a": "1", "b/c": "1", "d": "->a"}, {"a": "2", "b": "2", "e/f": "2"}, {"a/g": "3", "b/c": "3", "d": "/"}, {}}
	var sources []string
	for _, f := range trees {
		sources = append(sources, f.source(t))
	}
	rapid.Check(t, func(rt *rapid.T) {
		v, dir := newVolume(t)
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, 3), 1, 4).Draw(rt, "interrupted") {
			_, _ = v.at(sources[i]).Update(ending{t.Context(), new(rapid.IntRange(0, 14).Draw(rt, "steps"))})
		}
		last := rapid.IntRange(0, 3).Draw(rt, "last")
		kept, err := v.at(sources[last]).Update(t.Context())
		if must(rt, err); kept != nil {
			rt.Fatalf("kept %q", kept)
		}
		want(rt, dir, trees[last])
	})
}

func TestWritingADeclaredFileFailsIfThePackageLacksItsSource(t *testing.T) {
	it := DeclaredFile{Key: "/a", Source: files{"program": "x"}.writeTo(t, t.TempDir())}
	if err := FilesDir(t.TempDir()).Write(t.Context(), []DeclaredFile{it}, me, false); !errors.Is(err, ErrNoSource) {
		t.Error(err)
	}
}

func FuzzParseList(f *testing.F) {
	for _, rest := range []string{`"a","kind":"file"`, `"../a","kind":"file"`, `"/a","kind":"dir"`, `"a/b","kind":"link"`, `"a","kind":"file","mode":8389101`} {
		f.Add([]byte(`[{"path":".","kind":"dir"},{"path":` + rest + `}]`))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		list, _ := ParseList(data)
		all := list.ByPath()
		for _, e := range list {
			if !filepath.IsLocal(e.Path) || e.Mode > 0o777 || len(all) != len(list) || e.Path != "." && all[filepath.Dir(e.Path)].Kind != Dir {
				t.Errorf("accepted %+v", e)
			}
		}
	})
}

func TestVolumeSourceUpdateDoesNotOverwriteFilesInKeepFirstMode(t *testing.T) {
	v, dir := newVolume(t)
	update(t, v, files{"theme": "1", "uploads/1.jpg": "1"}.source(t))
	v.KeepFirst = true
	update(t, v, files{"theme": "2", "plugin/a": "2"}.source(t), "uploads", "uploads/1.jpg")
	update(t, v, files{"theme/a": "3"}.source(t), "theme", "theme/a")
	want(t, dir, files{"theme": "2", "uploads/1.jpg": "1"})

	v.KeepFirst = false
	update(t, v, files{"uploads/1.jpg": "4"}.source(t), "theme")
	update(t, v, files{}.source(t))
	want(t, dir, files{"theme": "2", "uploads/1.jpg": "4"})
}

func TestUpdateOfAVolumesSourceKeepsFilesThatTheAppWrote(t *testing.T) {
	v, dir := newVolume(t)
	files{"theme": "1", "uploads/1.jpg": "1"}.writeTo(t, dir) // as --copy-data does
	must(t, os.Chmod(filepath.Join(dir, "uploads"), 0o777), os.Chmod(filepath.Join(dir, "theme"), 0o666))
	update(t, v, files{"theme": "1", "uploads/1.jpg": "1", "conf": "1"}.source(t))
	files{"2.jpg": "mine", "conf": "mine"}.writeTo(t, dir)
	update(t, v, files{"theme": "2", "uploads/1.jpg": "1", "2.jpg": "mine", "conf": "mine"}.source(t)) // the user has fetched them
	update(t, v, files{"theme": "2"}.source(t), "2.jpg", "conf", "uploads", "uploads/1.jpg")
	want(t, dir, files{"theme": "2", "uploads/1.jpg": "1", "2.jpg": "mine", "conf": "mine"})
	if a, b := stat(t, dir, "uploads").Mode().Perm(), stat(t, dir, "theme").Mode(); a != 0o777 || b != 0o666 {
		t.Errorf("the modes are %v and %v", a, b)
	}
}

func TestVolumeCanBeASingleFile(t *testing.T) {
	v, dir := newVolume(t)
	v.File, v.Mode = "s.json", new(fs.FileMode(0o666))
	source := func(text string) string {
		return unpacked(t, filepath.Join(files{"a": text}.writeTo(t, t.TempDir()), "a"))
	}
	update(t, v, source("1"))
	update(t, v, source("2"))
	want(t, dir, files{"s.json": "2"})
	if mode := stat(t, dir, "s.json").Mode(); mode != 0o666 {
		t.Errorf("the mode is %v", mode)
	}
	files{"s.json": "mine"}.writeTo(t, dir)
	update(t, v, source("3"), "s.json")
	want(t, dir, files{"s.json": "mine"})
}

func TestDeclaredFileModeAppliesOnlyToANewVolume(t *testing.T) {
	v, dir := newVolume(t)
	for _, mode := range []fs.FileMode{0o777, 0o700} {
		v.Mode = &mode
		_, err := v.Update(t.Context())
		if must(t, err); stat(t, dir).Mode().Perm() != 0o777 {
			t.Errorf("the mode is %v", stat(t, dir).Mode())
		}
	}
}
