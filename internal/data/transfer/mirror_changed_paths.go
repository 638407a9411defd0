//go:build linux

package transfer

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// minEntriesToWatch is the minimum number of files and directories for which a round tracks changes with fanotify. A smaller
// tree is simply rescanned, which takes milliseconds.
const minEntriesToWatch = 1000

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
func (u *roundSender) takeChangedPaths() pathSubset {
	w, only := u.watch, pathSubset{}
	if w.drain(); !w.sawAllChanges() {
		return nil
	}
	for _, p := range w.deferredPaths {
		only.add(p, true)
	}
	for t := range w.touched {
		u.mirrorIndex.eachPathOfInode(t.ino, func(p string) { only.add(path.Join(p, t.name), t.name != "") })
	}
	w.deferredPaths, w.touched = nil, map[changeEvent]struct{}{}
	return only
}

// pathsToScanWhileAppRuns returns the paths to scan in the next pass with running writers, or nil to scan all. Before a full scan
// of a large tree it starts a fanotify watch.
func (u *roundSender) pathsToScanWhileAppRuns() pathSubset {
	only := u.takeChangedPaths()
	if only == nil {
		u.stopWatchingFiles()
		if u.entryCount >= u.minEntriesToWatch {
			u.watch = newChangeWatch(u.top)
		}
	}
	return only
}

// pathsToScanWhileAppPaused returns the paths to scan while the copy is paused, or nil to scan all. It lists the copy's open files
// before it reads the kernel's change events, because a file that is closed meanwhile shows up only as an event.
func (u *roundSender) pathsToScanWhileAppPaused(pids []int) pathSubset {
	if !u.watch.sawAllChanges() || eachInodeInUse(pids, max(u.entryCount, minEntriesToWatch), func(ino uint64) { u.watch.add(changeEvent{ino: ino}) }) != nil {
		return nil
	}
	return u.takeChangedPaths()
}

func (u *roundSender) stopWatchingFiles() {
	u.watch.close()
	u.watch = nil
}

// visitSelectedChildren visits the selected entries of a directory. Entries that the mirror already has come first, so that
// a new hard link to a file is linked instead of sent again.
func (s *scanPass) visitSelectedChildren(fd int, p scanEntry) error {
	var fresh []scanEntry
	for _, name := range slices.Sorted(maps.Keys(p.only)) {
		key := entryKey(p.old.ID, name)
		c := scanEntry{dir: fd, name: name, path: path.Join(p.path, name), key: key, old: s.mirrorIndex.entry(key), only: p.only[name]}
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
