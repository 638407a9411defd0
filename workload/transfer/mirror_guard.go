//go:build linux

package transfer

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// volumeGuard tracks a volume that has files in the mirror, so that a round does not empty the volume there.
type volumeGuard struct {
	emptied bool // the latest pass found the volume empty, and skipped it
	changed bool // a pass has sent ops for the volume
}

// guardVolumes creates a volumeGuard for each volume with files in the mirror. It fails early if an emptied volume cannot be
// skipped.
func (r *round) guardVolumes() error {
	r.guarded = map[string]*volumeGuard{}
	for _, v := range r.hello.Volumes {
		if v := string(v); r.ledger.hasEntries(v) {
			if r.guarded[v] = new(volumeGuard); r.isEmptyDir(v) && !r.maySkipEmptiedVolumes() { // no need to pause
				return &EmptiedError{Volume: v}
			}
		}
	}
	return nil
}

// maySkipEmptiedVolumes reports whether the holder accepts a round that skips the emptied volumes, and whether such a round is
// useful.
func (r *round) maySkipEmptiedVolumes() bool {
	return r.hello.Partial && (r.capture.MayBeEmpty || slices.ContainsFunc(r.hello.Volumes, func(v []byte) bool { return !r.isEmptyDir(string(v)) }))
}

// visitVolume visits the top of a guarded volume.
func (s *scanPass) visitVolume(p scanEntry, g *volumeGuard) error {
	if g.emptied = s.isEmptyDir(p.path); g.emptied {
		s.watch.revisit(p.path)
		return nil
	}
	if !s.isLast && slices.Contains(s.emptiedMidRound, p.path) { // otherwise a busy spool directory could fail each round
		s.deferToLastPass(p)
		return nil
	}
	ops := s.opCount
	err := s.visitEntry(p)
	g.changed = g.changed || s.opCount > ops
	return err
}

// emptiedVolumes returns the emptied volumes that the round has skipped, separated by spaces. It fails if the round has
// already sent part of a volume's emptying.
func (r *round) emptiedVolumes() (string, error) {
	var list []string
	for _, v := range slices.Sorted(maps.Keys(r.guarded)) {
		g := r.guarded[v]
		switch torn := g.emptied && g.changed || !r.ledger.hasEntries(v) && r.ledger.err == nil; {
		case !torn && !g.emptied:
		case !r.maySkipEmptiedVolumes():
			return "", &EmptiedError{Volume: v}
		case torn:
			r.emptiedMidRound = append(r.emptiedMidRound, v)
			return "", fmt.Errorf("the volume %q was emptied during the round", v)
		default:
			list = append(list, v)
		}
	}
	r.emptiedMidRound = nil
	return strings.Join(list, " "), nil
}

// isEmptyDir reports whether a directory of the tree is empty or missing.
func (r *round) isEmptyDir(name string) bool {
	dir, err := r.tree.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return isGone(err)
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
