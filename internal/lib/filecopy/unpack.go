package filecopy

import (
	"archive/tar"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// TempName returns a new name for a file or directory that is not complete yet.
func TempName() string { return ".ganglion-cp-" + rand.Text()[:12] }

// Options configures Unpack.
type Options struct {
	// Name, if set, is the name that the first entry must have. The sender then cannot choose which
	// entry of the destination it replaces.
	Name string
	// Inherit gives each entry the owner of the directory that it is put into, if this process is root.
	Inherit bool
	// Whole, if true, restores a complete directory tree as the destination itself. The stream's first entry must be the
	// directory ".", whose mode the destination gets. Hard links and the setgid and sticky bits of directories are
	// preserved. So are numeric owners, if this process is root and Inherit is false.
	Whole bool
	// Owners makes entries keep their numeric owners, if this process is root. Directories keep their setgid and sticky
	// bits, and those that already exist get the owner and the mode from the stream.
	Owners bool
	// Hidden says that the destination is new and has a temporary name, which the caller changes after Unpack has succeeded.
	// Its entries then need no temporary names of their own.
	Hidden bool
}

// Unpack extracts the file or directory in a tar stream below root. As with cp -r, it goes inside dest if dest is an
// existing directory, and is named dest otherwise. Existing directories keep their mode and their other entries.
//
// Each file and each new directory gets its name only when it is complete and flushed.
func Unpack(r io.Reader, root *os.Root, dest string, opt Options) error {
	return unpack(r, root, dest, opt, newFlusher())
}

func unpack(r io.Reader, root *os.Root, dest string, opt Options, fl *flusher) error {
	u := &unpacker{in: tar.NewReader(r), buf: make([]byte, bufferSize), flusher: fl, inherit: opt.Inherit && os.Geteuid() == 0}
	u.updateExistingDirs, u.keepOwners = opt.Owners, opt.Owners && os.Geteuid() == 0
	if u.whole = opt.Whole; u.whole {
		opt.Name, u.keepOwners = ".", !opt.Inherit && os.Geteuid() == 0
	}
	defer u.abort()

	h, err := u.nextHeader()
	if err != nil {
		return err
	}
	if opt.Name != "" && h.Name != opt.Name {
		return fmt.Errorf("the stream has %q in place of %q", h.Name, opt.Name)
	}
	if err := u.unpackFirstEntry(root, dest, opt.Hidden, h); err != nil {
		return err
	}
	if u.whole {
		u.currentDir().createHeader, u.currentDir().name = h, "."
	}

	for {
		h, err := u.nextHeader()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = u.unpackNextEntry(h)
		}
		if err != nil {
			return err
		}
	}

	if err := u.leaveDirsBelow(0); err != nil {
		return err
	}
	if err := u.commitBatch(); err != nil {
		return err
	}
	return u.flush()
}

type unpacker struct {
	in                 *tar.Reader
	buf                []byte
	inherit            bool
	whole              bool
	updateExistingDirs bool         // existing directories get owner and mode from the stream
	keepOwners         bool         // entries keep their owners
	open               []*directory // stack of open directories, from the destination down to the latest entry
	batch              batch
	flusher            *flusher
}

// directory is an open directory of the destination, into which entries are unpacked.
type directory struct {
	*os.Root
	parent       *directory
	device       uint64
	uid, gid     int
	hidden       bool        // it, or a directory above it, has a temporary name
	entry        string      // name of the directory's entry in the tar stream
	createHeader *tar.Header // tar header of a newly created directory; nil if it already existed
	updateHeader *tar.Header // tar header with the owner and mode to set on a directory that already existed
	name         string      // final name of the directory within its parent
	temp         string      // its temporary name until it is complete; empty if it has none
}

func (u *unpacker) nextHeader() (*tar.Header, error) {
	h, err := u.in.Next()
	if err != nil {
		return nil, err
	}
	if h.Name = path.Clean(h.Name); !filepath.IsLocal(h.Name) || h.Name == "." && h.Typeflag != tar.TypeDir {
		return nil, fmt.Errorf("the stream has the entry %q, which is outside of the destination", h.Name)
	}
	return h, nil
}

