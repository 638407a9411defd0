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

// guard keeps a round from emptying a volume that has files in the mirror.
type guard struct {
	emptied bool // the latest pass found the volume empty, and left it out
	changed bool // a pass has sent ops for it
}

// guardVolumes gives each volume with files in the mirror a guard.
func (r *round) guardVolumes() error {
	r.guarded = map[string]*guard{}
	for _, v := range r.hello.Volumes {
		if v := string(v); r.ledger.filled(v) {
			if r.guarded[v] = new(guard); r.empty(v) && !r.mayLeaveOut() { // no need to pause
				return &EmptiedError{Volume: v}
			}
		}
	}
	return nil
}

// mayLeaveOut reports whether a round without the emptied volumes is of use to the holder.
func (r *round) mayLeaveOut() bool {
	return r.hello.Partial && (r.capture.MayBeEmpty || slices.ContainsFunc(r.hello.Volumes, func(v []byte) bool { return !r.empty(string(v)) }))
}

// visitVolume visits the top of a guarded volume.
func (s *scan) visitVolume(p place, g *guard) error {
	if g.emptied = s.empty(p.path); g.emptied {
		s.watch.leave(p.path)
		return nil
	}
	if !s.last && slices.Contains(s.draining, p.path) { // or a busy spool could fail each round
		s.leave(p)
		return nil
	}
	ops := s.ops
	err := s.visitEntry(p)
	g.changed = g.changed || s.ops > ops
	return err
}

// emptiedVolumes returns the volumes that the round has left out. It fails if the mirror would get a part of
// the emptying of one.
func (r *round) emptiedVolumes() (string, error) {
	var list []string
	for _, v := range slices.Sorted(maps.Keys(r.guarded)) {
		g := r.guarded[v]
		switch torn := g.emptied && g.changed || !r.ledger.filled(v) && r.ledger.err == nil; {
		case !torn && !g.emptied:
		case !r.mayLeaveOut():
			return "", &EmptiedError{Volume: v}
		case torn:
			r.draining = append(r.draining, v)
			return "", fmt.Errorf("the volume %q was emptied during the round", v)
		default:
			list = append(list, v)
		}
	}
	r.draining = nil
	return strings.Join(list, " "), nil
}

// empty reports whether a directory of the tree is empty or missing.
func (r *round) empty(name string) bool {
	dir, err := r.tree.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return gone(err)
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
