package artifact

import (
	"archive/zip"
	"bufio"
	"bytes"
	"context"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// maxZipDirectoryBytes limits the size of a zip's central directory, which is read into memory.
const maxZipDirectoryBytes = 32 << 20

// unzip unpacks the entries of a zip.
func unzip(ctx context.Context, t *tree, f packageFile) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	capped := &cappedReaderAt{r: f, left: maxZipDirectoryBytes}
	z, err := zip.NewReader(capped, size)
	if err != nil {
		return asDamagedArchive(err)
	}
	capped.left = -1

	if len(z.File) > 2*t.lim.Files {
		return refused("more than %d files", t.lim.Files)
	}
	if len(z.File) == 0 {
		return refused("the archive has no files")
	}
	for _, e := range z.File {
		if err := unzipEntry(ctx, t, e); err != nil {
			return asDamagedArchive(err)
		}
	}
	return nil
}

func unzipEntry(ctx context.Context, t *tree, e *zip.File) error {
	slashed := e.Name
	if !hasUnixModes(e) {
		slashed = strings.ReplaceAll(slashed, `\`, "/") // PowerShell's Compress-Archive writes paths with backslashes
	}
	name, err := t.cleanPath(slashed)
	if err != nil {
		return err
	}

	mode := e.Mode()
	switch {
	case e.Flags&1 != 0:
		return refused("%q is encrypted", clip.Text(e.Name))
	case mode.IsDir() || strings.HasSuffix(slashed, "/"):
		return t.addDir(name)
	case mode.Type() != 0 && mode.Type() != fs.ModeSymlink:
		return refused("%q is neither file, directory nor link: devices and the like are not unpacked", clip.Text(e.Name))
	}

	r, err := e.Open()
	if err != nil {
		return err
	}
	defer r.Close()
	if mode.Type() == fs.ModeSymlink {
		target, err := io.ReadAll(io.LimitReader(r, int64(t.lim.Name)+1))
		if err != nil {
			return err
		}
		return t.symlink(name, string(target))
	}
	if hasUnixModes(e) {
		return t.addFile(name, mode&0o111 != 0, contextReader{ctx, r})
	}
	head, body := peek(contextReader{ctx, r})
	return t.addFile(name, bytes.HasPrefix(head, []byte("#!")) || bytes.HasPrefix(head, []byte("\x7fELF")), body)
}

// hasUnixModes reports whether an entry has Unix modes. Windows, Java and many libraries write none.
func hasUnixModes(e *zip.File) bool {
	const unix, macOS = 3, 19
	system := e.CreatorVersion >> 8
	return (system == unix || system == macOS) && e.ExternalAttrs>>16 != 0
}

// peek returns the first bytes of r, and a reader of all of r.
func peek(r io.Reader) ([]byte, io.Reader) {
	buf := bufio.NewReaderSize(&stickyErrorReader{r: r}, textfile.ScriptHead)
	head, _ := buf.Peek(textfile.ScriptHead) // safe to ignore the error: the caller gets it when it reads from buf
	return head, buf
}

// stickyErrorReader is a reader that repeats its first error.
type stickyErrorReader struct {
	r   io.Reader
	err error
}

func (s *stickyErrorReader) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(p)
	}
	return n, s.err
}

// isZipProgram reports whether a name is that of a zip which Java or Python runs as a file.
func isZipProgram(name string) bool {
	return slices.Contains([]string{".jar", ".war", ".ear", ".pyz", ".pex"}, strings.ToLower(path.Ext(name)))
}

// zipHasEntry reports whether the zip archive at the given path has an entry with the given name.
func zipHasEntry(file, name string) bool {
	z, err := zip.OpenReader(file)
	if err != nil {
		return true // the caller then checks the file as an archive, and reports the damage
	}
	defer z.Close()
	return slices.ContainsFunc(z.File, func(e *zip.File) bool { return path.Clean(e.Name) == name })
}

// addZipAsFileIfRunnable writes an intact copy of a jar or similar zip next to the files extracted from it. The app's command
// might run either the jar itself or an extracted file, and the host cannot tell.
func addZipAsFileIfRunnable(ctx context.Context, t *tree, f packageFile, name string) error {
	if !isZipProgram(name) || t.names[name] != kindNone {
		return nil
	}
	// The same zip may be stored under different file names. This flag gives each name its own unpacked directory.
	t.storedAsSingleFile = true
	return t.addFile(name, true, contextReader{ctx, io.NewSectionReader(f, 0, t.packed)})
}

// cappedReaderAt is an io.ReaderAt that fails once a limit on the bytes read is exceeded. A negative limit means none.
type cappedReaderAt struct {
	r    io.ReaderAt
	left int64
}

func (a *cappedReaderAt) ReadAt(p []byte, off int64) (int, error) {
	if a.left >= 0 {
		if a.left -= int64(len(p)); a.left < 0 {
			a.left = 0
			return 0, refused("its directory is larger than %s", bytesize.Binary(maxZipDirectoryBytes))
		}
	}
	return a.r.ReadAt(p, off)
}