// unpackFirstEntry decides where the first entry of the stream goes, and puts it there.
func (u *unpacker) unpackFirstEntry(root *os.Root, dest string, hidden bool, h *tar.Header) error {
	wantsDir := strings.HasSuffix(dest, "/") || strings.HasSuffix(dest, "/.")
	dest = path.Clean(dest)
	parent, name := path.Dir(dest), path.Base(dest)
	switch info, err := root.Stat(dest); {
	case err == nil && info.IsDir():
		parent, name = dest, path.Base(h.Name)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return entryError("write", dest, err)
	case wantsDir && h.Typeflag != tar.TypeDir:
		return entryError("write into", dest, errors.New("no such directory"))
	}
	if err := u.enter(root, parent, &directory{hidden: hidden}); err != nil {
		return entryError("write into", parent, err)
	}
	if err := u.flusher.openDestination(u.currentDir()); err != nil {
		return entryError("write into", parent, err)
	}
	return entryError("write", name, u.put(name, h))
}

// unpackNextEntry unpacks any entry after the first. Entries arrive depth first, so it begins by leaving the open
// directories that do not contain this entry.
func (u *unpacker) unpackNextEntry(h *tar.Header) error {
	depth := len(u.open)
	for depth > 1 && u.open[depth-1].entry != path.Dir(h.Name) {
		depth--
	}
	if depth == 1 || h.Name == "." {
		return fmt.Errorf("the stream has the entry %q, which does not follow its directory", h.Name)
	}
	if err := u.leaveDirsBelow(depth); err != nil {
		return err
	}
	return entryError("write", h.Name, u.put(path.Base(h.Name), h))
}

func (u *unpacker) currentDir() *directory { return u.open[len(u.open)-1] }

// put creates an entry in the innermost open directory.
func (u *unpacker) put(name string, h *tar.Header) error {
	parent := u.currentDir()
	if parent.hidden && (h.Typeflag == tar.TypeReg || h.Typeflag == tar.TypeSymlink) {
		if err := u.createFileOrLink(name, h); !errors.Is(err, fs.ErrExist) {
			return err
		}
	}

	old, err := parent.Lstat(name)
	switch isDir := h.Typeflag == tar.TypeDir; {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case isDir && err != nil:
		return u.mkdir(name, h)
	case isDir && old.IsDir() && u.updateExistingDirs:
		return u.enter(parent.Root, name, &directory{entry: h.Name, updateHeader: h, name: name})
	case isDir && old.IsDir():
		return u.enter(parent.Root, name, &directory{entry: h.Name})
	case isDir:
		return errors.New("a directory cannot replace the file of that name")
	case err == nil && !old.Mode().IsRegular() && old.Mode().Type() != fs.ModeSymlink:
		return errors.New("a file cannot replace the directory, socket, pipe or device of that name")
	}

	if h.Typeflag == tar.TypeLink && u.whole { // with Options.Whole, no directory has a temporary name
		if err := u.commitBatch(); err != nil { // the target may still wait for its name
			return err
		}
		return u.open[0].Link(h.Linkname, h.Name)
	}

	temp := TempName()
	if err := u.createFileOrLink(temp, h); err != nil {
		_ = parent.Remove(temp) // the temporary file may not exist
		return err
	}
	u.batch.entries = append(u.batch.entries, waitingEntry{parent: parent, temp: temp, name: name, entry: h.Name})
	u.batch.bytes += h.Size
	if parent.hidden { // the stream has this name twice, and a hidden directory does not wait for the batch
		return u.commitBatch()
	}
	return nil
}

// createFileOrLink makes its entry in the innermost open directory.
func (u *unpacker) createFileOrLink(name string, h *tar.Header) error {
	switch parent := u.currentDir(); h.Typeflag {
	case tar.TypeReg:
		return u.writeFile(name, h)
	case tar.TypeSymlink:
		err := parent.Symlink(h.Linkname, name)
		if uid, gid, ok := u.ownerFor(parent, h); ok && err == nil {
			err = parent.Lchown(name, uid, gid)
		}
		return err
	}
	return errors.New("only files, directories and symbolic links are copied")
}

func (u *unpacker) writeFile(name string, h *tar.Header) error {
	parent := u.currentDir()
	f, err := parent.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NONBLOCK, 0o600) // O_NONBLOCK saves Go three system calls
	if err != nil {
		return err
	}
	if _, err = io.CopyBuffer(struct{ io.Writer }{f}, u.in, u.buf); err == nil { // File.ReadFrom would ignore buf
		err = u.setAttributes(f, parent, name, h)
	}
	if err != nil {
		f.Close()
		return err
	}
	return u.flusher.add(f, parent.device)
}

