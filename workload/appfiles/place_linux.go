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

// Item is one entry of an app's files, a file or a directory, with all placeholders resolved.
type Item struct {
	Key string // as in intent.App.Files
	// Open means that the copy reaches the item by its path on the host. Other items are bind-mounted.
	Open bool

	Source  string // the directory of an unpacked package
	Content []byte // without Source
	Link    string // without Source and Content: the item is a link to this path

	Mode     *fs.FileMode // of its files; nil: as in Source, or 0444
	Owner    Owner
	Writable bool
	ForAll   bool // every user may read it, whatever the modes of Source are
	// Covered lists the paths in a directory at which the copy may have a mount. Replacing or removing such a path would
	// end the mount.
	Covered []string
	// A change of Epoch makes Write rewrite the item.
	Epoch string
}

// Place is the directory that holds the declared files of one copy. It belongs to the agent.
type Place string

// The directories in a Place.
const (
	openDir    = "files"   // items with Open; only the copy's user may enter
	mountedDir = "mounted" // items that are bind-mounted; only the agent may enter
	stampsDir  = "stamps"  // a hash of each item that is complete
)

// OpenDir returns the directory of the items that the copy reaches by their path on the host; see Item.Open.
func (p Place) OpenDir() string { return filepath.Join(string(p), openDir) }

// Path returns where an item lies.
func (p Place) Path(it Item) string {
	dir, name := it.dirAndName()
	return filepath.Join(string(p), dir, name)
}

// Changed reports whether an item that is one file was written to after Write.
func (p Place) Changed(it Item) bool {
	file, errFile := os.Lstat(p.Path(it))
	stamp, errStamp := os.Lstat(filepath.Join(string(p), stampsDir, it.stampName()))
	return errFile == nil && errStamp == nil && kindOf(file) == File && file.ModTime().After(stamp.ModTime())
}

func (it Item) dirAndName() (dir, name string) {
	if it.Open {
		return openDir, it.Key
	}
	return mountedDir, sumOf([]byte(it.Key))[:32]
}

func (it Item) stampName() string { return sumOf(fmt.Append(nil, it.Open, it.Key))[:32] }

func (it Item) stamp() string {
	mode := ""
	if it.Mode != nil {
		mode = it.Mode.String()
	}
	return sumOf(fmt.Appendf(nil, "%q %q %q %q %v %t %t %q", filepath.Base(it.Source), it.Content, it.Link, mode, it.Owner, it.Writable, it.ForAll, it.Epoch))
}

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Write makes the directory hold exactly the items, for a copy that runs as user. It leaves unchanged items alone. If
// the copy is running, a bind-mounted item keeps its inode, and Write fails where that is impossible.
func (p Place) Write(ctx context.Context, items []Item, user Owner, running bool) error {
	if len(items) == 0 {
		return os.RemoveAll(string(p))
	}

	if err := errors.Join(os.MkdirAll(string(p), 0o711), os.Chmod(string(p), 0o711)); err != nil { //nolint:gosec // the copy passes through
		return err
	}
	top, err := os.OpenRoot(string(p))
	if err != nil {
		return err
	}
	defer top.Close()

	wanted := map[string][]string{}
	for _, it := range items {
		dir, name := it.dirAndName()
		wanted[dir], wanted[stampsDir] = append(wanted[dir], name), append(wanted[stampsDir], it.stampName())
	}
	for _, dir := range []string{stampsDir, mountedDir, openDir} {
		keep := func(name string) bool { return slices.Contains(wanted[dir], name) }
		if err := errors.Join(top.MkdirAll(dir, 0o700), removeOthers(top, dir, ".", keep, wanted[dir])); err != nil {
			return err
		}
	}
	if err := setDirOwnerAndMode(top, openDir, 0o700, user); err != nil {
		return err
	}

	for _, it := range items {
		if err := writeItem(ctx, top, it, running); err != nil {
			return fmt.Errorf("write file %s: %w", it.Key, err)
		}
	}
	return nil
}

// removeOthers removes the entries of the directory dir in parent for which keep is false. It descends into directories
// that contain one of the paths in deep, instead of removing them. at is the path of dir as keep and deep know it.
func removeOthers(parent *os.Root, dir, at string, keep func(string) bool, deep []string) error {
	root, err := parent.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	entries, err := fs.ReadDir(root.FS(), ".")
	for _, e := range entries {
		switch name := path.Join(at, e.Name()); {
		case keep(name):
		case e.IsDir() && slices.ContainsFunc(deep, func(n string) bool { return strings.HasPrefix(n, name+"/") }):
			err = errors.Join(err, removeOthers(root, e.Name(), name, keep, deep))
		default:
			err = errors.Join(err, root.RemoveAll(e.Name()))
		}
	}
	return err
}

