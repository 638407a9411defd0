//go:build linux

package transfer

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// watchFrom is the minimum number of files and directories for which a mirror update tracks changes with fanotify. A smaller
// tree is simply rescanned, which takes milliseconds.
const watchFrom = 1000

// pathSubset is a tree of file names that selects the entries to visit in a quick pass, which scans only changed paths. A
// nil subset selects everything below it.
type pathSubset map[string]pathSubset

// add selects a clean path, and all below it if deep is set.
func (s pathSubset) add(p string, deep bool) {
	for name, rest, more := "", p, p != "."; more && s != nil; s = s[name] {
		name, rest, more = strings.Cut(rest, "/")
		if _, ok := s[name]; deep && !more {
			s[name] = nil
		} else if !ok {
			s[name] = pathSubset{}
		}
	}
}

// takeChangedPaths returns the paths that the previous pass has deferred or that have changed since, and resets the watch
// for the next pass. It returns nil, meaning a full pass, if the watch may have missed a change.
func (r *round) takeChangedPaths() pathSubset {
	w, only := r.watch, pathSubset{}
	if w.drain(); !w.isComplete() {
		return nil
	}
	for _, p := range w.deferredPaths {
		only.add(p, true)
	}
	for t := range w.touched {
		r.ledger.eachPathOfInode(t.ino, func(p string) { only.add(path.Join(p, t.name), t.name != "") })
	}
	w.deferredPaths, w.touched = nil, map[changeEvent]struct{}{}
	return only
}

// pathsForLivePass returns the paths to scan in the next pass with running writers, or nil to scan all. Before a full scan
// of a large tree it starts a fanotify watch.
func (r *round) pathsForLivePass() pathSubset {
	only := r.takeChangedPaths()
	if only == nil {
		r.stopWatch()
		if r.entryCount >= r.watchFrom {
			r.watch = newChangeWatch(r.top)
		}
	}
	return only
}

// pathsForPausedPass returns the paths to scan while the copy is paused, or nil to scan all. It lists the copy's open files
// before it reads the kernel's change events, because a file that is closed meanwhile shows up only as an event.
func (r *round) pathsForPausedPass(pids []int) pathSubset {
	if !r.watch.isComplete() || eachInodeInUse(pids, max(r.entryCount, watchFrom), func(ino uint64) { r.watch.add(changeEvent{ino: ino}) }) != nil {
		return nil
	}
	return r.takeChangedPaths()
}

func (r *round) stopWatch() {
	r.watch.close()
	r.watch = nil
}

// visitSelectedChildren visits the selected entries of a directory. Entries that the mirror already has come first, so that
// a new hard link to a file is linked instead of sent again.
func (s *scanPass) visitSelectedChildren(fd int, p scanEntry) error {
	var fresh []scanEntry
	for _, name := range slices.Sorted(maps.Keys(p.only)) {
		key := entryKey(p.old.ID, name)
		c := scanEntry{dir: fd, name: name, path: path.Join(p.path, name), key: key, old: s.ledger.entry(key), only: p.only[name]}
		if c.old.Kind == kindEnd {
			fresh = append(fresh, c)
		} else if err := s.visit(c); err != nil {
			return err
		}
	}
	for _, c := range fresh {
		if err := s.visit(c); err != nil {
			return err
		}
	}
	return nil
}
