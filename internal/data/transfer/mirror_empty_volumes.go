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

// volumeScanState protects a volume that has files in the mirror. A round deletes the last of them only if the volume's
// directory exists on the home, and is not known to be another one than was mirrored.
type volumeScanState struct {
	inode   uint64 // the mirrored directory on the home; 0 in a new index, as after a boot or a move
	emptied bool   // the latest pass found the volume empty, and skipped it
	changed bool   // this round has already sent changes for the volume
}

// guardAgainstEmptiedVolumes protects the mirror against accidental data loss at the source. It notes each volume that has
// files in the mirror, so that the round can leave the volume alone if it is now empty. It returns an EmptiedError if one
// is already empty and a partial round is not allowed.
func (u *roundSender) guardAgainstEmptiedVolumes() error {
	u.guarded = map[string]*volumeScanState{}
	for _, v := range u.hello.Volumes {
		if v := string(v); u.mirrorIndex.isNonEmptyDir(v) {
			u.guarded[v] = &volumeScanState{inode: u.mirrorIndex.lookup(v).Ino}
			// the round is bound to fail, so fail before pausing the app for nothing
			if u.isEmptyDir(v) && !u.canSkipEmptyVolumes() {
				return &EmptiedError{Volume: v}
			}
		}
	}
	return nil
}

// canSkipEmptyVolumes reports whether the round may proceed while leaving out volumes that have become empty at the
// source. The holder must support partial rounds. In addition, either some volume must still have files, or
// SnapshotOptions.MayBeEmpty must be set.
func (u *roundSender) canSkipEmptyVolumes() bool {
	return u.hello.Partial && (u.capture.MayBeEmpty || slices.ContainsFunc(u.hello.Volumes, func(v []byte) bool { return !u.isEmptyDir(string(v)) }))
}

// mayEmptyVolume reports whether the round may remove the last files of a volume whose directory has the given inode.
func (u *roundSender) mayEmptyVolume(state *volumeScanState, inode uint64) bool {
	return inode != 0 && (inode == state.inode || state.inode == 0) && u.canSkipEmptyVolumes()
}

// visitVolume scans a volume for which the mirror has files. It skips an empty volume whose data may have been lost, because
// the mirror must then keep its files.
func (s *scanPass) visitVolume(p scanEntry, state *volumeScanState) error {
	if state.emptied = s.isEmptyDir(p.path); state.emptied {
		var st unix.Stat_t
		state.emptied = unix.Fstatat(p.dir, p.name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil || !s.mayEmptyVolume(state, st.Ino)
	}
	if state.emptied {
		s.watch.revisit(p.path)
		return nil
	}
	// This volume became empty in the middle of an earlier round, which made that round fail. A spool directory could do
	// so every time, so scan it only in the final pass.
	if !s.isLast && slices.Contains(s.emptiedDuringRound, p.path) {
		s.deferToFinalScan(p)
		return nil
	}
	ops := s.opCount
	err := s.visitEntry(p)
	state.changed = state.changed || s.opCount > ops
	return err
}

// joinSkippedVolumeNames returns a space-separated list of the volumes that this round skipped because they are now empty at the
// source. It fails if changes to such a volume were already sent, because the mirror would then be inconsistent.
func (u *roundSender) joinSkippedVolumeNames() (string, error) {
	var list []string
	for _, v := range slices.Sorted(maps.Keys(u.guarded)) {
		g := u.guarded[v]
		wiped := !u.mirrorIndex.isNonEmptyDir(v) && u.mirrorIndex.err == nil && !u.mayEmptyVolume(g, u.mirrorIndex.lookup(v).Ino)
		switch torn := g.emptied && g.changed || wiped; {
		case !torn && !g.emptied:
		case !u.canSkipEmptyVolumes():
			return "", &EmptiedError{Volume: v}
		case torn:
			u.emptiedDuringRound = append(u.emptiedDuringRound, v)
			return "", fmt.Errorf("the volume %q was emptied during the round", v)
		default:
			list = append(list, v)
		}
	}
	u.emptiedDuringRound = nil
	return strings.Join(list, " "), nil
}

// isEmptyDir reports whether a directory of the tree is empty or missing.
func (u *roundSender) isEmptyDir(name string) bool {
	dir, err := u.tree.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return isGone(err)
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
