package filecopy

import (
	"archive/tar"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
)

// TarJoiner combines several archives of directories, as tar and docker cp write them, into one stream for Unpack with
// Options.Whole.
type TarJoiner struct {
	Skipped int // number of pipes and device nodes that were left out

	out   *tar.Writer
	buf   []byte
	begun bool
}

// NewTarJoiner returns a TarJoiner that writes to w.
func NewTarJoiner(w io.Writer) *TarJoiner {
	return &TarJoiner{out: tar.NewWriter(w), buf: make([]byte, bufferSize)}
}

// Close ends the stream.
func (j *TarJoiner) Close() error { return j.out.Close() }

// Add appends the directory in the tar archive r to the output stream, under the path destPath. Only the first call may pass
// an empty destPath. The paths in excludedPaths, relative to the directory, are left out with everything below them.
func (j *TarJoiner) Add(r io.Reader, destPath string, excludedPaths []string) error {
	in := tar.NewReader(r)
	h, err := in.Next()
	if errors.Is(err, io.EOF) || err == nil && h.Typeflag != tar.TypeDir {
		return errors.New("the archive does not begin with a directory")
	} else if err != nil {
		return err
	}
	if err := j.writeParents(destPath); err != nil {
		return err
	}

	top := path.Join("/", h.Name)
	inside := func(name string) string {
		return strings.TrimPrefix(strings.TrimPrefix(path.Join("/", name), top), "/")
	}
	for ; err == nil; h, err = in.Next() {
		name := inside(h.Name)
		if slices.ContainsFunc(excludedPaths, func(dir string) bool { return pathtree.Within(name, dir) }) {
			continue
		}
		switch h.Typeflag {
		case tar.TypeLink:
			h.Linkname = path.Join(destPath, inside(h.Linkname))
		case tar.TypeDir, tar.TypeReg, tar.TypeSymlink:
		default:
			j.Skipped++
			continue
		}
		if err := j.write(path.Join(".", destPath, name), h, in); err != nil {
			return err
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// writeParents writes tar entries for the parent directories of the given path. Unpack does not change parent directories
// that already exist.
func (j *TarJoiner) writeParents(destPath string) error {
	if destPath == "" {
		return nil
	}
	dir := path.Dir(destPath)
	if dir != "." {
		if err := j.writeParents(dir); err != nil {
			return err
		}
	} else if j.begun {
		return nil
	}
	return j.write(dir, &tar.Header{Typeflag: tar.TypeDir, Mode: 0o755, ModTime: time.Now()}, strings.NewReader(""))
}

func (j *TarJoiner) write(name string, h *tar.Header, content io.Reader) error {
	j.begun = true
	err := j.out.WriteHeader(&tar.Header{
		Typeflag: h.Typeflag, Name: name, Linkname: h.Linkname, Size: h.Size, Mode: h.Mode, Uid: h.Uid, Gid: h.Gid, ModTime: h.ModTime, Format: tar.FormatPAX,
	})
	if err == nil {
		_, err = io.CopyBuffer(j.out, content, j.buf)
	}
	return err
}

// FileChecksums reads a stream to its end, and returns the digest of each file by its name.
func FileChecksums(r io.Reader) (map[string]string, error) {
	sums, in, buf := map[string]string{}, tar.NewReader(r), make([]byte, bufferSize)
	for {
		h, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			_, err = io.Copy(io.Discard, r)
			return sums, err
		case err != nil:
			return nil, err
		case h.Typeflag == tar.TypeLink:
			sums[path.Clean(h.Name)] = sums[path.Clean(h.Linkname)]
		case h.Typeflag == tar.TypeReg:
			sum := sha256.New()
			if _, err := io.CopyBuffer(sum, in, buf); err != nil {
				return nil, fmt.Errorf("read %q: %w", h.Name, err)
			}
			sums[path.Clean(h.Name)] = string(sum.Sum(nil))
		}
	}
}
