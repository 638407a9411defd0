package removed

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func write(t *testing.T, file string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// TestRemoveKeepsDirectoriesWithFiles: a directory with a file at any depth is moved and kept. A directory without
// files is deleted at once. So is a link, but not its target.
func TestRemoveKeepsDirectoriesWithFiles(t *testing.T) {
	dir := t.TempDir()
	apps := filepath.Join(dir, "apps")
	write(t, filepath.Join(apps, "db/0/state/a/b/file"))
	write(t, filepath.Join(dir, "elsewhere/file"))
	for _, empty := range []string{"db/1/state", "db/2/state/cache/tmp"} {
		if err := os.MkdirAll(filepath.Join(apps, empty), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(filepath.Join(dir, "elsewhere"), filepath.Join(apps, "db/3")); err != nil {
		t.Fatal(err)
	}
	s := Open(apps)
	var told []Entry
	s.SetRemovalCallback(func(e Entry) { told = append(told, e) })
	root, err := os.OpenRoot(apps)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	for _, n := range []string{"0", "1", "2", "3", "4"} {
		if err := s.SoftDeleteDir(root, "db/"+n, "db", n); err != nil || exists(filepath.Join(apps, "db", n)) {
			t.Errorf("copy %s is still there (%v)", n, err)
		}
	}
	write(t, filepath.Join(apps, "db/0/state/second"))
	if err := s.SoftDeleteDir(root, "db/0", "db", "0"); err != nil {
		t.Error(err)
	}
	list := s.List()
	if len(told) != 2 || len(list) != 2 || list[0].Path == list[1].Path {
		t.Fatalf("told %+v, listed %+v", told, list)
	}
	if first := told[0]; first.App != "db" || first.Part != "0" ||
		!exists(filepath.Join(first.Path, "state/a/b/file")) || time.Until(first.Until) < Keep-time.Minute {
		t.Errorf("moved: %+v", first)
	}
	if !exists(filepath.Join(dir, "elsewhere/file")) {
		t.Error("what a link leads to is gone")
	}
	for _, e := range list {
		if err := s.Delete(e); err != nil {
			t.Error(err)
		}
	}
	if exists(filepath.Join(dir, "removed/db")) {
		t.Error("deleted data is still there")
	}
}

// TestSoftDeleteOfAllAppsAlsoKeepsDataOfUnknownCopies: data that belongs to no known copy is also kept.
func TestSoftDeleteOfAllAppsAlsoKeepsDataOfUnknownCopies(t *testing.T) {
	dir := t.TempDir()
	apps := filepath.Join(dir, "apps")
	write(t, filepath.Join(apps, "db/backup/file"))
	write(t, filepath.Join(apps, "notes"))
	write(t, filepath.Join(apps, ".removed/web/0-20260101T000000Z/state/file"))
	if err := os.MkdirAll(filepath.Join(apps, "old/0/state"), 0o700); err != nil {
		t.Fatal(err)
	}
	s := Open(apps)
	if err := s.SoftDeleteAllIn(apps); err != nil {
		t.Fatal(err)
	}
	left, err := os.ReadDir(apps)
	if err != nil || len(left) != 1 || left[0].Name() != ".removed" {
		t.Errorf("left: %v, %v", left, err)
	}
	if list := s.List(); len(list) != 3 || list[0].App != "web" || !exists(filepath.Join(list[1].Path, "backup/file")) {
		t.Errorf("kept: %+v", list)
	}
}

// The systemd driver names two places, which are one with the default data_dir.
func TestDeletedDataIsListedOnceIfASymlinkAlsoLeadsToIt(t *testing.T) {
	data, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.Symlink(data, link), os.MkdirAll(filepath.Join(data, dirName, "db", "0-"+time.Now().UTC().Format(timeLayout)), 0o700)); err != nil {
		t.Fatal(err)
	}
	if got := Open(data+"/apps", data+"/apps", link+"/apps").List(); len(got) != 1 {
		t.Errorf("the list is %+v", got)
	}
}
