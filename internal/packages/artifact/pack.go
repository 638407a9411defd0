package artifact

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// LocalPackage is a package made of a local file or directory, ready to be pushed.
type LocalPackage struct {
	Digest Digest
	Size   int64
	Name   string // base name of the file or directory that the package was made from

	file *os.File
	temp bool
	tree *tree // the names of the files in the package
}

// PackPath makes a package of a path. An archive is used as it is. A directory or a plain file is packed reproducibly, so
// equal content gives equal bytes. A jar or a similar executable zip counts as a plain file. A package that hosts would
// refuse is refused here. Close the package when done.
func PackPath(ctx context.Context, path string) (*LocalPackage, error) {
	return PackPathWithZipOption(ctx, path, isZipProgram(path))
}

// PackPathWithZipOption is like PackPath, but lets the caller decide whether hosts unpack a zip. If keepZipIntact is set, they get the
// zip as a single file, as a jar needs. A zip that wraps a file of the same name, such as app.jar inside app.jar, is
// unpacked anyway.
func PackPathWithZipOption(ctx context.Context, path string, keepZipIntact bool) (_ *LocalPackage, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read package: %w", err)
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("read package: %w", err)
	}

	l := &LocalPackage{Name: filepath.Base(abs)}
	defer func() {
		if err != nil {
			l.Close()
			err = fmt.Errorf("read package %s: %w", path, err)
		}
	}()

	switch {
	case info.Mode().IsRegular():
		err = l.loadFile(ctx, path, keepZipIntact)
	case info.IsDir():
		err = userPackCache().pack(ctx, l, path, "directory", func(ctx context.Context, w io.Writer) error { return packDir(ctx, w, path) })
	default:
		err = refused("the path is neither a file nor a directory")
	}
	return l, err
}

// TarWriter writes a source as a tar. The result must depend only on the source's files, and not on .git at its top.
type TarWriter func(context.Context, io.Writer) error

