// Package removed removes the data of copies: it moves the directory aside, on the
// same file system, and deletes it some days later.
package removed

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	// Keep is how long a removed directory is kept before it is deleted.
	Keep = 7 * 24 * time.Hour

	dirName    = "removed"
	timeLayout = "20060102T150405Z" // format of the UTC time in the names of removed directories
)

// Entry is a directory that was moved aside.
type Entry struct {
	App   string
	Part  string // name within the app: usually the copy's number, or "rest" for leftover files
	Path  string
	Until time.Time // when it is deleted
}

// Store keeps the removed directories of copies until they are deleted. Its methods may be called from any goroutine.
type Store struct {
	dirs      []string
	notify    atomic.Pointer[func(Entry)]
	deadlines deadlines
}

// Open returns a Store for removing copy directories under the given parent directories, such as data_dir/apps. It creates
// nothing on disk.
func Open(appsDirs ...string) *Store {
	s := &Store{}
	for _, dir := range appsDirs {
		s.dirs = append(s.dirs, filepath.Join(filepath.Dir(dir), dirName))
	}
	// Removed data normally goes to a sibling of dir. If dir is a mount point, a rename cannot leave it, so add a location
	// inside it too.
	for _, dir := range appsDirs {
		s.dirs = append(s.dirs, filepath.Join(dir, "."+dirName))
	}
	s.deadlines.clock = readClocks(time.Now())
	return s
}

// Dir returns the directory to which removed directories are normally moved.
func (s *Store) Dir() string { return s.dirs[0] }

// SetRemovalCallback registers a callback for each directory that is kept instead of being deleted at once. The callback runs on the
// goroutine that calls SoftDeleteDir.
func (s *Store) SetRemovalCallback(f func(Entry)) { s.notify.Store(&f) }

// SoftDeleteDir soft-deletes the directory at relPath under root. A directory with files in it is moved into the store as
// APP/NAME-TIMESTAMP, to be deleted later. If the move fails, the directory stays where it is. A directory without files is
// deleted at once.
func (s *Store) SoftDeleteDir(root *os.Root, relPath, app, entryName string) error {
	info, err := root.Lstat(relPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove directory: %w", err)
	}
	if info.Mode().Type() == fs.ModeSymlink || info.IsDir() && !holdsFiles(root, relPath, new(int)) {
		if err := removeAll(root, relPath); err != nil {
			return fmt.Errorf("remove directory: %w", err)
		}
		return nil
	}

	now, _ := s.deadlines.clock()
	path, err := s.moveAside(root, relPath, filepath.Join(app, entryName+"-"+now.UTC().Format(timeLayout)))
	if err != nil {
		return fmt.Errorf("keep the data of %s/%s in %s: %w; move %s away yourself", app, entryName, s.Dir(), err, filepath.Join(root.Name(), relPath))
	}
	_ = s.SaveDeadlines() // the next call tries again
	if f := s.notify.Load(); f != nil {
		(*f)(Entry{App: app, Part: entryName, Path: path, Until: now.Add(Keep)})
	}
	return nil
}

