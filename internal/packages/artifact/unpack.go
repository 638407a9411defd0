package artifact

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// maxWindow limits the window size, and so the memory, of the zstd decoder. Real archives need this much.
const maxWindow = 128 << 20

// format is how a package is packed.
type format string

const (
	formatPlain format = "plain"
	formatTar   format = "tar"
	formatGzip  format = "tar.gz"
	formatZstd  format = "tar.zst"
	formatZip   format = "zip"
)

// headSize is how many bytes identify the format: a tar has its magic at 257.
const headSize = 262

// formatOf detects the format by magic bytes, not by the file's name.
func formatOf(head []byte) (format, error) {
	hasMagic := func(magic string) bool { return bytes.HasPrefix(head, []byte(magic)) }
	switch {
	case hasMagic("\x1f\x8b"):
		return formatGzip, nil
	case hasMagic("\x28\xb5\x2f\xfd"), len(head) >= 4 && head[0]&0xf0 == 0x50 && string(head[1:4]) == "\x2a\x4d\x18":
		return formatZstd, nil
	case hasMagic("PK\x03\x04"), hasMagic("PK\x05\x06"):
		return formatZip, nil
	case len(head) >= headSize && string(head[257:262]) == "ustar":
		return formatTar, nil
	case hasMagic("\xfd7zXZ\x00"), hasMagic("BZh"), hasMagic("7z\xbc\xaf\x27\x1c"), hasMagic("Rar!\x1a\x07"):
		return "", refused("this kind of archive cannot be unpacked; use tar.gz, tar.zst or zip")
	}
	return formatPlain, nil
}

// packageFile is the source that a package is unpacked from.
type packageFile interface {
	io.Reader
	io.ReaderAt
	io.Seeker
}

// unpack unpacks the package f into t, and returns the digest of all bytes that it read. A package that is not an archive
// becomes a single file, named by the last argument.
func unpack(ctx context.Context, t *tree, f packageFile, singleFileName string) (Digest, error) {
	head := make([]byte, headSize)
	n, err := f.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	form, err := formatOf(head[:n])
	if err != nil {
		return "", err
	}

	sum := sha256.New()
	r := io.TeeReader(contextReader{ctx, f}, sum)
	switch form {
	case formatZip:
		if _, err = io.Copy(io.Discard, r); err == nil {
			err = unzip(ctx, t, f)
		}
		if err == nil {
			err = addZipAsFileIfRunnable(ctx, t, f, singleFileName)
		}
	case formatPlain:
		if singleFileName == "" {
			return "", refused("the package is not an archive and has no file name; pack it with ganglion artifact push")
		}
		t.storedAsSingleFile = true
		err = t.addFile(singleFileName, true, r)
	default:
		err = untarCompressed(ctx, t, r)
	}
	if err == nil {
		err = t.finish()
	}
	if err != nil {
		return "", err
	}
	return finishDigest(r, sum)
}

// finishDigest reads the bytes after the end of an archive, and returns the digest of the whole package.
func finishDigest(r io.Reader, sum hash.Hash) (Digest, error) {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return "", err
	}
	return digestOf(sum.Sum(nil)), nil
}

// untarCompressed decompresses and unpacks a tar. It may read past the end of the archive. That does not spoil the package's
// checksum, because r hashes every byte that is read.
func untarCompressed(ctx context.Context, t *tree, r io.Reader) error {
	plain, done, err := Decompress(bufio.NewReaderSize(r, 256<<10))
	if err != nil {
		return refused("the archive is damaged: %v", err)
	}
	defer done()
	return untar(ctx, t, plain)
}

// untar unpacks the entries of a tar. The size limit includes the headers, because they were decompressed too.
func untar(ctx context.Context, t *tree, r io.Reader) error {
	limit := t.maxBytes() + int64(t.lim.Files)*headerAllowance
	tr := tar.NewReader(contextReader{ctx, &cappedReader{r, limit}})
	entries := 0
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			if entries == 0 {
				return refused("the archive has no files")
			}
			return nil
		}
		if entries == 0 && (errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, tar.ErrHeader)) {
			return refused("the archive is damaged, or what it compresses is not a tar; decompress a single file first")
		}
		if err != nil {
			return asDamagedArchive(err)
		}
		if entries++; entries > 2*t.lim.Files {
			return refused("more than %d files", t.lim.Files)
		}
		if err := untarEntry(t, h, tr); err != nil {
			return asDamagedArchive(err)
		}
	}
}

