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

// Options of Unpack.
type Options struct {
	// Name, if set, is the name that the first entry must have. The sender then cannot choose which
	// entry of the destination it replaces.
	Name string
	// Inherit makes a process of root give each entry the owner of the directory that it is put into.
	Inherit bool
	// Whole makes the destination a replica of the directory "." of the stream. The destination gets
	// its mode, and directories keep their setgid and sticky bits. Without Inherit, a process of root
	// keeps the numeric owners too. The stream may have hard links.
	Whole bool
	// Owners makes a process of root keep the numeric owners. Directories keep their setgid and sticky
	// bits, and those that exist get the owner and the mode that the stream has.
	Owners bool
}

// Unpack puts the file or directory of a stream into dest if that is a directory of root, and
// otherwise gives it the name dest. Existing directories keep their mode and their other entries.
//
// Each file and each new directory gets its name only when it is complete and flushed.
func Unpack(r io.Reader, root *os.Root, dest string, opt Options) error {
	u := &unpacker{in: tar.NewReader(r), buf: make([]byte, bufferSize), inherit: opt.Inherit && os.Geteuid() == 0}
	u.renew, u.owners = opt.Owners, opt.Owners && os.Geteuid() == 0
	if u.whole = opt.Whole; u.whole {
		opt.Name, u.owners = ".", !opt.Inherit && os.Geteuid() == 0
	}
	defer u.abort()
	h, err := u.next()
	if err != nil {
		return err
	}
	if opt.Name != "" && h.Name != opt.Name {
		return fmt.Errorf("the stream has %q in place of %q", h.Name, opt.Name)
	}
	if err := u.first(root, dest, h); err != nil {
		return err
	}
	if u.whole {
		u.last().made, u.last().name = h, "."
	}
	for {
		h, err := u.next()
		if errors.Is(err, io.EOF) {
			return u.leave(0)
		}
		if err == nil {
			err = u.below(h)
		}
		if err != nil {
			return err
		}
	}
}

type unpacker struct {
	in      *tar.Reader
	buf     []byte
	inherit bool
	whole   bool
	renew   bool         // Options.Owners
	owners  bool         // entries keep their owners
	open    []*directory // the one that takes the first entry, then those down to the last entry
}

// directory is a directory that entries are put into.
type directory struct {
	*os.Root
	uid, gid int
	entry    string      // its name in the stream
	made     *tar.Header // nil: it was there before
	renewed  *tar.Header // the owner and the mode for one that was there before
	name     string      // its name in its parent
	temp     string      // the name that it has until it is complete, if that is another
}

func (u *unpacker) next() (*tar.Header, error) {
	h, err := u.in.Next()
	if err != nil {
		return nil, err
	}
	if h.Name = path.Clean(h.Name); !filepath.IsLocal(h.Name) || h.Name == "." && h.Typeflag != tar.TypeDir {
		return nil, fmt.Errorf("the stream has the entry %q, which is outside of the destination", h.Name)
	}
	return h, nil
}

// first decides where the first entry goes, and puts it there.
func (u *unpacker) first(root *os.Root, dest string, h *tar.Header) error {
	wantsDir := strings.HasSuffix(dest, "/") || strings.HasSuffix(dest, "/.")
	dest = path.Clean(dest)
	parent, name := path.Dir(dest), path.Base(dest)
	switch info, err := root.Stat(dest); {
	case err == nil && info.IsDir():
		parent, name = dest, path.Base(h.Name)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return failed("write", dest, err)
	case wantsDir && h.Typeflag != tar.TypeDir:
		return failed("write into", dest, errors.New("no such directory"))
	}
	if err := u.enter(root, parent, &directory{}); err != nil {
		return failed("write into", parent, err)
	}
	return failed("write", name, u.put(name, h))
}

// below puts a later entry into its directory, and completes the directories that have ended.
func (u *unpacker) below(h *tar.Header) error {
	depth := len(u.open)
	for depth > 1 && u.open[depth-1].entry != path.Dir(h.Name) {
		depth--
	}
	if depth == 1 || h.Name == "." {
		return fmt.Errorf("the stream has the entry %q, which does not follow its directory", h.Name)
	}
	if err := u.leave(depth); err != nil {
		return err
	}
	return failed("write", h.Name, u.put(path.Base(h.Name), h))
}

func (u *unpacker) last() *directory { return u.open[len(u.open)-1] }

