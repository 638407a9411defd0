package source

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// Limits of an archive.
const (
	maxArchiveBytes = 64 << 30 // maximum size in bytes of an archive that is buffered in a temporary file
	maxEntries      = 20_000
	maxName         = 512
	maxLinks        = 8 // maximum number of links followed to reach a file
)

// archive gives access to the files of a tar or of a directory.
type archive struct {
	dir     *os.Root // the opened directory; nil if the archive is a tar
	tar     io.ReaderAt
	entries map[string]tarEntry
	closers []io.Closer
}

// tarEntry is the position of a file in the tar, or the name that it is a link to.
type tarEntry struct {
	offset, size int64
	link         string
}

// Close closes all files that the archive has opened.
func (a *archive) Close() (err error) {
	for _, c := range a.closers {
		err = errors.Join(err, c.Close())
	}
	return err
}

// indexTar records where the files of a tar are. A tar that is compressed, or comes through a pipe, is copied to a
// temporary file first.
func (a *archive) indexTar(ctx context.Context, r io.Reader) (err error) {
	f, ok := r.(*os.File)
	if info, err := f.Stat(); !ok || err != nil || !info.Mode().IsRegular() || isCompressed(f) {
		if f, err = a.copyToTempFile(ctx, r); err != nil {
			return err
		}
	}

	a.tar, a.entries = f, map[string]tarEntry{}
	for tr, seen := tar.NewReader(f), 0; ; seen++ {
		h, err := tr.Next()
		switch {
		case errors.Is(err, io.EOF) && seen > 0:
			return nil
		case errors.Is(err, io.EOF):
			return errors.New("it is empty; did docker save fail?")
		case err != nil:
			return fmt.Errorf("it is not a whole tar (%w); write it with docker save or podman save", err)
		case seen == maxEntries || len(h.Name)+len(h.Linkname) > maxName:
			return errors.New("it has too many files, or too long names; write it with docker save or podman save, not with export")
		}

		e := tarEntry{size: h.Size}
		if e.offset, err = f.Seek(0, io.SeekCurrent); err != nil {
			return err
		}
		switch h.Typeflag {
		case tar.TypeSymlink: // a layer that two images share
			e.link = path.Join(path.Dir(h.Name), h.Linkname)
		case tar.TypeLink:
			e.link = path.Clean(h.Linkname)
		}
		a.entries[path.Clean(h.Name)] = e
	}
}

func (a *archive) copyToTempFile(ctx context.Context, r io.Reader) (*os.File, error) {
	f, err := os.CreateTemp("", "ganglion-image-")
	if err != nil {
		return nil, err
	}
	a.closers = append(a.closers, f)
	if os.Remove(f.Name()) != nil { // Windows cannot remove an open file
		a.closers = append(a.closers, removeOnClose(f.Name()))
	}
	defer context.AfterFunc(ctx, func() { f.Close() })()

	plain, done, err := artifact.Decompress(bufio.NewReaderSize(r, 256<<10))
	if err != nil {
		return nil, fmt.Errorf("decompress it: %w", err)
	}
	defer done()
	n, err := io.Copy(f, io.LimitReader(plain, maxArchiveBytes+1))
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.As(err, new(*fs.PathError)):
		return nil, fmt.Errorf("copy it to a temporary file: %w; TMPDIR chooses the place", err)
	case err != nil:
		return nil, fmt.Errorf("read it: %w", err)
	case n > maxArchiveBytes:
		return nil, fmt.Errorf("it has more than %s", bytesize.Binary(maxArchiveBytes))
	}
	_, err = f.Seek(0, io.SeekStart)
	return f, err
}

type removeOnClose string

func (r removeOnClose) Close() error { return os.Remove(string(r)) }

// isCompressed reports whether r begins with the magic bytes of gzip or zstd.
func isCompressed(r io.ReaderAt) bool {
	var head [4]byte
	_, _ = r.ReadAt(head[:], 0) // a shorter file is not compressed
	return bytes.HasPrefix(head[:], []byte("\x1f\x8b")) || string(head[:]) == "\x28\xb5\x2f\xfd"
}

func (a *archive) open(name string) (*io.SectionReader, error) {
	if name = path.Clean(name); !fs.ValidPath(name) {
		return nil, fmt.Errorf("it names the file %.80q, which is outside of it", name)
	}
	if a.dir != nil {
		return a.openInDir(filepath.FromSlash(name))
	}
	e, ok := a.entries[name]
	for n := 0; e.link != "" && n < maxLinks; n++ {
		e, ok = a.entries[e.link]
	}
	if !ok || e.link != "" {
		return nil, fmt.Errorf("read %.100q in it: %w", name, fs.ErrNotExist)
	}
	return io.NewSectionReader(a.tar, e.offset, e.size), nil
}

// openInDir opens a file of an OCI layout directory. It follows no symlink out of the directory, because apply would
// send that file to the mesh.
func (a *archive) openInDir(file string) (*io.SectionReader, error) {
	info, err := a.dir.Stat(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; links must be relative and stay in the directory, and cp -rL replaces them by files", err)
	}
	if err == nil && !info.Mode().IsRegular() { // opening a pipe would block
		err = fmt.Errorf("%s is not a regular file", file)
	}
	if err != nil {
		return nil, err
	}
	f, err := a.dir.Open(file)
	if err != nil {
		return nil, err
	}
	a.closers = append(a.closers, f)
	return io.NewSectionReader(f, 0, info.Size()), nil
}

func (a *archive) reader(name string) (io.ReadCloser, error) {
	r, err := a.open(name)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(r), nil
}