// headerAllowance is the average number of header bytes that each file of a tar may have.
const headerAllowance = 4 << 10

// cappedReader is a reader that fails with ErrRefused once a limit on the bytes read is exceeded.
type cappedReader struct {
	r    io.Reader
	left int64
}

func (c *cappedReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	if c.left -= int64(n); c.left < 0 {
		return 0, refused("the package unpacks to much more than its size")
	}
	return n, err
}

func untarEntry(t *tree, h *tar.Header, r io.Reader) error {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return nil
	}
	name, err := t.cleanPath(h.Name)
	if err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return t.addDir(name)
	case tar.TypeReg, tar.TypeGNUSparse:
		return t.addFile(name, h.Mode&0o111 != 0, r)
	case tar.TypeSymlink:
		return t.symlink(name, h.Linkname)
	case tar.TypeLink:
		target, err := t.cleanPath(h.Linkname)
		if err != nil {
			return err
		}
		return t.hardlink(name, target)
	}
	return refused("%q is neither file, directory nor link: devices and the like are not unpacked", clip.Text(h.Name))
}

// asDamagedArchive marks a decoder's error as ErrRefused: the bytes match the digest, so
// fetching them again cannot help. Faults of this host are returned unchanged.
func asDamagedArchive(err error) error {
	var path *fs.PathError
	var link *os.LinkError
	var space *SpaceError
	switch {
	case errors.Is(err, ErrRefused), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded),
		errors.As(err, &path), errors.As(err, &link), errors.As(err, &space):
		return err
	}
	return refused("the archive is damaged: %v", err)
}

// ValidatePackage validates a package by unpacking it without writing anything. A bad package then fails when it is pushed, instead of
// later on every host. singleFileName is used only if the package is a single file and not an archive.
func ValidatePackage(ctx context.Context, f *os.File, singleFileName string, lim Limits) error {
	_, err := dryRunUnpack(ctx, f, singleFileName, lim)
	return err
}

