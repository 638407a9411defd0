package appfiles

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// DeclaredFile is one entry of an app's files, a file or a directory, with all placeholders resolved.
type DeclaredFile struct {
	Key string // the item's key in intent.App.Files
	// Open means that the copy accesses the item directly, by its path on the host. Otherwise the item is bind-mounted into
	// the copy.
	Open bool

	Source  string // directory of the unpacked package that supplies the item's files, if any
	Content []byte // the file's content, if the item has no Source
	Link    string // if set, the item is a symlink to this path, and has no Source or Content

	Mode     *fs.FileMode // mode of the item's files; if nil, their modes in Source, or else 0444
	Owner    Owner
	Writable bool
	ForAll   bool // make the item readable by every user, whatever its modes in Source are
	// Covered lists the subpaths of this directory on which something else may be mounted in the running copy. Replacing or
	// removing such a path would detach the mount.
	Covered []string
	// Epoch is an arbitrary string. Changing it forces FilesDir.Write to write the item again.
	Epoch string
}

// FilesDir is the directory that holds the declared files of one copy. It belongs to the agent.
type FilesDir string

// The subdirectories of a FilesDir, the directory with a copy's declared files.
const (
	directAccessDir = "files"   // files that the copy opens directly, without a bind mount; private to its user
	mountedDir      = "mounted" // items that are bind-mounted; only the agent may enter
	stampsDir       = "stamps"  // a hash of each fully written item, to detect whether it needs rewriting
)

// DirectAccessDir returns the host directory for the files that the copy opens directly, without a bind mount.
func (d FilesDir) DirectAccessDir() string { return filepath.Join(string(d), directAccessDir) }

// Path returns the path of an item on the host.
func (d FilesDir) Path(file DeclaredFile) string {
	dir, name := file.dirAndName()
	return filepath.Join(string(d), dir, name)
}

func (f DeclaredFile) dirAndName() (dir, name string) {
	if f.Open {
		return directAccessDir, f.Key
	}
	return mountedDir, sha256Hex([]byte(f.Key))[:32]
}

func (f DeclaredFile) fingerprintFileName() string {
	return sha256Hex(fmt.Append(nil, f.Open, f.Key))[:32]
}

func (f DeclaredFile) contentFingerprint() string {
	mode := ""
	if f.Mode != nil {
		mode = f.Mode.String()
	}
	return sha256Hex(fmt.Appendf(nil, "%q %q %q %q %v %t %t %q", filepath.Base(f.Source), f.Content, f.Link, mode, f.Owner, f.Writable, f.ForAll, f.Epoch))
}

