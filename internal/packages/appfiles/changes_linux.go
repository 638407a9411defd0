package appfiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// A move transfers a copy's own directory, and a FilesDir is no part of it. So the changed items of a stopped copy are saved in
// changesDir of the copy's directory, each in the form of a source package. The next start, on any host, takes them out.
const (
	changesDir = ".changed-files"
	originName = "origin.json"
)

// origin identifies the declaration of a saved item.
type origin struct {
	Fingerprint string `json:"fingerprint"`
	User        Owner  `json:"user"` // the copy's user, which is part of the fingerprint and can differ between hosts
}

func (o origin) matches(item DeclaredFile) bool {
	formerly := item
	formerly.Owner = o.User
	return o.Fingerprint == item.contentFingerprint() || o.Fingerprint == formerly.contentFingerprint()
}

func (f DeclaredFile) stampPath() string { return path.Join(stampsDir, f.fingerprintFileName()) }

// ModifiedSinceWrite reports whether an item, or a file in it, has been modified since FilesDir.Write wrote it.
func (d FilesDir) ModifiedSinceWrite(item DeclaredFile) (modified bool) {
	top, err := os.OpenRoot(string(d))
	if err != nil {
		return false
	}
	defer top.Close()
	stamp, err := top.Lstat(item.stampPath())
	if err != nil {
		return false
	}
	_ = walkItem(top, item, func(_ string, info fs.FileInfo) error { // a file can vanish while the copy runs
		if modified = info.ModTime().After(stamp.ModTime()); modified {
			return fs.SkipAll
		}
		return nil
	})
	return modified
}

// walkItem visits the files of an item, each directory before its content. An item that is a link has none.
func walkItem(top *os.Root, item DeclaredFile, visit func(name string, info fs.FileInfo) error) error {
	start := path.Join(item.dirAndName())
	if info, err := top.Lstat(start); err != nil || kindOf(info) != File && kindOf(info) != Dir {
		return err
	}
	return fs.WalkDir(top.FS(), start, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := top.Lstat(name)
		if err != nil {
			return err
		}
		return visit(name, info)
	})
}

// HasSavedChanges reports whether a copy's directory holds changes of an item that no start has taken out yet.
func HasSavedChanges(copyDir string, item DeclaredFile) bool {
	_, err := os.Lstat(filepath.Join(copyDir, changesDir, item.fingerprintFileName(), originName))
	return err == nil
}

// SaveChanges saves a changed item of a stopped copy in the copy's directory, unless it is there already.
func (d FilesDir) SaveChanges(copyDir string, item DeclaredFile) error {
	if !d.ModifiedSinceWrite(item) || HasSavedChanges(copyDir, item) {
		return nil
	}
	top, err := os.OpenRoot(string(d))
	if err != nil {
		return err
	}
	defer top.Close()
	fingerprint, errStamp := top.ReadFile(item.stampPath())
	private, errDir := top.Lstat(directAccessDir)
	if err := errors.Join(errStamp, errDir, os.MkdirAll(copyDir, 0o700)); err != nil {
		return err
	}

	own, err := os.OpenRoot(copyDir)
	if err != nil {
		return err
	}
	defer own.Close()
	name := path.Join(changesDir, item.fingerprintFileName())
	if err := errors.Join(own.RemoveAll(name), own.MkdirAll(name, 0o700)); err != nil {
		return err
	}
	saved, err := own.OpenRoot(name)
	if err != nil {
		return err
	}
	defer saved.Close()

	list, err := copyItem(top, item, saved)
	if err != nil {
		return err
	}
	listJSON, _ := json.Marshal(list)                                            // cannot fail: plain values
	originJSON, _ := json.Marshal(origin{string(fingerprint), ownerOf(private)}) // cannot fail: plain values

	// The origin marks the item as complete, so it appears last.
	err = errors.Join(saved.WriteFile(ListName, listJSON, 0o600), saved.WriteFile(originName+".new", originJSON, 0o600))
	if err := errors.Join(err, (&tree{root: saved, flush: true}).sync()); err != nil {
		return err
	}
	return saved.Rename(originName+".new", originName)
}