func dryRunUnpack(ctx context.Context, f *os.File, singleFileName string, lim Limits) (*tree, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	lim = lim.withDefaults()
	if info.Size() > lim.Package {
		return nil, tooLarge(lim.Package)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	t := newTree(nil, lim, info.Size())
	_, err = unpack(ctx, t, f, singleFileName)
	return t, err
}

// unpackedDirNames returns the names of the directories that a package may be unpacked to: DIGEST for an archive, and DIGEST.NAME
// for a single file with the given name.
func unpackedDirNames(d Digest, singleFileName string) []string {
	names := []string{d.hex()}
	if singleFileName = cleanName(singleFileName); singleFileName != "" {
		names = append(names, d.hex()+"."+singleFileName)
	}
	return names
}

func digestOfTree(name string) (Digest, error) {
	hexed, _, _ := strings.Cut(name, ".")
	return ParseDigest(digestPrefix + hexed)
}

// UnpackedDir returns the directory that a package is unpacked to, and whether it has been unpacked. singleFileName is used only if
// the package is a single file and not an archive.
func (s *Store) UnpackedDir(d Digest, singleFileName string) (dir string, ok bool) {
	for _, name := range unpackedDirNames(d, singleFileName) {
		if dir, ok = s.findTree(d, name); ok {
			return dir, true
		}
	}
	return "", false
}

// findTree returns the path of a package's unpacked directory with the given name, and whether it exists. It counts as a
// use of the package.
func (s *Store) findTree(d Digest, name string) (dir string, ok bool) {
	if dir = s.disk.path(dirTrees, name); !s.hasTree(d, name) {
		return dir, false
	}
	if _, err := os.Lstat(dir); err != nil { // something other than the store has removed the directory
		return dir, false
	}
	s.markUsed(d)
	return dir, true
}

func (s *Store) hasTree(d Digest, name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	if e == nil {
		return false
	}
	_, ok := e.trees[name]
	return ok
}

// Unpack unpacks a stored package, unless that is already done, and returns its directory. The directory is read-only, is
// shared by all copies that have a Grant for it, and appears only when it is complete. A package that is not an archive becomes a
// single file, named by the last argument. That name may be empty if the package is known to be an archive.
//
// ErrRefused means that the package's content breaks a rule or a limit. ErrCorrupt means that the stored package was
// damaged and has been removed.
func (s *Store) Unpack(ctx context.Context, d Digest, singleFileName string) (string, error) {
	done, err := s.lockTree(ctx, d.hex()) // an archive has one directory, whatever name each caller passes
	if err != nil {
		return "", err
	}
	defer done()
	dir, ok := s.UnpackedDir(d, singleFileName)
	if ok {
		return dir, nil
	}

	f, err := s.Open(d)
	if err != nil {
		return "", err
	}
	defer f.Close()

	temp, err := os.MkdirTemp(s.disk.path(dirTemp), "tree-")
	if err != nil {
		return "", fmt.Errorf("unpack package %s: %w", d.Short(), err)
	}
	defer removeTree(temp) //nolint:errcheck // the next start removes any rest
	t, err := s.unpackTo(ctx, temp, f, d, singleFileName)
	if errors.Is(err, ErrCorrupt) {
		err = errors.Join(err, s.removeCorrupt(d))
	}
	if err != nil {
		return "", fmt.Errorf("unpack package %s: %w", d.Short(), err)
	}

	names := unpackedDirNames(d, singleFileName)
	if !t.storedAsSingleFile {
		names = names[:1]
	}
	dir = s.disk.path(dirTrees, names[len(names)-1])
	if err := s.commitUnpackedDir(temp, dir, d, treeMeta{Bytes: t.bytes, Files: len(t.names)}, modeClosed); err != nil {
		return "", fmt.Errorf("unpack package %s: %w", d.Short(), err)
	}

	s.grantsMu.Lock()
	defer s.grantsMu.Unlock()
	return dir, s.applyGrants(names[len(names)-1]) // there are grants already if the directory was deleted under a copy
}

func (s *Store) unpackTo(ctx context.Context, temp string, f *os.File, d Digest, singleFileName string) (*tree, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := s.disk.checkSpace(ctx, info.Size()); err != nil {
		return nil, err
	}

	root, err := os.OpenRoot(temp)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	t := newTree(root, s.cfg.Limits, info.Size())
	t.out = &spaceCheckingWriter{ctx: ctx, disk: s.disk}
	got, err := unpack(ctx, t, f, cleanName(singleFileName))
	if err != nil {
		// Before blaming the package's content, check whether this host's stored file is corrupt.
		if errors.Is(err, ErrRefused) && !matchesDigest(f, d) {
			err = ErrCorrupt
		}
		return nil, err
	}
	if got != d {
		return nil, fmt.Errorf("%w: got %s", ErrCorrupt, got.Short())
	}
	return t, nil
}

func matchesDigest(f *os.File, d Digest) bool {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return false
	}
	sum := sha256.New()
	_, err := io.Copy(sum, f)
	return err == nil && digestOf(sum.Sum(nil)) == d
}

// removeCorrupt removes a package that is corrupt on disk. Files that were unpacked from it earlier stay valid.
func (s *Store) removeCorrupt(d Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := os.Remove(s.disk.path(dirPackages, d.hex()))
	if err == nil {
		s.entries.entry(d).hasPackage = false
	}
	return err
}

// lockTree waits until no other goroutine builds the named directory, and reserves it until done is called.
func (s *Store) lockTree(ctx context.Context, name string) (done func(), err error) {
	for mine := make(chan struct{}); ; {
		other, busy := s.building.LoadOrStore(name, mine)
		if !busy {
			return func() { s.building.Delete(name); close(mine) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// commitUnpackedDir moves a completely unpacked package from temp to dir, and adds it to the index. The caller holds the
// lock of lockTree, and has found no directory.
func (s *Store) commitUnpackedDir(temp, dir string, d Digest, m treeMeta, mode fs.FileMode) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	name := dir[strings.LastIndex(dir, "/")+1:]
	e := s.entries.entry(d)
	if _, ok := e.trees[name]; ok { // a stale entry, whose directory something else has removed
		if err := s.disk.removeUnpackedDir(name); err != nil {
			return err
		}
	}

	m.Boot, _ = bootclock.Read()
	err := s.disk.writeJSON(dir+metaSuffix, m)
	if err == nil {
		err = os.Rename(temp, dir)
	}
	if err == nil { // set the mode after the rename, because a read-only directory cannot be moved
		err = os.Chmod(dir, mode)
	}
	if err == nil {
		err = s.disk.syncDir(s.disk.path(dirTrees))
	}
	if err == nil {
		e.trees[name] = m.Bytes
	}
	return err
}