// put makes an entry of the last open directory.
func (u *unpacker) put(name string, h *tar.Header) error {
	in := u.last()
	old, err := in.Lstat(name)
	switch isDir := h.Typeflag == tar.TypeDir; {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case isDir && err != nil:
		return u.mkdir(name, h)
	case isDir && old.IsDir() && u.renew:
		return u.enter(in.Root, name, &directory{entry: h.Name, renewed: h, name: name})
	case isDir && old.IsDir():
		return u.enter(in.Root, name, &directory{entry: h.Name})
	case isDir:
		return errors.New("a directory cannot replace the file of that name")
	case err == nil && !old.Mode().IsRegular() && old.Mode().Type() != fs.ModeSymlink:
		return errors.New("a file cannot replace the directory, socket, pipe or device of that name")
	}
	if h.Typeflag == tar.TypeLink && u.whole { // no directory has a temporary name then
		return u.open[0].Link(h.Linkname, h.Name)
	}
	temp := TempName()
	switch h.Typeflag {
	case tar.TypeReg:
		err = u.write(temp, h)
	case tar.TypeSymlink:
		err = in.Symlink(h.Linkname, temp)
		if uid, gid, ok := u.owner(in, h); ok && err == nil {
			err = in.Lchown(temp, uid, gid)
		}
	default:
		err = errors.New("only files, directories and symbolic links are copied")
	}
	if err == nil {
		err = in.Rename(temp, name)
	}
	if err != nil {
		_ = in.Remove(temp) // it may not have been made
	}
	return err
}

func (u *unpacker) write(name string, h *tar.Header) error {
	in := u.last()
	f, err := in.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.CopyBuffer(struct{ io.Writer }{f}, u.in, u.buf); err == nil { // File.ReadFrom would ignore buf
		err = u.describe(f, in, name, h)
	}
	return cmp.Or(err, f.Close())
}

// owner returns the owner that a new entry of in gets, if it is not the user of the process.
func (u *unpacker) owner(in *directory, h *tar.Header) (uid, gid int, ok bool) {
	if u.owners {
		return h.Uid, h.Gid, true
	}
	return in.uid, in.gid, u.inherit
}

// describe gives the new entry name of in its owner, mode and time, and flushes it.
func (u *unpacker) describe(f *os.File, in *directory, name string, h *tar.Header) error {
	if uid, gid, ok := u.owner(in, h); ok {
		if err := f.Chown(uid, gid); err != nil {
			return err
		}
	}
	kept := fs.ModePerm
	if (u.whole || u.renew) && h.Typeflag == tar.TypeDir {
		kept |= fs.ModeSetgid | fs.ModeSticky
	}
	return cmp.Or(f.Chmod(h.FileInfo().Mode()&kept), in.Chtimes(name, time.Time{}, h.ModTime), f.Sync())
}

// mkdir makes a directory. One inside a new directory needs no temporary name of its own.
func (u *unpacker) mkdir(name string, h *tar.Header) error {
	in, dir := u.last(), &directory{entry: h.Name, made: h, name: name}
	if in.made == nil && !u.whole {
		dir.temp = TempName()
		name = dir.temp
	}
	if err := in.Mkdir(name, 0o700); err != nil {
		return err
	}
	if err := u.enter(in.Root, name, dir); err != nil {
		_ = in.Remove(name)
		return err
	}
	dir.uid, dir.gid = in.uid, in.gid
	return nil
}

// enter opens a directory and makes it the last open one.
func (u *unpacker) enter(in *os.Root, name string, dir *directory) (err error) {
	if dir.Root, err = openDir(in, name); err != nil {
		return err
	}
	info, err := dir.Stat(".")
	if err != nil {
		dir.Close()
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	dir.uid, dir.gid = int(st.Uid), int(st.Gid)
	u.open = append(u.open, dir)
	return nil
}

// leave completes and closes directories until depth of them are open.
func (u *unpacker) leave(depth int) error {
	for len(u.open) > depth {
		dir := u.last()
		if err := u.complete(dir); err != nil {
			return failed("write", cmp.Or(dir.entry, "."), err)
		}
		dir.Close()
		u.open = u.open[:len(u.open)-1]
	}
	return nil
}

func (u *unpacker) complete(dir *directory) error {
	f, err := dir.Open(".")
	if err != nil {
		return err
	}
	defer f.Close()
	h := cmp.Or(dir.made, dir.renewed)
	if h == nil {
		return f.Sync()
	}
	in := u.open[len(u.open)-2]
	if err := u.describe(f, in, cmp.Or(dir.temp, dir.name), h); err != nil || dir.temp == "" {
		return err
	}
	return in.Rename(dir.temp, dir.name)
}

// abort closes the open directories, and removes those that are new.
func (u *unpacker) abort() {
	for i := len(u.open) - 1; i >= 0; i-- {
		u.open[i].Close()
		if temp := u.open[i].temp; temp != "" {
			_ = u.open[i-1].RemoveAll(temp) // the caller gets the error that caused this
		}
	}
}