// copyItem copies the files of an item to the directory of a source package, and returns their list.
func copyItem(top *os.Root, item DeclaredFile, to *os.Root) (list List, err error) {
	start := path.Join(item.dirAndName())
	err = walkItem(top, item, func(name string, info fs.FileInfo) (err error) {
		e := Entry{Path: path.Join(".", strings.TrimPrefix(name, start)), Kind: kindOf(info), Mode: info.Mode().Perm()}
		switch e.Kind {
		case Dir:
			err = to.Mkdir(e.PathInPackage(), 0o700)
		case Link:
			e.Target, err = top.Readlink(name)
		case File:
			e.Size, err = copyRegular(top, name, to, e.PathInPackage())
		default:
			return nil
		}
		list = append(list, e)
		return err
	})
	return list, err
}

func copyRegular(from *os.Root, name string, to *os.Root, newName string) (size int64, err error) {
	in, err := openRegular(from, name)
	if err != nil {
		return 0, err
	}
	defer in.Close()
	out, err := to.OpenFile(newName, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	size, err = io.Copy(out, in)
	return size, errors.Join(err, out.Close())
}

// RestoreChanges applies the changes that are saved in the directory of a stopped copy, and removes them there. Call it after
// Write, with the same items. Changes to an earlier declaration of an item are discarded.
func (d FilesDir) RestoreChanges(ctx context.Context, copyDir string, items []DeclaredFile) error {
	if _, err := os.Lstat(filepath.Join(copyDir, changesDir)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	own, err := os.OpenRoot(copyDir)
	if err != nil {
		return err
	}
	defer own.Close()

	for _, item := range items {
		// An item that was changed here is at least as new as the saved one, as after a move that was given up.
		if item.Writable && HasSavedChanges(copyDir, item) && !d.ModifiedSinceWrite(item) {
			if err := d.restoreItem(ctx, own, item); err != nil {
				return fmt.Errorf("restore the changes to file %s from %s: %w", item.Key, filepath.Join(copyDir, changesDir), err)
			}
		}
	}
	if err := own.RemoveAll(changesDir); err != nil {
		return err
	}
	return (&tree{root: own, flush: true}).sync() // the next move would take changes that a power cut has revived for current
}

func (d FilesDir) restoreItem(ctx context.Context, own *os.Root, item DeclaredFile) error {
	saved, err := own.OpenRoot(path.Join(changesDir, item.fingerprintFileName()))
	if err != nil {
		return err
	}
	defer saved.Close()
	var from origin
	originJSON, errOrigin := readRegular(saved, originName, maxList)
	listJSON, errList := readRegular(saved, ListName, maxList)
	if err := errors.Join(errOrigin, errList, json.Unmarshal(originJSON, &from)); err != nil || !from.matches(item) {
		return err
	}
	list, err := ParseList(listJSON)
	if err != nil {
		return errors.New("the list of files is damaged; remove that directory to start with the declared file")
	}

	top, err := os.OpenRoot(string(d))
	if err != nil {
		return err
	}
	defer top.Close()
	dir, name := item.dirAndName()
	root, err := top.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for i, e := range list {
		list[i].Path = path.Join(name, e.Path)
	}
	t := &tree{root: root, flush: true, write: (&sourcePackage{root: saved}).writerBelow(name)}

	// Without its stamp, an interrupted item is written and restored again.
	if err := top.RemoveAll(item.stampPath()); err != nil {
		return err
	}
	if err := t.updateToMatch(ctx, list, item.Owner, nil); err != nil {
		return err
	}
	return writeDurableStamp(top, item, time.Unix(0, 0)) // older than all files, so the item still counts as changed
}

// markUnchanged writes the stamp of a writable item that has its declared content. File times advance in steps of
// milliseconds, so the item and its stamp are dated back. A change in the same step is then newer than the stamp.
func markUnchanged(top *os.Root, item DeclaredFile) error {
	at := time.Now().Add(-time.Second)
	err := walkItem(top, item, func(name string, info fs.FileInfo) error {
		if kindOf(info) == Link {
			at = time.Time{} // a link's time cannot be set
			return nil
		}
		return top.Chtimes(name, time.Time{}, at)
	})
	if err != nil {
		return err
	}
	return writeDurableStamp(top, item, at)
}

// writeDurableStamp writes the stamp of a writable item, with the given time unless that is zero. If a power cut took the
// stamp, the next start would overwrite the copy's changes.
func writeDurableStamp(top *os.Root, item DeclaredFile, at time.Time) error {
	f, err := top.OpenFile(item.stampPath(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(item.contentFingerprint())
	return errors.Join(err, top.Chtimes(item.stampPath(), time.Time{}, at), f.Sync(), f.Close())
}
