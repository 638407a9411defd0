package artifact

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// Dir returns the directory that an image is unpacked to, and whether the image has been unpacked.
func (images *Images) Dir(d Digest) (dir string, ok bool) { return images.treeDir(d, suffixImage) }

// IsLayerUnpacked reports whether a layer is already unpacked, so that Unpack does not need its package.
func (images *Images) IsLayerUnpacked(d Digest) bool {
	_, ok := images.treeDir(d, suffixLayer)
	return ok
}

// Unpack unpacks one platform's variant of the image d, unless that is already done, and returns its directory; see
// image.Unpacked for the layout. The layers must be in the store, and the caller must be root.
//
// Each layer is unpacked once, into files that are named by number. The root file system of an image is made of hard links
// to them, so images share the files of their common layers. No path from a layer is used on disk before image.Tree has
// resolved it.
func (images *Images) Unpack(ctx context.Context, d Digest, p image.Platform) (string, error) {
	dir, err := images.ensureUnpackedDir(ctx, d, suffixImage, func(temp string) (int64, error) {
		t, layers, err := images.applyLayers(p, func(d Digest) (string, error) { return images.UnpackLayer(ctx, d, func(int64) {}) })
		if err != nil {
			return 0, err
		}

		about, err := json.Marshal(image.Unpacked{Config: p.Config, Accounts: t.Accounts()})
		if err == nil {
			err = os.WriteFile(filepath.Join(temp, image.AboutFile), about, 0o600)
		}
		if err != nil {
			return 0, err
		}

		w := rootFSWriter{root: filepath.Join(temp, image.RootDir), layers: layers, disk: images.store.disk, made: map[*image.File]string{}}
		err = w.write(ctx, t)
		if w.lost != nil { // something else has changed a layer's files, so unpack that layer again next time
			err = errors.Join(err, images.discardUnpackedDir(Digest(p.Layers[w.lost.Layer].Digest), layers[w.lost.Layer]))
		}
		return w.bytes, err
	})
	if err != nil {
		return "", fmt.Errorf("unpack image %s: %w", d.Short(), err)
	}
	return dir, nil
}

// UnpackLayer unpacks one stored layer, unless that is already done, and returns the layer's directory. It calls
// progress with the number of bytes of the package that it has read.
func (images *Images) UnpackLayer(ctx context.Context, d Digest, progress func(done int64)) (string, error) {
	return images.ensureUnpackedDir(ctx, d, suffixLayer, func(temp string) (size int64, err error) {
		out, buf := &spaceCheckingWriter{ctx: ctx, disk: images.store.disk}, make([]byte, 256<<10)
		listing, err := images.scanLayer(ctx, d, temp, progress, func(i int, e image.Entry, content io.Reader) error {
			size += e.Size
			return createFile(filepath.Join(temp, strconv.Itoa(i)), e, func(f *os.File) error {
				out.w = sparseFileWriter{f}
				_, err := io.CopyBuffer(out, content, buf)
				return err
			})
		})
		return size + listing, err
	})
}

// createFile makes a regular file with the attributes of e. fill writes the content.
func createFile(path string, e image.Entry, fill func(*os.File) error) error {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return &fs.PathError{Op: "create", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path) // unlike os.OpenFile, this does not try to register the file with Go's poller
	if err := errors.Join(fill(f), f.Close()); err != nil {
		return err
	}
	return setAttributes(path, e)
}