// SoftDeleteAllIn calls SoftDeleteDir for every entry that is left in appsDir, the directory that holds the data of all copies.
func (s *Store) SoftDeleteAllIn(appsDir string) error {
	root, err := os.OpenRoot(appsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	list, err := fs.ReadDir(root.FS(), ".")
	errs := []error{err}
	for _, e := range list {
		if e.Name() != "."+dirName {
			errs = append(errs, s.SoftDeleteDir(root, e.Name(), e.Name(), "rest"))
		}
	}
	return errors.Join(errs...)
}

// maxDirsToSearch limits the number of directories in which holdsFiles looks for a file.
const maxDirsToSearch = 1000

// holdsFiles reports whether a directory contains anything but directories. It also returns true if it cannot find out.
func holdsFiles(root *os.Root, name string, looked *int) bool {
	if *looked++; *looked > maxDirsToSearch {
		return true
	}
	dir, err := root.Open(name)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer dir.Close()
	for {
		list, err := dir.ReadDir(64)
		for _, e := range list {
			if !e.IsDir() || holdsFiles(root, filepath.Join(name, e.Name()), looked) {
				return true
			}
		}
		if err != nil {
			return !errors.Is(err, io.EOF)
		}
	}
}

// moveAside renames a directory into the first of s.dirs that is on its file system.
func (s *Store) moveAside(root *os.Root, name, to string) (path string, err error) {
	from, err := root.Open(filepath.Dir(name))
	if err != nil {
		return "", err
	}
	defer from.Close()
	for _, dir := range s.dirs {
		path = filepath.Join(dir, to)
		err = renameAside(from, filepath.Base(name), path)
		if errors.Is(err, fs.ErrPermission) { // the agent is not root, and the copy has removed its directory's permissions
			_ = root.Chmod(name, 0o700)
			err = renameAside(from, filepath.Base(name), path)
		}
		for i := 2; errors.Is(err, fs.ErrExist); i++ { // the name is taken by another removal in the same second
			path = filepath.Join(dir, to+"."+strconv.Itoa(i))
			err = renameAside(from, filepath.Base(name), path)
		}
		if !errors.Is(err, unix.EXDEV) {
			return path, err
		}
		_ = os.Remove(filepath.Dir(path)) // succeeds only if the directory is empty
		_ = os.Remove(dir)
	}
	return "", err
}

// renameAside moves the named entry of an open directory to a path that does not exist yet. It follows no symlink.
func renameAside(from *os.File, name, to string) error {
	// Only the agent may enter, because the files' uid may belong to another app by now.
	if err := durable.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if _, err := os.Lstat(to); err == nil {
		return fs.ErrExist
	}
	if err := unix.Renameat(int(from.Fd()), name, unix.AT_FDCWD, to); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(to))
}

// removeAll removes a directory recursively, even if a copy has taken away the permissions that an unprivileged agent needs.
func removeAll(root *os.Root, name string) error {
	err := root.RemoveAll(name)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	_ = fs.WalkDir(root.FS(), filepath.ToSlash(name), func(path string, e fs.DirEntry, _ error) error {
		if e != nil && e.IsDir() {
			_ = root.Chmod(path, 0o700)
		}
		return nil // RemoveAll reports directories that cannot be opened
	})
	return root.RemoveAll(name)
}

// List returns the removed directories that are still kept, oldest first.
func (s *Store) List() []Entry {
	s.deadlines.mu.Lock()
	defer s.deadlines.mu.Unlock()
	list := s.readEntries()
	s.deadlines.correct(s.deadlinesPath(), list)
	slices.SortStableFunc(list, func(a, b Entry) int { return a.Until.Compare(b.Until) })
	return list
}

// readEntries returns the removed directories, with the deadlines that follow from their names.
func (s *Store) readEntries() (out []Entry) {
	var seen []fs.FileInfo // two paths may lead to one directory
	for _, dir := range s.dirs {
		info, err := os.Stat(dir)
		if err != nil || slices.ContainsFunc(seen, func(other fs.FileInfo) bool { return os.SameFile(info, other) }) {
			continue // usually the directory does not exist
		}
		seen = append(seen, info)
		apps, _ := os.ReadDir(dir)
		for _, app := range apps {
			list, _ := os.ReadDir(filepath.Join(dir, app.Name()))
			for _, e := range list {
				i := strings.LastIndexByte(e.Name(), '-')
				when, _, _ := strings.Cut(e.Name()[i+1:], ".")
				if at, err := time.Parse(timeLayout, when); err == nil && i > 0 {
					out = append(out, Entry{App: app.Name(), Part: e.Name()[:i], Path: filepath.Join(dir, app.Name(), e.Name()), Until: at.Add(Keep)})
				}
			}
		}
	}
	return out
}

// Delete deletes a directory that was moved aside.
func (s *Store) Delete(e Entry) error {
	dir := filepath.Dir(e.Path)
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	name := filepath.Base(e.Path)
	if doomed := name + "-" + time.Unix(0, 0).UTC().Format(timeLayout); e.Until.After(time.Unix(0, 0).Add(Keep)) && root.Rename(name, doomed) == nil {
		// The new name has a timestamp of 1970. If a crash interrupts the deletion, the remains count as expired and are not
		// mistaken for restorable data.
		name = doomed
	}
	_ = os.Remove(e.labelPath()) // the entry may have no label file
	if err := removeAll(root, name); err != nil {
		return fmt.Errorf("delete %s: %w", e.Path, err)
	}
	_ = os.Remove(dir)    // fails, as it should, while the app has other entries
	_ = s.SaveDeadlines() // removes its file with the last entry
	return nil
}
