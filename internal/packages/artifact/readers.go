package artifact

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// modeClosed is the mode of an unpacked package's top directory while it has no readers. The top directory decides all
// access: everything below it is readable for whoever may enter.
const modeClosed fs.FileMode = 0o500

// Reader is a user of the host who may read an unpacked package.
type Reader struct {
	UID int // AnyUser admits the whole group
	GID int // the user's primary group
}

// AnyUser is the UID of a Reader that stands for a group.
const AnyUser = -1

// Grant opens an unpacked package to a Reader.
type Grant struct {
	Path string // the directory that Unpack has returned, or a path below it
	Reader
}

// SetGrants replaces the grants of one holder, such as a copy. Without grants it revokes them. An unpacked package is
// closed to all but the agent's user, root and the readers of its grants.
func (s *Store) SetGrants(holder string, grants ...Grant) error {
	s.grantsMu.Lock()
	defer s.grantsMu.Unlock()
	former := s.grants[holder]
	s.grants[holder] = grants
	err := s.applyGrantsAt(grants)
	if err != nil {
		s.grants[holder] = former // a refused reader must not keep the others out
		return err
	}
	if len(grants) == 0 {
		delete(s.grants, holder)
	}
	return s.applyGrantsAt(former)
}

// ResetGrants replaces the grants of all holders, and closes each unpacked package to everybody else. A reader who keeps
// a package never loses it in between. Grants are not stored, so a starting agent calls it for the copies that it adopts.
func (s *Store) ResetGrants(byHolder map[string][]Grant) error {
	entries, err := os.ReadDir(s.disk.path(dirTrees))
	s.grantsMu.Lock()
	defer s.grantsMu.Unlock()
	clear(s.grants)
	maps.Copy(s.grants, byHolder)
	for _, e := range entries {
		if e.IsDir() && !isPartOfImage(e.Name()) {
			err = errors.Join(err, s.applyGrants(e.Name()))
		}
	}
	return err
}

// isPartOfImage reports whether an unpacked directory belongs to an image. Only the agent enters those.
func isPartOfImage(name string) bool {
	return slices.Contains([]string{suffixList, suffixLayer, suffixImage}, filepath.Ext(name))
}

// InPackage reports whether a path lies in an unpacked package.
func InPackage(path string) bool { return Grant{Path: path}.treeName() != "" }

// treeName returns the name of the unpacked package that a grant is for, or "" if its path lies in none. It ignores the
// store's own path, which differs for a copy that was started before data_dir was renamed.
func (g Grant) treeName() string {
	for _, below := range strings.Split(g.Path, "/"+dirTrees+"/")[1:] {
		name, _, _ := strings.Cut(below, "/")
		if _, err := digestOfTree(name); err == nil && !isPartOfImage(name) {
			return name
		}
	}
	return ""
}

// applyGrantsAt calls applyGrants for the packages of these grants. The caller holds grantsMu.
func (s *Store) applyGrantsAt(grants []Grant) (err error) {
	for _, g := range grants {
		if name := g.treeName(); name != "" {
			err = errors.Join(err, s.applyGrants(name))
		}
	}
	return err
}

// applyGrants gives an unpacked package the permissions that the present grants ask for. The caller holds grantsMu.
func (s *Store) applyGrants(name string) error {
	var readers []Reader
	for _, grants := range s.grants {
		for _, g := range grants {
			if g.treeName() == name && g.UID != 0 && g.UID != os.Geteuid() {
				readers = append(readers, g.Reader)
			}
		}
	}
	slices.SortFunc(readers, func(a, b Reader) int { return cmp.Or(cmp.Compare(a.UID, b.UID), cmp.Compare(a.GID, b.GID)) })

	err := setReaders(s.disk.path(dirTrees, name), slices.Compact(readers))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a package that is unpacked again gets its readers then
		return fmt.Errorf("set the readers of package %.12s: %w", name, err)
	}
	return nil
}

// setReaders closes a directory to all but its owner and the readers, who are sorted.
func setReaders(dir string, readers []Reader) error {
	if len(readers) == 0 {
		return os.Chmod(dir, modeClosed) // this also disables the entries of an ACL
	}
	if err := setACL(dir, readers); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return setReadingGroup(dir, readers)
}

// setReadingGroup is setReaders for a file system without ACLs, such as ZFS by default. A directory has only one group,
// which is enough for one app.
func setReadingGroup(dir string, readers []Reader) error {
	gid := readers[0].GID
	if slices.ContainsFunc(readers, func(r Reader) bool { return r.GID != gid }) {
		return errors.New("copies of different users need it, and the file system of data_dir has no ACLs; " +
			"turn them on (ZFS: acltype=posixacl), or give the apps the same run.user")
	}
	if err := os.Chown(dir, -1, gid); err != nil {
		return err
	}
	return os.Chmod(dir, modeClosed|0o050)
}
