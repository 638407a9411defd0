// Package filecopy copies a file or a directory as a tar stream, by the rules of cp -r. Both ends
// work below an os.Root, so neither a link nor a name in the stream leads out of it.
//
// The first entry of a stream is the file or directory itself. The name "." stands for the content
// of a directory. The entries of a directory follow it directly.
package filecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"
)

// FirstEntryName returns the name of the first tar entry when the path p is copied: its base name, or "." if that is ".." or "/".
func FirstEntryName(p string) string {
	if name := path.Base(p); name != ".." && name != "/" {
		return name
	}
	return "."
}

// Pack writes the file or directory at srcPath in root to w as a tar stream, under the name entryName. It follows srcPath if
// that is a symlink, but no symlink below it. It skips sockets, pipes and devices, and returns their number. After an error
// the stream has no end marker.
func Pack(w io.Writer, root *os.Root, srcPath, entryName string) (skipped int, err error) {
	info, err := root.Stat(srcPath)
	if err != nil {
		return 0, entryError("read", entryName, err)
	}
	if !info.IsDir() && !info.Mode().IsRegular() {
		return 0, entryError("read", entryName, errors.New("it is neither a file nor a directory"))
	}
	p := &packer{out: tar.NewWriter(w), buf: make([]byte, bufferSize)}
	if err := p.packEntry(root, srcPath, entryName, info); err != nil {
		return p.skipped, err
	}
	return p.skipped, p.out.Close()
}

const bufferSize = 128 << 10

type packer struct {
	out     *tar.Writer
	buf     []byte
	skipped int
}

func (p *packer) packEntry(parent *os.Root, name, entryName string, info fs.FileInfo) error {
	switch {
	case info.IsDir():
		return p.packDir(parent, name, entryName, info)
	case info.Mode().IsRegular():
		return entryError("read", entryName, p.packFile(parent, name, entryName))
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := parent.Readlink(name)
		if err != nil {
			return entryError("read", entryName, err)
		}
		return p.writeHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: entryName, Linkname: target}, info)
	}
	p.skipped++
	return nil
}

func (p *packer) writeHeader(h *tar.Header, info fs.FileInfo) error {
	h.Mode, h.ModTime, h.Format = int64(info.Mode().Perm()), info.ModTime(), tar.FormatPAX
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		h.Uid, h.Gid, h.Mode = int(st.Uid), int(st.Gid), int64(st.Mode&0o7777)
	}
	return p.out.WriteHeader(h)
}

func (p *packer) packDir(parent *os.Root, name, entryName string, info fs.FileInfo) error {
	dir, err := openDir(parent, name)
	if err != nil {
		return entryError("read", entryName, err)
	}
	defer dir.Close()
	names, err := listNames(dir)
	if err != nil {
		return entryError("read", entryName, err)
	}

	if err := p.writeHeader(&tar.Header{Typeflag: tar.TypeDir, Name: entryName + "/"}, info); err != nil {
		return err
	}
	for _, name := range names {
		inner := path.Join(entryName, name)
		info, err := dir.Lstat(name)
		if err = entryError("read", inner, err); err == nil {
			err = p.packEntry(dir, name, inner, info)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a running program may delete its files
			return err
		}
	}
	return nil
}

// listNames returns the sorted names in a directory. ReadDir would also stat each entry below an os.Root.
func listNames(dir *os.Root) ([]string, error) {
	f, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(-1)
	slices.Sort(names)
	return names, err
}

func (p *packer) packFile(parent *os.Root, name, entryName string) error {
	f, err := parent.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block if a pipe has replaced the file
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return errChanged
	}

	if err := p.writeHeader(&tar.Header{Typeflag: tar.TypeReg, Name: entryName, Size: info.Size()}, info); err != nil {
		return err
	}
	n, err := io.CopyBuffer(p.out, io.LimitReader(f, info.Size()), p.buf)
	if err == nil && n < info.Size() {
		return errChanged
	}
	return err
}

var errChanged = errors.New("it changed while it was read; stop the program that writes it")

// openDir opens a directory. The suffix "/." keeps the call from blocking if name is a pipe.
func openDir(parent *os.Root, name string) (*os.Root, error) { return parent.OpenRoot(name + "/.") }

// entryError rewrites err to name the operation and the entry, in place of the system call and its path. It returns nil
// for nil.
func entryError(verb, name string, err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		err = e.Err
	}
	return fmt.Errorf("%s %q: %w", verb, name, err)
}
