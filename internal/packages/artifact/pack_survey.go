package artifact

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// survey is what stat reveals about a file or a directory that is to be packed.
type survey struct {
	// fingerprint covers the name and the status of each entry. It is empty if a change could leave those as they are, or if
	// an entry was unreadable.
	fingerprint string
	lastChange  time.Time // the latest ctime
}

// surveySource refuses a source that is past the limits of a package, and reads no content for that. It follows path if
// that is a link, and leaves out .git at the top, as all packers do. Other faults are left for the packer to report.
func surveySource(ctx context.Context, path string, lim Limits) (survey, error) {
	var s survey
	var files int
	var bytes int64
	sum, native, reliable := sha256.New(), map[uint64]bool{}, true

	top, err := filepath.EvalSymlinks(path)
	git := filepath.Join(top, ".git")
	visit := func(file string, d fs.DirEntry, err error) error {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if file == git && d.IsDir() {
			return fs.SkipDir
		} else if file == git {
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return err
		}

		if info.Mode().IsRegular() {
			if files, bytes = files+1, bytes+info.Size(); bytes > lim.Bytes {
				return refused("the unpacked package is larger than %s; %q has %s", bytesize.Binary(lim.Bytes), file, bytesize.Binary(info.Size()))
			} else if files > lim.Files {
				return refused("more than %d files", lim.Files)
			}
		}

		if device := deviceOf(info); reliable && !native[device] && (info.IsDir() || info.Mode().IsRegular()) {
			reliable = isOnNativeFileSystem(file)
			native[device] = reliable
		}
		if changed := changeTime(info); changed.After(s.lastChange) {
			s.lastChange = changed
		}
		writeStatus(sum, file, info)
		return nil
	}
	if err == nil {
		err = filepath.WalkDir(top, visit)
	}

	if errors.Is(err, ErrRefused) {
		return survey{}, err
	}
	if err == nil && reliable {
		s.fingerprint = string(digestOf(sum.Sum(nil)))
	}
	return s, ctx.Err()
}

// writeStatus writes what identifies one state of a file. A program can restore the mtime, but not the ctime. The target of
// a link cannot change without a new inode and a new ctime.
func writeStatus(w io.Writer, name string, info fs.FileInfo) {
	fmt.Fprintf(w, "%s\x00%d %d %d %d %d %d\n", name, uint32(info.Mode()), info.Size(), deviceOf(info), info.Sys().(*syscall.Stat_t).Ino,
		info.ModTime().UnixNano(), changeTime(info).UnixNano())
}

func deviceOf(info fs.FileInfo) uint64 {
	return uint64(info.Sys().(*syscall.Stat_t).Dev) //nolint:unconvert // its type depends on the system
}

func isOnNativeFileSystem(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block if a pipe has replaced the file
	if err != nil {
		return false
	}
	defer f.Close()
	return durable.OnNativeFileSystem(f)
}
