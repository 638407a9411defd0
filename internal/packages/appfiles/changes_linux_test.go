package appfiles

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// treePackage returns a source package with the files a and b.
func treePackage(t *testing.T) string {
	dir := t.TempDir()
	const list = `[{"path":".","kind":"dir","mode":493},{"path":"a","kind":"file","mode":420,"size":1},{"path":"b","kind":"file","mode":420,"size":1}]`
	if err := errors.Join(os.WriteFile(dir+"/"+ListName, []byte(list), 0o600), os.Mkdir(dir+"/data", 0o700),
		os.WriteFile(dir+"/data/a", []byte("a"), 0o600), os.WriteFile(dir+"/data/b", []byte("b"), 0o600)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestChangedItemsTravelInTheCopysDirectory(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	user, copyDir := Owner{os.Geteuid(), os.Getegid()}, t.TempDir()
	file := func(key string, open bool) DeclaredFile {
		return DeclaredFile{Key: key, Open: open, Content: []byte("declared"), Owner: user, Writable: true}
	}
	mounted, open, untouched, edited := file("/etc/app.conf", false), file("conf/notes", true), file("/etc/same", false), file("/etc/edited", false)
	dir := DeclaredFile{Key: "/etc/app.d", Source: treePackage(t), Owner: user, Writable: true}
	items := []DeclaredFile{mounted, open, untouched, dir, edited}

	// start writes the files as a host does before a start.
	start := func(d FilesDir) {
		t.Helper()
		check(d.Write(t.Context(), items, user, false), d.RestoreChanges(t.Context(), copyDir, items))
	}
	save := func(d FilesDir) {
		t.Helper()
		for _, item := range items {
			check(d.SaveChanges(copyDir, item))
		}
	}
	wantText := func(path, want string) {
		t.Helper()
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("%s has %q (%v), want %q", path, got, err, want)
		}
	}
	wantNothingSaved := func() {
		t.Helper()
		if left, _ := os.ReadDir(copyDir); len(left) > 0 {
			t.Errorf("the copy's directory has %v", left)
		}
	}

	d := FilesDir(t.TempDir())
	start(d)
	save(d)
	wantNothingSaved()
	for _, path := range []string{d.Path(mounted), d.Path(open), d.Path(edited), d.Path(dir) + "/new"} {
		check(os.WriteFile(path, []byte("mine"), 0o600))
	}
	check(os.Remove(d.Path(dir)+"/b"), os.Symlink("a", d.Path(dir)+"/link"))

	for range 2 { // the items still count as changed on the second host
		save(d)
		items[4].Content = []byte("declared anew")
		d = FilesDir(t.TempDir())
		start(d)
		start(d)
		wantNothingSaved()
		for path, want := range map[string]string{
			d.Path(mounted): "mine", d.Path(open): "mine", d.Path(untouched): "declared", d.Path(edited): "declared anew",
			filepath.Join(d.Path(dir), "new"): "mine", filepath.Join(d.Path(dir), "link"): "a",
		} {
			wantText(path, want)
		}
		if _, err := os.Lstat(d.Path(dir) + "/b"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a removed file is back: %v", err)
		}
	}

	// Changes that are saved and left behind do not replace later ones.
	save(d)
	check(os.WriteFile(d.Path(mounted), []byte("later"), 0o600))
	start(d)
	wantText(d.Path(mounted), "later")
}
