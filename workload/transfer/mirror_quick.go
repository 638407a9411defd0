//go:build linux

package transfer

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// watchFrom is the number of entries from which a tree is watched. A full pass over fewer takes milliseconds.
const watchFrom = 1000

// subset selects the entries of a directory that a quick pass visits, and those below each. Nil selects all.
type subset map[string]subset

// add selects a clean path, and all below it if deep is set.
func (s subset) add(p string, deep bool) {
	for name, rest, more := "", p, p != "."; more && s != nil; s = s[name] {
		name, rest, more = strings.Cut(rest, "/")
		if _, ok := s[name]; deep && !more {
			s[name] = nil
		} else if !ok {
			s[name] = subset{}
		}
	}
}

// touched returns what the pass before has left or may have missed, or nil in any doubt. The
// watch then collects for the next pass.
func (r *round) touched() subset {
	w, only := r.watch, subset{}
	if w.drain(); !w.sure() {
		return nil
	}
	for _, p := range w.left {
		only.add(p, true)
	}
	for t := range w.touched {
		r.ledger.eachPath(t.ino, func(p string) { only.add(path.Join(p, t.name), t.name != "") })
	}
	w.left, w.touched = nil, map[touch]struct{}{}
	return only
}

// planLive returns the subset of the next live pass. Before a full pass over a large tree it begins a watch.
func (r *round) planLive() subset {
	only := r.touched()
	if only == nil {
		r.unwatch()
		if r.entries >= r.watchFrom {
			r.watch = newWatch(r.top)
		}
	}
	return only
}

// planPaused returns the subset of the last pass. A file that a process closes meanwhile has an event,
// so the events are taken last.
func (r *round) planPaused(pids []int) subset {
	if !r.watch.sure() || inUse(pids, max(r.entries, watchFrom), func(ino uint64) { r.watch.add(touch{ino: ino}) }) != nil {
		return nil
	}
	return r.touched()
}

func (r *round) unwatch() {
	r.watch.close()
	r.watch = nil
}

// visitSome visits the selected entries of a directory. Those that the holder has come first, so that
// a new name of a file becomes a link to its content.
func (s *scan) visitSome(fd int, p place) error {
	var fresh []place
	for _, name := range slices.Sorted(maps.Keys(p.only)) {
		key := entryKey(p.old.ID, name)
		c := place{dir: fd, name: name, path: path.Join(p.path, name), key: key, old: s.ledger.entry(key), only: p.only[name]}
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