func writeItem(ctx context.Context, top *os.Root, it Item, running bool) error {
	dir, name := it.dirAndName()
	root, err := top.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	t, stamp := &tree{root: root, flush: it.Writable}, path.Join(stampsDir, it.stampName())
	now, err := t.lstat(name)
	if was, _ := top.ReadFile(stamp); err != nil || now != nil && string(was) == it.stamp() {
		return err
	}

	list := List{{Path: ".", Kind: File, Mode: 0o444, Size: int64(len(it.Content)), Sum: sumOf(it.Content)}}
	t.write = func(to *os.File, _ Entry) error { _, err := to.Write(it.Content); return err }
	if it.Link != "" {
		list = List{{Path: ".", Kind: Link, Target: it.Link}}
	} else if it.Source != "" {
		src, err := openSource(it.Source)
		if err != nil {
			return err
		}
		defer src.root.Close()
		list, t.write = src.list, func(to *os.File, e Entry) error {
			e.Path = path.Join(".", strings.TrimPrefix(e.Path, name))
			return src.copyTo(to, e)
		}
	}
	for i, e := range list {
		list[i].Mode, list[i].Path = it.modeOf(e), path.Join(name, e.Path)
	}

	// The stamp is missing while the item changes, so that the next call repeats an interrupted write.
	if err := top.RemoveAll(stamp); err != nil {
		return err
	}
	switch inPlace := running && !it.Open; {
	case inPlace && (now == nil || kindOf(now) != list[0].Kind):
		err = errors.New("it cannot be mounted anew while the copy runs")
	case inPlace && list[0].Kind == File:
		err = t.overwrite(list[0], it.Owner)
	default:
		var covered []string
		for _, p := range it.Covered {
			if running {
				covered = append(covered, path.Join(name, p))
			}
		}
		err = t.replace(ctx, list, it.Owner, covered)
	}
	if err != nil {
		return err
	}
	return top.WriteFile(stamp, []byte(it.stamp()), 0o600)
}

func (it Item) modeOf(e Entry) fs.FileMode {
	switch {
	case e.Kind == Link:
		return 0
	case it.Mode != nil && e.Kind == File:
		return *it.Mode
	case it.Mode != nil:
		return *it.Mode | *it.Mode&0o444>>2 | 0o700 // who may read may enter
	case it.ForAll && (e.Kind == Dir || e.Mode&0o100 != 0):
		e.Mode |= 0o055
	case it.ForAll:
		e.Mode |= 0o044
	}
	if it.Writable || e.Kind == Dir { // an agent that is not root has to write there again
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
	return errors.Join(f.Truncate(e.Size), owner.apply(f.Chown), f.Chmod(e.Mode), f.Sync())
}

// replace makes the path of the list's first entry hold exactly the entries of the list. It leaves the mount points in
// covered alone, and writes only the entries that differ.
func (t *tree) replace(ctx context.Context, list List, owner Owner, covered []string) error {
	name, wanted := list[0].Path, list.ByPath()
	var todo List
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		list = append(list, Entry{Path: dir, Kind: Dir, Mode: 0o755})
	}

	for _, e := range list {
		now, err := t.lstat(e.Path)
		if err != nil {
			return err
		}
		switch {
		case now == nil:
			todo = append(todo, e)
			continue
		case slices.Contains(covered, e.Path) && !now.IsDir():
		case e.Kind != Link && now.Mode().Perm() != e.Mode, os.Geteuid() == 0 && ownerOf(now) != owner, !t.matches(now, e):
			todo = append(todo, e)
		}
		if now.IsDir() && wanted[e.Path].Kind != "" {
			keep := func(name string) bool { return wanted[name].Kind != "" || slices.Contains(covered, name) }
			if err := removeOthers(t.root, e.Path, e.Path, keep, covered); err != nil {
				return err
			}
		}
	}

	kept, err := t.applyEntries(ctx, todo, func(Entry, fs.FileInfo) (Owner, bool) { return owner, true })
	if err == nil && len(kept) > 0 {
		err = fmt.Errorf("the copy changed %q meanwhile", kept[0])
	}
	return err
}
