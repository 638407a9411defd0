package senses

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
)

// maxDirectories limits the directories whose entries one sense watches. Each costs a watch of the kernel, and a read at
// each poll.
const maxDirectories = 4096

// fileMask selects the inotify events to watch for. Files are watched through their directories, because a watch on a
// file misses the file's replacement.
const fileMask = unix.IN_CLOSE_WRITE | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVED_FROM | unix.IN_MOVED_TO | unix.IN_ATTRIB |
	unix.IN_DELETE_SELF | unix.IN_MOVE_SELF | unix.IN_ONLYDIR | unix.IN_EXCL_UNLINK

// directoryRole says why a directory is watched.
type directoryRole int

const (
	roleParent       directoryRole = iota // it holds a named path; its other entries do not count
	roleNamed                             // it is a named path
	roleSubdirectory                      // it is below a named path, in a tree
)

type watchedDirectory struct {
	path string
	role directoryRole
}

// openWrite is a write to a file that has not been closed since, such as a log.
type openWrite struct {
	path string
	at   time.Time
}

// directoryWatches holds the inotify watches of one sense of files. The maps are keyed by watch descriptor.
type directoryWatches struct {
	cfg        *FilesConfig
	ino        *inotify.Watcher // nil if inotify is unavailable
	dirs       map[int32]watchedDirectory
	counted    int                 // directories that count against maxDirectories: all but parents
	openWrites map[int32]openWrite // the first write in each directory since its last counted change
	problem    string              // why changes may be missed; "" if all directories are watched
}

func newDirectoryWatches(cfg *FilesConfig, ino *inotify.Watcher) *directoryWatches {
	return &directoryWatches{cfg: cfg, ino: ino, openWrites: map[int32]openWrite{}}
}

// refresh watches the directories that exist now, and ends the other watches.
func (w *directoryWatches) refresh() {
	if w.ino == nil {
		return
	}
	previous := w.dirs
	w.dirs, w.counted, w.problem = map[int32]watchedDirectory{}, 0, ""
	for _, p := range w.cfg.Paths {
		if wd, ok := w.watch(filepath.Dir(p), fileMask|unix.IN_MASK_ADD); ok {
			w.dirs[wd] = watchedDirectory{filepath.Dir(p), roleParent}
		}
	}
	for _, p := range w.cfg.Paths {
		w.addDirectory(p, roleNamed)
	}

	for wd := range previous {
		if _, kept := w.dirs[wd]; !kept {
			w.ino.Remove(wd)
			delete(w.openWrites, wd)
		}
	}
}

// addDirectory watches the entries of a directory and, in a tree, those of all directories below it.
func (w *directoryWatches) addDirectory(path string, role directoryRole) {
	wd, ok := w.watch(path, fileMask|unix.IN_MODIFY)
	known, isKnown := w.dirs[wd]
	switch {
	case !ok, known.role != roleParent: // the paths of a sense may overlap
		return
	case w.counted == maxDirectories:
		w.problem = fmt.Sprintf("more than %d directories, so changes are missed; name fewer or smaller trees in files", maxDirectories)
		if !isKnown {
			w.ino.Remove(wd)
		}
		return
	}
	w.dirs[wd] = watchedDirectory{path, role}
	w.counted++
	if !w.cfg.Tree {
		return
	}

	// The directory is read after its watch is added, so that no new subdirectory is missed.
	entries, _ := os.ReadDir(w.cfg.Root + path) // a directory that can be watched can be read, unless it is gone
	for _, e := range entries {
		if e.IsDir() {
			w.addDirectory(filepath.Join(path, e.Name()), roleSubdirectory)
		}
	}
}

// watch sets the mask of a directory's watch. A path that is no directory is not a problem, and is polled.
func (w *directoryWatches) watch(path string, mask uint32) (wd int32, ok bool) {
	wd, err := w.ino.Add(w.cfg.Root+path, mask)
	errno, _ := errors.AsType[unix.Errno](err)
	switch {
	case err == nil, errno == unix.ENOENT, errno == unix.ENOTDIR:
	case errno == unix.ENOSPC:
		w.problem = cmp.Or(w.problem, "the kernel allows no more watches, so changes are missed; raise the sysctl fs.inotify.max_user_watches")
	default:
		w.problem = cmp.Or(w.problem, fmt.Sprintf("watch %s: %v", path, errno))
	}
	return wd, err == nil
}

// forget drops a subdirectory whose watch the kernel has ended.
func (w *directoryWatches) forget(wd int32) {
	delete(w.dirs, wd)
	delete(w.openWrites, wd)
	w.counted--
}

// noteOpenWrite records a write to an entry of a directory. It turns off the events of further writes there, because a busy
// log would wake the agent for each line. The methods refresh and forgetOpenWrite turn them on again.
func (w *directoryWatches) noteOpenWrite(wd int32, name string) {
	dir := w.dirs[wd]
	if _, noted := w.openWrites[wd]; !noted && dir.role != roleParent {
		w.openWrites[wd] = openWrite{filepath.Join(dir.path, name), time.Now()}
	}
	w.setMask(wd, fileMask)
}

// forgetOpenWrite drops the open write of a directory, because a later change there is being counted.
func (w *directoryWatches) forgetOpenWrite(wd int32) {
	if _, noted := w.openWrites[wd]; noted {
		delete(w.openWrites, wd)
		w.setMask(wd, fileMask|unix.IN_MODIFY)
	}
}

// takeOpenWrites forgets the open writes that are at least minAge old, and returns their paths.
func (w *directoryWatches) takeOpenWrites(minAge time.Duration) (paths []string) {
	for wd, write := range w.openWrites {
		if time.Since(write.at) >= minAge {
			w.forgetOpenWrite(wd)
			paths = append(paths, write.path)
		}
	}
	slices.Sort(paths)
	return paths
}

// setMask changes the mask of an existing watch. inotify does that only by path, which may lead to another directory by now.
func (w *directoryWatches) setMask(wd int32, mask uint32) {
	got, ok := w.watch(w.dirs[wd].path, mask)
	if _, known := w.dirs[got]; ok && !known {
		w.ino.Remove(got)
	}
}