func sha256Hex(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Write makes the directory hold exactly the given items, for a copy that runs as the given user. It leaves unchanged items
// alone. If the copy is running, a bind-mounted item must keep its inode, and Write fails where that is impossible.
func (d FilesDir) Write(ctx context.Context, items []DeclaredFile, user Owner, running bool) error {
	if len(items) == 0 {
		return os.RemoveAll(string(d))
	}

	if err := errors.Join(os.MkdirAll(string(d), 0o711), os.Chmod(string(d), 0o711)); err != nil { //nolint:gosec // the copy passes through
		return err
	}
	top, err := os.OpenRoot(string(d))
	if err != nil {
		return err
	}
	defer top.Close()

	wanted := map[string][]string{}
	for _, it := range items {
		dir, name := it.dirAndName()
		wanted[dir], wanted[stampsDir] = append(wanted[dir], name), append(wanted[stampsDir], it.fingerprintFileName())
	}
	for _, dir := range []string{stampsDir, mountedDir, directAccessDir} {
		keep := func(name string) bool { return slices.Contains(wanted[dir], name) }
		if err := errors.Join(top.MkdirAll(dir, 0o700), removeUnwantedEntries(top, dir, ".", keep, wanted[dir])); err != nil {
			return err
		}
	}
	if err := setDirOwnerAndMode(top, directAccessDir, 0o700, user); err != nil {
		return err
	}

	for _, it := range items {
		if err := writeItem(ctx, top, it, running); err != nil {
			return fmt.Errorf("write file %s: %w", it.Key, err)
		}
	}
	return nil
}

// Close shuts the copy's user out until the next Write. The files keep their owner, which SaveChanges reads.
func (d FilesDir) Close() error {
	if err := os.Chmod(string(d), 0o700); !errors.Is(err, fs.ErrNotExist) { //nolint:gosec // a directory
		return err
	}
	return nil
}

// removeUnwantedEntries deletes the entries of a directory that the keep callback rejects. If a rejected subdirectory
// contains one of keptPaths, it is cleaned recursively instead. Entries are matched as pathPrefix/NAME.
func removeUnwantedEntries(parent *os.Root, dir, pathPrefix string, keep func(string) bool, keptPaths []string) error {
	root, err := parent.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	entries, err := fs.ReadDir(root.FS(), ".")
	for _, e := range entries {
		switch name := path.Join(pathPrefix, e.Name()); {
		case keep(name):
		case e.IsDir() && slices.ContainsFunc(keptPaths, func(n string) bool { return strings.HasPrefix(n, name+"/") }):
			err = errors.Join(err, removeUnwantedEntries(root, e.Name(), name, keep, keptPaths))
		default:
			err = errors.Join(err, root.RemoveAll(e.Name()))
		}
	}
	return err
}

func writeItem(ctx context.Context, top *os.Root, item DeclaredFile, running bool) error {
	dir, name := item.dirAndName()
	root, err := top.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	t, stamp := &tree{root: root, flush: item.Writable}, item.stampPath()
	existing, err := t.lstat(name)
	if oldFingerprint, _ := top.ReadFile(stamp); err != nil || existing != nil && string(oldFingerprint) == item.contentFingerprint() {
		return err
	}

	list := List{{Path: ".", Kind: File, Mode: 0o444, Size: int64(len(item.Content)), Sum: sha256Hex(item.Content)}}
	t.write = func(to *os.File, _ Entry) error { _, err := to.Write(item.Content); return err }
	if item.Link != "" {
		list = List{{Path: ".", Kind: Link, Target: item.Link}}
	} else if item.Source != "" {
		src, err := openSourcePackage(item.Source)
		if err != nil {
			return err
		}
		defer src.root.Close()
		list, t.write = src.list, src.writerBelow(name)
	}
	for i, e := range list {
		list[i].Mode, list[i].Path = item.modeOf(e), path.Join(name, e.Path)
	}

	// Remove the item's hash file while the item changes, so that the next call repeats an interrupted write.
	if err := top.RemoveAll(stamp); err != nil {
		return err
	}
	switch inPlace := running && !item.Open; {
	case inPlace && (existing == nil || kindOf(existing) != list[0].Kind):
		err = errors.New("it cannot be mounted anew while the copy runs")
	case inPlace && list[0].Kind == File:
		err = t.overwrite(list[0], item.Owner)
	default:
		var covered []string
		for _, p := range item.Covered {
			if running {
				covered = append(covered, path.Join(name, p))
			}
		}
		err = t.updateToMatch(ctx, list, item.Owner, covered)
	}
	if err != nil {
		return err
	}
	if item.Writable {
		return markUnchanged(top, item)
	}
	return top.WriteFile(stamp, []byte(item.contentFingerprint()), 0o600)
}

func (f DeclaredFile) modeOf(e Entry) fs.FileMode {
	switch {
	case e.Kind == Link:
		return 0
	case f.Mode != nil && e.Kind == File:
		return *f.Mode
	case f.Mode != nil:
		return *f.Mode | *f.Mode&0o444>>2 | 0o700 // a directory gets execute permission wherever the mode grants read permission
	case f.ForAll && (e.Kind == Dir || e.Mode&0o100 != 0):
		e.Mode |= 0o055
	case f.ForAll:
		e.Mode |= 0o044
	}
	if f.Writable || e.Kind == Dir { // keep directories writable, so that a non-root agent can update them later
		return withOwnerWrite(e)
	}
	return e.Mode
}

// overwrite rewrites a file in place, so that it keeps its inode. That is safe because only the agent can enter the
// file's directory.
func (t *tree) overwrite(e Entry, owner Owner) error {
	if os.Geteuid() != 0 {
		_ = t.root.Chmod(e.Path, 0o600) // if this fails, OpenFile reports the error
	}
	f, err := t.root.OpenFile(e.Path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := t.write(f, e); err != nil {
		return err
	}
	return errors.Join(f.Truncate(e.Size), owner.chownIfRoot(f.Chown), f.Chmod(e.Mode), f.Sync())
}

// updateToMatch makes a file or directory tree on disk match the list exactly. The list's first entry is the root of that tree.
// Only entries that differ are written, and the given mount points are left alone.
func (t *tree) updateToMatch(ctx context.Context, list List, owner Owner, mountPoints []string) error {
	name, wanted := list[0].Path, list.ByPath()
	var todo List
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		list = append(list, Entry{Path: dir, Kind: Dir, Mode: 0o755})
	}

	for _, e := range list {
		existing, err := t.lstat(e.Path)
		if err != nil {
			return err
		}
		switch {
		case existing == nil:
			todo = append(todo, e)
			continue
		case slices.Contains(mountPoints, e.Path) && !existing.IsDir():
		case e.Kind != Link && existing.Mode().Perm() != e.Mode, os.Geteuid() == 0 && ownerOf(existing) != owner, !t.matches(existing, e):
			todo = append(todo, e)
		}
		if existing.IsDir() && wanted[e.Path].Kind != "" {
			keep := func(name string) bool { return wanted[name].Kind != "" || slices.Contains(mountPoints, name) }
			if err := removeUnwantedEntries(t.root, e.Path, e.Path, keep, mountPoints); err != nil {
				return err
			}
		}
	}

	skipped, err := t.applyEntries(ctx, todo, func(Entry, fs.FileInfo) (Owner, bool) { return owner, true })
	if err == nil && len(skipped) > 0 {
		err = fmt.Errorf("the copy changed %q meanwhile", skipped[0])
	}
	return err
}