// setAttributes gives path the owner, mode, capabilities and time of e. It sets the owner first, because that clears
// setuid bits and capabilities.
func setAttributes(path string, e image.Entry) error {
	err := unix.Lchown(path, int(e.UID), int(e.GID))
	if err == nil && e.Type != tar.TypeSymlink {
		err = unix.Chmod(path, e.Mode)
	}
	if err == nil && e.Caps != "" {
		if err = unix.Lsetxattr(path, "security.capability", []byte(e.Caps), 0); errors.Is(err, unix.EINVAL) {
			return refused("%q has capabilities that the kernel cannot read", clip.Text(e.Name))
		} else if errors.Is(err, unix.ENOTSUP) {
			err = nil // the file system cannot store capabilities; go on without them, as Docker does
		}
	}
	if err == nil {
		at := unix.Timespec{}
		setSeconds(&at.Sec, e.Time)
		err = unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil {
		return &fs.PathError{Op: "set the owner, mode and time of", Path: strconv.Quote(clip.Text(e.Name)), Err: err}
	}
	return nil
}

func setSeconds[T int32 | int64](dst *T, seconds int64) { *dst = T(seconds) }

// rootFSWriter writes the root file system of an image.
type rootFSWriter struct {
	root   string
	layers []string    // the directories of the unpacked layers
	bytes  int64       // bytes written that are not shared with the layers
	lost   *image.File // a file that is missing from its layer's directory, or has the wrong size

	disk    *disk
	checked int64                  // free space is checked again once w.bytes exceeds this value
	made    map[*image.File]string // where each file that is not shared with a layer was written, for hard links to it
}

// dirBytes is the disk usage that is assumed for each directory.
const dirBytes = 4 << 10

func (w *rootFSWriter) write(ctx context.Context, t *image.Tree) error {
	type dir struct {
		path string
		file *image.File
	}
	var dirs []dir
	for name, f := range t.All() {
		path := filepath.Join(w.root, name)
		if f.Type == tar.TypeDir {
			dirs = append(dirs, dir{path, f})
		}
		if err := errors.Join(ctx.Err(), w.create(ctx, path, name, f)); err != nil {
			return err
		}
	}
	for _, d := range slices.Backward(dirs) { // set directory attributes last, because creating entries changes the mtime
		if err := setAttributes(d.path, d.file.Entry); err != nil {
			return err
		}
	}
	return nil
}

func (w *rootFSWriter) create(ctx context.Context, path, name string, f *image.File) (err error) {
	switch {
	case f.Type == tar.TypeDir:
		if err := w.reserve(ctx, dirBytes); err != nil {
			return err
		}
		return os.Mkdir(path, modeUnfinished)
	case w.made[f] != "" && os.Link(w.made[f], path) == nil:
		return nil
	case f.Type == tar.TypeSymlink:
		err = os.Symlink(f.Link, path)
	case f.Type == tar.TypeFifo:
		err = os.NewSyscallError("mkfifo", unix.Mkfifo(path, 0o600))
	case f.Size == 0:
		w.made[f] = path
		return createFile(path, f.Entry, func(*os.File) error { return nil })
	default:
		return w.linkOrCopy(ctx, path, name, f)
	}
	if err != nil {
		return err
	}
	return setAttributes(path, f.Entry)
}

// reserve counts n more written bytes. It returns a *SpaceError if they do not fit on the disk.
func (w *rootFSWriter) reserve(ctx context.Context, n int64) error {
	if w.bytes += n; w.bytes <= w.checked {
		return nil
	}
	w.checked = w.bytes + spaceCheckBytes
	return w.disk.checkSpace(ctx, n)
}

// mustNotBeHardLinked reports whether a file must be copied, because some program would refuse it if it had several hard
// links. Cron and mail servers refuse such files in /etc and /var/spool. gzip, xz and bzip2 refuse to decompress them in
// place. Compressed files in /usr/share are still linked: there are many, and nothing decompresses them in place.
func mustNotBeHardLinked(name string) bool {
	packed := slices.Contains([]string{".gz", ".tgz", ".xz", ".bz2"}, filepath.Ext(name)) && !strings.HasPrefix(name, "usr/share/")
	return packed || strings.HasPrefix(name, "etc/") || strings.HasPrefix(name, "var/spool/")
}

// linkOrCopy hard-links a file of a layer into the image's root. It copies the file if it must have a single link, or if
// linking fails.
func (w *rootFSWriter) linkOrCopy(ctx context.Context, path, name string, f *image.File) error {
	stored := filepath.Join(w.layers[f.Layer], strconv.Itoa(f.Index))
	if info, err := os.Lstat(stored); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() != f.Size {
		w.lost = f
		return fmt.Errorf("the stored file of %q was removed or changed; the next try unpacks its layer again", clip.Text(name))
	}

	if !mustNotBeHardLinked(name) && os.Link(stored, path) == nil {
		return nil
	}

	if err := w.reserve(ctx, f.Size); err != nil {
		return err
	}
	from, err := os.Open(stored) // copy instead; a link can fail, for example at the maximum number of links
	if err != nil {
		return err
	}
	defer from.Close()
	w.made[f] = path
	return createFile(path, f.Entry, func(to *os.File) error {
		_, err := io.Copy(to, from)
		return err
	})
}

// syncAll flushes the file system that holds dir. That is quicker than flushing the thousands of files of an image one by one.
func syncAll(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}
