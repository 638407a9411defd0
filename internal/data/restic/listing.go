//go:build linux

package restic

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// listing holds the entries that a backup of files in use must contain: those that existed before restic started. Comparing
// it with the snapshot is the only way to find a missing entry. restic reports none that moves into a directory that it has
// already read, and from 0.18 on none that vanishes.
type listing struct {
	root  *os.Root
	began time.Time
	// dirs is keyed by the path as restic's JSON has it. Directories share a key if their names differ only in bytes that are
	// not UTF-8.
	dirs map[string][]*listedDir
}

type listedDir struct {
	path    string
	info    fs.FileInfo
	entries []listedEntry // sorted by the name in restic's JSON
}

type listedEntry struct {
	name         string
	isDir, saved bool
}

// listFiles lists the given paths of root, and everything below them. It skips what it cannot read: restic meets the same
// errors, and reports them.
func listFiles(ctx context.Context, root *os.Root, paths []string) *listing {
	l := &listing{root: root, began: time.Now(), dirs: map[string][]*listedDir{}}
	for _, top := range paths {
		top = path.Clean(top)
		parent, parentErr := root.Stat(path.Dir(top))
		switch info, err := root.Lstat(top); {
		case top == ".":
			l.listDir(ctx, top)
		case err == nil && parentErr == nil:
			l.addDir(ctx, path.Dir(top), parent, []fs.DirEntry{fs.FileInfoToDirEntry(info)})
		}
	}
	return l
}

func (l *listing) listDir(ctx context.Context, dir string) {
	if ctx.Err() != nil || len(dir) > unix.PathMax {
		return
	}
	f, err := l.root.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return
	}
	info, err := f.Stat()
	entries, _ := f.ReadDir(-1) // after an error, these are the entries before it
	f.Close()
	if err == nil {
		l.addDir(ctx, dir, info, entries)
	}
}

// addDir records the entries of a directory, and lists those that are directories.
func (l *listing) addDir(ctx context.Context, dir string, info fs.FileInfo, entries []fs.DirEntry) {
	d := &listedDir{path: dir, info: info, entries: make([]listedEntry, 0, len(entries))}
	for _, e := range entries {
		if e.Type() != fs.ModeSocket { // restic saves no socket
			d.entries = append(d.entries, listedEntry{name: e.Name(), isDir: e.IsDir()})
		}
	}
	slices.SortFunc(d.entries, func(a, b listedEntry) int { return a.compareName(asInJSON(b.name)) })
	l.dirs[asInJSON(dir)] = append(l.dirs[asInJSON(dir)], d)

	for _, e := range d.entries {
		if e.isDir {
			l.listDir(ctx, path.Join(dir, e.name))
		}
	}
}

func (e listedEntry) compareName(nameInJSON string) int {
	return strings.Compare(asInJSON(e.name), nameInJSON)
}

// markSaved records that the snapshot has an entry. Each call marks at most one entry.
func (l *listing) markSaved(pathInJSON string) {
	name := path.Base(pathInJSON)
	for _, d := range l.dirs[path.Dir(pathInJSON)] {
		i, _ := slices.BinarySearchFunc(d.entries, name, listedEntry.compareName)
		for ; i < len(d.entries) && d.entries[i].compareName(name) == 0; i++ {
			if !d.entries[i].saved {
				d.entries[i].saved = true
				return
			}
		}
	}
}

// missing describes the entries that markSaved was not called for.
func (l *listing) missing() (v VanishedFiles) {
	for _, key := range slices.Sorted(maps.Keys(l.dirs)) { // a directory comes before those in it
		for _, d := range l.dirs[key] {
			for _, e := range d.entries {
				if e.saved {
					continue
				}
				switch name := path.Join(d.path, e.name); {
				case v.Directory:
				case l.hasMoved(d, name):
					v.Example, v.Directory = d.path, true
				case e.isDir || v.Count == 0:
					v.Example, v.Directory = name, e.isDir
				}
				v.Count++
			}
		}
	}
	return v
}

// hasMoved reports whether a directory's own removal or rename is the reason why its entry is missing from the snapshot. That
// is so if the directory is gone or replaced. It is also so if the entry is still there and unchanged: then the directory
// was away for a while.
func (l *listing) hasMoved(d *listedDir, missingPath string) bool {
	if now, err := l.root.Stat(d.path); err != nil || !os.SameFile(now, d.info) {
		return true
	}
	entry, err := l.root.Lstat(missingPath)
	return err == nil && time.Unix(entry.Sys().(*syscall.Stat_t).Ctim.Unix()).Before(l.began)
}