// PackTar makes a package of the tar that write produces from the file or directory at path. It does not call write if the
// cache has that package. Close the package when done.
func PackTar(ctx context.Context, path string, write TarWriter) (*LocalPackage, error) {
	abs, _ := filepath.Abs(path) // an error is harmless: the absolute path only names the package
	l := &LocalPackage{Name: filepath.Base(abs)}
	if err := userPackCache().pack(ctx, l, path, "app files", write); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// OpenFileAsPackage makes a package of a file's exact bytes, for content that hosts store and never unpack. Close it when done.
func OpenFileAsPackage(ctx context.Context, path string) (*LocalPackage, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("it is not a file")
	} else if limit := (Limits{}).withDefaults().Package; err == nil && info.Size() > limit {
		return nil, tooLarge(limit)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	l := &LocalPackage{Name: filepath.Base(path), file: f}
	if err := l.computeDigest(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// ReadAt implements io.ReaderAt.
func (l *LocalPackage) ReadAt(p []byte, off int64) (int, error) { return l.file.ReadAt(p, off) }

func (l *LocalPackage) loadFile(ctx context.Context, path string, keepZipIntact bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	head := make([]byte, headSize)
	n, err := io.ReadFull(f, head)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return errors.Join(err, f.Close())
	}

	form, err := formatOf(head[:n])
	if err == nil && form == formatPlain {
		err = checkNotNamedAsArchive(l.Name)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}

	if form != formatPlain && (form != formatZip || !keepZipIntact || zipHasEntry(path, l.Name)) {
		l.file = f
		return l.checkAndDigest(ctx, Limits{})
	}

	if err := f.Close(); err != nil {
		return err
	}
	return userPackCache().pack(ctx, l, path, "program", func(ctx context.Context, w io.Writer) error { return packFile(ctx, w, path, l.Name) })
}

// checkNotNamedAsArchive refuses a file that is named like an archive but is not one, because packing it as a program
// would hide a broken download.
func checkNotNamedAsArchive(name string) error {
	for _, suffix := range []string{".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst", ".zip"} {
		if strings.HasSuffix(strings.ToLower(name), suffix) {
			return refused("the file is called an archive, but has other content")
		}
	}
	return nil
}

// pack compresses the tar that write produces into a temporary file.
func (l *LocalPackage) pack(ctx context.Context, write TarWriter, lim Limits) error {
	f, err := os.CreateTemp("", "ganglion-package-")
	if err != nil {
		return err
	}
	l.file, l.temp = f, true
	z := newGzipWriter(&cappedWriter{w: f, limit: lim.Package})
	if err := cmp.Or(write(ctx, z), z.Close()); err != nil {
		return err
	}
	return l.checkAndDigest(ctx, lim)
}

// cappedWriter refuses a package as soon as it has passed the limit.
type cappedWriter struct {
	w              io.Writer
	written, limit int64
}

func (c *cappedWriter) Write(p []byte) (int, error) {
	if c.written += int64(len(p)); c.written > c.limit {
		return 0, tooLarge(c.limit)
	}
	return c.w.Write(p)
}

// checkAndDigest lists the files of the package, and refuses it if hosts would. The dry run comes first, because it refuses a
// large archive unread.
func (l *LocalPackage) checkAndDigest(ctx context.Context, lim Limits) (err error) {
	if l.tree, err = dryRunUnpack(ctx, l.file, "", lim); err != nil {
		return err
	}
	return l.computeDigest(ctx)
}

func (l *LocalPackage) computeDigest(ctx context.Context) error {
	r, err := l.Reader()
	if err != nil {
		return err
	}
	sum := newChunker()
	if _, err := io.Copy(sum, contextReader{ctx, r}); err != nil {
		return err
	}
	d, chunks := sum.finish()
	l.Digest, l.Size = d, chunks.Size
	return nil
}

// Reader reads the package from its beginning.
func (l *LocalPackage) Reader() (io.Reader, error) {
	_, err := l.file.Seek(0, io.SeekStart)
	return l.file, err
}

// Close closes the package and removes its temporary file.
func (l *LocalPackage) Close() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	if l.temp {
		err = errors.Join(err, os.Remove(l.file.Name()))
	}
	l.file = nil
	return err
}

// packDir writes a directory as a tar that depends only on its content: the entries are sorted, have no times or owners,
// and their modes say only whether they are executable. It leaves out .git at the top, which holds the history and
// often a login.
func packDir(ctx context.Context, w io.Writer, dir string) error {
	tw := tar.NewWriter(w)
	entries := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil || name == "." {
			return err
		}
		if name == ".git" && d.IsDir() {
			return fs.SkipDir
		} else if name == ".git" { // a worktree has a file
			return nil
		}
		entries++
		return packEntry(ctx, tw, path, filepath.ToSlash(name), d)
	})
	if err == nil && entries == 0 {
		err = refused("the directory is empty")
	}
	if err != nil {
		return err
	}
	return tw.Close()
}

func packEntry(ctx context.Context, tw *tar.Writer, path, name string, d fs.DirEntry) error {
	switch d.Type() {
	case fs.ModeDir:
		return tw.WriteHeader(newTarHeader(name+"/", tar.TypeDir, 0o755))
	case fs.ModeSymlink:
		target, err := os.Readlink(path)
		if err != nil {
			return err
		}
		h := newTarHeader(name, tar.TypeSymlink, 0o777)
		h.Linkname = target
		return tw.WriteHeader(h)
	case 0:
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return packBody(ctx, tw, f, name, false)
	}
	return refused("%s is neither file, directory nor link", name)
}

// packFile writes a tar that contains only the given file, marked as executable.
func packFile(ctx context.Context, w io.Writer, path, name string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	tw := tar.NewWriter(w)
	if err := packBody(ctx, tw, f, name, true); err != nil {
		return err
	}
	return tw.Close()
}

func packBody(ctx context.Context, tw *tar.Writer, f *os.File, name string, exec bool) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	mode := int64(0o644)
	if exec || info.Mode()&0o111 != 0 {
		mode = 0o755
	}
	h := newTarHeader(name, tar.TypeReg, mode)
	h.Size = info.Size()
	if err := tw.WriteHeader(h); err != nil {
		return err
	}
	n, err := io.Copy(tw, io.LimitReader(contextReader{ctx, f}, h.Size))
	if err == nil && n != h.Size {
		err = fmt.Errorf("%s changed while it was read; try again", name)
	}
	return err
}

func newTarHeader(name string, kind byte, mode int64) *tar.Header {
	return &tar.Header{Name: name, Typeflag: kind, Mode: mode, ModTime: time.Unix(0, 0)}
}
