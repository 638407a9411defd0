package durable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// spares are the spare files of a directory: 5.25 MiB.
var spares = []spareClass{{64, 4 << 10}, {16, 64 << 10}, {4, 1 << 20}}

type spareClass struct {
	count int
	size  int64
}

// Provide makes spare files in dir, or makes them whole again. They have their blocks
// and inodes: when the file system has none left, Replace and Swap write below dir
// into a spare file and exchange it with the one that it replaces, whose blocks are
// then spare. So a full disk takes any number of changes to small files. Only new
// files use spare ones up.
func Provide(dir string) error {
	dir = filepath.Join(dir, SpareDir)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("make spare files: %w", err)
	}
	for _, s := range spares {
		for n := range s.count {
			err := provide(filepath.Join(dir, spareName(s.size, n)), s.size)
			if errors.Is(err, unix.EOPNOTSUPP) {
				return os.RemoveAll(dir) // blocks of such a file system cannot be kept for a file
			}
			if err != nil {
				return fmt.Errorf("make spare files: %w", err)
			}
		}
	}
	return nil
}

func spareName(size int64, n int) string {
	return strconv.FormatInt(size, 10) + "-" + strconv.Itoa(n)
}

// readSpares returns the spare files in dir, if it is a directory that Provide made: a
// directory of somebody else may have the same name. It reports whether it is one.
func readSpares(dir string) (entries []fs.DirEntry, ok bool) {
	entries, err := os.ReadDir(dir)
	foreign := slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		size, n, _ := strings.Cut(e.Name(), "-")
		i, err := strconv.Atoi(n)
		return err != nil || !slices.ContainsFunc(spares, func(s spareClass) bool {
			return size == strconv.FormatInt(s.size, 10) && 0 <= i && i < s.count
		})
	})
	return entries, err == nil && !foreign
}

// provide makes one spare file. One that was used is removed first: it holds another
// file's content.
func provide(path string, size int64) error {
	if info, err := os.Lstat(path); err == nil && info.Size() == size && room(info) >= size {
		return nil
	} else if err == nil {
		if removed, err := withdraw(path); !removed {
			return err
		}
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fallocate(int(f.Fd()), 0, 0, size)
}

// withdraw removes a spare file, unless it is being used.
func withdraw(path string) (removed bool, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if !claim(f, path) {
		return false, nil
	}
	err = os.Remove(path)
	return err == nil, err
}

// room is how many bytes a file takes without another block.
func room(info fs.FileInfo) int64 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return 0
}

// claim locks a spare file, unless somebody else uses it or has just put it in the
// place of another.
func claim(f *os.File, path string) bool {
	if unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		return false
	}
	mine, err := f.Stat()
	named, err2 := os.Lstat(path)
	return err == nil && err2 == nil && os.SameFile(mine, named)
}

var errNoSpare = errors.New("no spare file is left")

// useSpare replaces the file at path by way of a spare file.
func useSpare(path string, data []byte, mode fs.FileMode, flush bool) error {
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		for _, spare := range listSpares(filepath.Join(dir, SpareDir), int64(len(data))) {
			done, err := exchange(spare, path, data, mode, flush)
			if done || err != nil {
				return err
			}
		}
		if dir == filepath.Dir(dir) {
			return errNoSpare
		}
	}
}

// listSpares returns the spare files in dir that have room for size bytes, the
// smallest first.
func listSpares(dir string, size int64) (paths []string) {
	entries, ok := readSpares(dir)
	if !ok {
		return nil
	}
	rooms := map[string]int64{}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil || !info.Mode().IsRegular() || room(info) < size {
			continue
		}
		path := filepath.Join(dir, e.Name())
		paths, rooms[path] = append(paths, path), room(info)
	}
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(cmp.Compare(rooms[a], rooms[b]), cmp.Compare(a, b)) })
	return paths
}

// exchange writes data to a spare file and puts that in the place of path. It reports
// false if somebody else uses the spare file.
func exchange(spare, path string, data []byte, mode fs.FileMode, flush bool) (done bool, err error) {
	f, err := os.OpenFile(spare, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	if !claim(f, spare) {
		return false, nil
	}
	_, err = f.WriteAt(data, 0)
	if err = errors.Join(err, f.Truncate(int64(len(data))), f.Chmod(mode)); err == nil && flush {
		err = f.Sync()
	}
	if err != nil {
		return false, err
	}
	err = unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	if err != nil { // there is nothing at path yet, or the file system cannot exchange
		err = os.Rename(spare, path)
	}
	if err == nil && flush {
		err = SyncDir(filepath.Dir(path))
	}
	return err == nil, err
}

// Recycle removes a file. If a spare file was used up the removed one takes its place,
// so that on a full disk a new file can follow.
func Recycle(path string) error {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		entries, ok := readSpares(filepath.Join(dir, SpareDir))
		if !ok {
			continue
		}
		for n := 0; n < spares[0].count && len(entries) < spareCount(); n++ {
			spare := filepath.Join(dir, SpareDir, spareName(spares[0].size, n))
			if unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, spare, unix.RENAME_NOREPLACE) == nil {
				return nil
			}
		}
		break
	}
	return os.Remove(path)
}

// MkdirAll is os.MkdirAll. On a full disk it removes spare files to make room for the
// directories.
func MkdirAll(dir string, mode fs.FileMode) error {
	for {
		if err := os.MkdirAll(dir, mode); !noRoom(err) || !dropSpare(dir) {
			return err
		}
	}
}

// dropSpare removes the smallest spare file that belongs to a directory above path. It
// reports false if there is none.
func dropSpare(path string) bool {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		for _, spare := range listSpares(filepath.Join(dir, SpareDir), 0) {
			if removed, _ := withdraw(spare); removed {
				return true
			}
		}
	}
	return false
}

func spareCount() (n int) {
	for _, s := range spares {
		n += s.count
	}
	return n
}

// Reserve gives the file at path its blocks, and those of more bytes to grow by, without
// changing its size. It does nothing if there is no such file, or if the file system
// cannot do it.
func Reserve(path string, more int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reserve room: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil && room(info) < info.Size()+more {
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, info.Size()+more)
	}
	if err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("reserve room for %s: %w", path, err)
	}
	return nil
}

// Free returns the room on the file system of dir, which need not exist yet.
func Free(dir string) int64 {
	var st unix.Statfs_t
	for unix.Statfs(dir, &st) != nil && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return int64(st.Bavail) * int64(st.Bsize) //nolint:unconvert // its type depends on the processor
}
