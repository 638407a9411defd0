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

// volumeGuard protects a volume that has files in the mirror. If the volume is emptied on the source host, a mirror update
// must not delete those files.
type volumeGuard struct {
	emptied bool // the latest pass found the volume empty, and skipped it
	changed bool // a pass has sent ops for the volume
}

// guardAgainstEmptiedVolumes creates a volumeGuard for each volume with files in the mirror. It fails early if an emptied volume cannot be
// skipped.
func (r *round) guardAgainstEmptiedVolumes() error {
	r.guarded = map[string]*volumeGuard{}
	for _, v := range r.hello.Volumes {
		if v := string(v); r.ledger.isNonEmptyDir(v) {
			if r.guarded[v] = new(volumeGuard); r.isEmptyDir(v) && !r.maySkipEmptiedVolumes() { // fail now, before the writers are paused
				return &EmptiedError{Volume: v}
			}
		}
	}
	return nil
}

// maySkipEmptiedVolumes reports whether this mirror update may go on without the volumes that were emptied. The mirror's
// host must support that, and some volume must still have files, unless Capture.MayBeEmpty is set.
func (r *round) maySkipEmptiedVolumes() bool {
	return r.hello.Partial && (r.capture.MayBeEmpty || slices.ContainsFunc(r.hello.Volumes, func(v []byte) bool { return !r.isEmptyDir(string(v)) }))
}

// visitVolume visits the top directory of a volume that has files in the mirror. It skips the volume if it is now empty.
func (s *scanPass) visitVolume(p scanEntry, g *volumeGuard) error {
	if g.emptied = s.isEmptyDir(p.path); g.emptied {
		s.watch.revisit(p.path)
		return nil
	}
	if !s.isLast && slices.Contains(s.emptiedMidRound, p.path) { // otherwise a volume that often runs empty, such as a spool, could fail every round
		s.deferToLastPass(p)
		return nil
	}
	ops := s.opCount
	err := s.visitEntry(p)
	g.changed = g.changed || s.opCount > ops
	return err
}

// emptiedVolumes returns the volumes that the round has skipped because they were emptied, separated by spaces. It fails if
// the round has already sent changes for such a volume.
func (r *round) emptiedVolumes() (string, error) {
	var list []string
	for _, v := range slices.Sorted(maps.Keys(r.guarded)) {
		g := r.guarded[v]
		switch torn := g.emptied && g.changed || !r.ledger.isNonEmptyDir(v) && r.ledger.err == nil; {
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