// ownerFor returns the owner for a new entry in the given directory. ok is false if the entry stays owned by the user of
// this process.
func (u *unpacker) ownerFor(parent *directory, h *tar.Header) (uid, gid int, ok bool) {
	if u.keepOwners {
		return h.Uid, h.Gid, true
	}
	return parent.uid, parent.gid, u.inherit
}

// setAttributes sets the owner, mode and modification time of the new entry f. name is the entry's name within
// the given directory.
func (u *unpacker) setAttributes(f *os.File, parent *directory, name string, h *tar.Header) error {
	if uid, gid, ok := u.ownerFor(parent, h); ok {
		if err := f.Chown(uid, gid); err != nil {
			return err
		}
	}
	kept := fs.ModePerm
	if (u.whole || u.updateExistingDirs) && h.Typeflag == tar.TypeDir {
		kept |= fs.ModeSetgid | fs.ModeSticky
	}
	return cmp.Or(f.Chmod(h.FileInfo().Mode()&kept), parent.Chtimes(name, time.Time{}, h.ModTime))
}

// mkdir makes and opens a directory, under a temporary name until it is complete. A directory inside a new directory
// needs no temporary name of its own.
func (u *unpacker) mkdir(name string, h *tar.Header) error {
	parent, dir := u.currentDir(), &directory{entry: h.Name, createHeader: h, name: name}
	if !parent.hidden && !u.whole {
		dir.temp, dir.hidden = TempName(), true
		name = dir.temp
	}
	if err := parent.Mkdir(name, 0o700); err != nil {
		return err
	}
	if err := u.enter(parent.Root, name, dir); err != nil {
		_ = parent.Remove(name)
		return err
	}
	dir.uid, dir.gid = parent.uid, parent.gid
	return nil
}

// enter opens a directory and makes it the innermost open one.
func (u *unpacker) enter(parent *os.Root, name string, dir *directory) (err error) {
	if dir.Root, err = openDir(parent, name); err != nil {
		return err
	}
	info, err := dir.Stat(".")
	if err != nil {
		dir.Close()
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	dir.uid, dir.gid, dir.device = int(st.Uid), int(st.Gid), uint64(st.Dev) //nolint:unconvert // its type depends on the system
	if len(u.open) > 0 {
		dir.parent = u.currentDir()
		dir.hidden = dir.hidden || dir.parent.hidden
	}
	u.open = append(u.open, dir)
	return nil
}

// leaveDirsBelow takes the innermost directories off the stack until only depth remain. A visible directory is completed
// with the batch, because its entries may still wait there.
func (u *unpacker) leaveDirsBelow(depth int) error {
	for {
		if u.batch.full() {
			if err := u.commitBatch(); err != nil {
				return err
			}
		}
		if len(u.open) <= depth {
			return nil
		}

		dir := u.currentDir()
		if !dir.hidden {
			u.batch.dirs = append(u.batch.dirs, dir)
		} else if err := u.completeDir(dir); err != nil {
			return err
		} else if dir.temp != "" {
			u.batch.entries = append(u.batch.entries, waitingEntry{parent: dir.parent, temp: dir.temp, name: dir.name, entry: dir.entry})
		}
		u.open = u.open[:len(u.open)-1]
	}
}

// completeDir sets the attributes of a directory, adds it to the next flush, and closes it.
func (u *unpacker) completeDir(dir *directory) error {
	defer dir.Close()
	f, err := dir.Open(".")
	if err == nil {
		if h := cmp.Or(dir.createHeader, dir.updateHeader); h != nil {
			err = u.setAttributes(f, dir.parent, cmp.Or(dir.temp, dir.name), h)
		}
		err = cmp.Or(err, u.flusher.add(f, dir.device))
	}
	return entryError("write", cmp.Or(dir.entry, "."), err)
}

// abort keeps the entries that are complete, closes the open directories, and removes those that are new.
func (u *unpacker) abort() {
	defer u.flusher.close()
	_ = u.commitBatch() // the caller already gets the error that caused the abort
	for i := len(u.open) - 1; i >= 0; i-- {
		u.open[i].Close()
		if temp := u.open[i].temp; temp != "" {
			_ = u.open[i-1].RemoveAll(temp)
		}
	}
}
