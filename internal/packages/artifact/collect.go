package artifact

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
)

// RetentionPolicy says which packages CollectGarbage must keep.
type RetentionPolicy struct {
	// Pinned holds the packages that copies run or that a rollback needs, and Fresh those that are about to be used. Neither
	// are removed.
	Pinned, Fresh map[Digest]bool
	Bound         int64 // total bytes to keep; pinned packages may exceed it
}

// CollectGarbage removes unneeded packages, least recently used first, until the rest fits in policy.Bound. It returns the removed
// packages. A package that a process runs from stays.
func (s *Store) CollectGarbage(policy RetentionPolicy) ([]Info, error) {
	list := s.List()
	var total int64
	for _, i := range list {
		total += i.Size + i.Unpacked
	}

	slices.SortFunc(list, func(a, b Info) int { return cmp.Compare(a.Used, b.Used) })
	var gone []Info
	var errs []error
	for _, i := range list {
		if total <= policy.Bound {
			break
		}
		if policy.Pinned[i.Digest] || policy.Fresh[i.Digest] {
			continue
		}
		switch err := s.Remove(i.Digest); {
		case errors.As(err, new(*InUseError)):
		case err != nil:
			errs = append(errs, err)
		default:
			total -= i.Size + i.Unpacked
			gone = append(gone, i)
		}
	}

	return gone, errors.Join(append(errs, s.saveLRUOrder(policy.Pinned), s.parts.dropUnwanted(policy.Pinned))...)
}

// InUseError reports that a package cannot be removed because a process runs from it.
type InUseError struct {
	Digest Digest
	Pid    int
}

func (e *InUseError) Error() string {
	return fmt.Sprintf("remove package %s: process %d runs from it", e.Digest.Short(), e.Pid)
}

// Remove removes a package and its unpacked trees. It returns ErrAbsent if there
// is no such package. It renames trees first, so that a crash leaves no partial
// one.
func (s *Store) Remove(d Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	if e == nil {
		return fmt.Errorf("remove package %s: %w", d.Short(), ErrAbsent)
	}
	if err := s.removeUnpackedDirs(d, slices.Sorted(maps.Keys(e.trees))); err != nil {
		return err
	}

	var err error
	for _, name := range []string{d.hex(), d.hex() + metaSuffix} { // remove the package first: a leftover metadata file is harmless
		if gone := os.Remove(s.disk.path(dirPackages, name)); !errors.Is(gone, fs.ErrNotExist) {
			err = errors.Join(err, gone)
		}
	}
	if err == nil {
		err = s.disk.syncDir(s.disk.path(dirPackages))
	}
	if err != nil {
		return fmt.Errorf("remove package %s: %w", d.Short(), err)
	}

	delete(s.entries, d)
	return nil
}

// RemoveUnpackedFiles removes the unpacked files of a package, and keeps the package itself. It also keeps the file listing of
// an image layer, because that is small and a check may be reading it.
func (s *Store) RemoveUnpackedFiles(d Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	if e == nil {
		return nil
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(e.trees)), func(name string) bool { return strings.HasSuffix(name, suffixList) })
	return s.removeUnpackedDirs(d, names)
}

// removeUnpackedDirs removes the named unpacked directories of a package, or none if a process runs from one of them. The caller
// holds mu.
func (s *Store) removeUnpackedDirs(d Digest, names []string) error {
	for _, name := range names {
		if pid := findProcessUsing(s.disk.path(dirTrees, name)); pid != 0 {
			return &InUseError{d, pid}
		}
	}
	for _, name := range names {
		if err := s.disk.removeUnpackedDir(name); err != nil {
			return fmt.Errorf("remove package %s: %w", d.Short(), err)
		}
		delete(s.entries[d].trees, name)
	}
	return nil
}

// DiskSpaceShortfall returns how many bytes have to be freed before the given number of bytes fits on the disk. It returns 0 if they fit
// or the free space is unknown. If flush is set, it first syncs the file system, because Btrfs and XFS are slow to count the
// blocks of removed files as free.
func (s *Store) DiskSpaceShortfall(neededBytes int64, flush bool) int64 {
	if flush {
		_ = syncAll(s.disk.dir) // best effort: without the sync, recently freed space may not be counted yet
	}
	var short *SpaceError
	if errors.As(s.disk.checkFits(neededBytes), &short) {
		return short.Need - short.Free
	}
	return 0
}

// loadLRUOrder reads the order in which packages were last used. The order is only a hint: without the file, all count as
// equally old.
func (s *Store) loadLRUOrder() {
	var order []Digest
	_ = readJSON(s.disk.path(fileOrder), &order)
	for _, d := range order {
		s.markUsed(d)
	}
}

// saveLRUOrder saves the order in which packages were last used, if it has changed. Pinned packages all count as just used,
// so that using them causes no write on an idle host.
func (s *Store) saveLRUOrder(pinned map[Digest]bool) error {
	list := s.List()
	for i := range list {
		if pinned[list[i].Digest] {
			list[i].Used = math.MaxInt64
		}
	}
	slices.SortFunc(list, func(a, b Info) int { return cmp.Or(cmp.Compare(a.Used, b.Used), cmp.Compare(a.Digest, b.Digest)) })
	order := make([]Digest, len(list))
	for i, info := range list {
		order[i] = info.Digest
	}

	var before []Digest
	if readJSON(s.disk.path(fileOrder), &before) == nil && slices.Equal(before, order) {
		return nil
	}
	return s.disk.writeJSON(s.disk.path(fileOrder), order)
}

// findProcessUsing returns the pid of a process that executes a file from dir, has its working directory or root in dir,
// has mapped a file from it, or has mounted it as an overlay layer. It returns 0 if no such process is visible.
func findProcessUsing(dir string) int {
	procs, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range procs {
		if strings.HasSuffix(dir, suffixImage) && processMountsImage(p, dir) {
			return pidOf(p)
		}
		for _, link := range []string{"exe", "cwd", "root"} {
			if to, err := os.Readlink(filepath.Join(p, link)); err == nil && pathtree.Within(to, dir) {
				return pidOf(p)
			}
		}
		if maps, err := os.ReadFile(filepath.Join(p, "maps")); err == nil && strings.Contains(string(maps), dir+"/") {
			return pidOf(p)
		}
	}
	return 0
}

// processMountsImage reports whether a process has mounted the unpacked image in dir. proc is the process's directory, /proc/PID.
func processMountsImage(proc, dir string) bool {
	mounts, _ := os.ReadFile(filepath.Join(proc, "mountinfo"))
	// mountinfo escapes these characters, so the full path would not match. Match only the last path element. At worst, an
	// unused image then looks as if it were in use.
	if strings.ContainsAny(dir, " \t\n\\,:=") {
		dir = filepath.Base(dir)
	}
	return strings.Contains(string(mounts), dir+"/")
}

func pidOf(proc string) (pid int) {
	fmt.Sscan(filepath.Base(proc), &pid) //nolint:errcheck // the glob matched digits
	return pid
}
