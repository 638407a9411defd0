package durable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// preallocSizeClasses lists the files that are preallocated as a reserve for a full disk, by count and size. They take 5.25 MiB in
// all.
var preallocSizeClasses = []preallocSizeClass{{64, 4 << 10}, {16, 64 << 10}, {4, 1 << 20}}

type preallocSizeClass struct {
	count int
	size  int64
}

// ReserveDiskSpace reserves blocks and inodes, so that small files under dir can still be written when the disk is full. It
// preallocates spare files, and recreates any that were used. On a full disk, Replace and ReplaceNoSync write the new content into a
// spare file and exchange it with the target. The old target then becomes a spare file. So only new files use up the
// reserve; rewrites do not.
func ReserveDiskSpace(dir string) error {
	dir = filepath.Join(dir, SpareDir)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("make spare files: %w", err)
	}

	for _, s := range preallocSizeClasses {
		for n := range s.count {
			err := createPreallocFile(filepath.Join(dir, preallocFileName(s.size, n)), s.size)
			if errors.Is(err, unix.EOPNOTSUPP) {
				return os.RemoveAll(dir) // this file system cannot reserve blocks for a file
			}
			if err != nil {
				return fmt.Errorf("make spare files: %w", err)
			}
		}
	}
	return nil
}

func preallocFileName(size int64, n int) string {
	return strconv.FormatInt(size, 10) + "-" + strconv.Itoa(n)
}

// listPreallocFiles lists the preallocated files in dir. It returns false if dir is unreadable or holds any other file, since it
// may then be an unrelated directory with the same name.
func listPreallocFiles(dir string) (entries []fs.DirEntry, ok bool) {
	entries, err := os.ReadDir(dir)
	foreign := slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		size, n, _ := strings.Cut(e.Name(), "-")
		i, err := strconv.Atoi(n)
		return err != nil || !slices.ContainsFunc(preallocSizeClasses, func(s preallocSizeClass) bool {
			return size == strconv.FormatInt(s.size, 10) && 0 <= i && i < s.count
		})
	})
	return entries, err == nil && !foreign
}

// createPreallocFile ensures that a preallocated file of the given size exists at path. If the file has been used, it is
// recreated, because it holds another file's old content.
func createPreallocFile(path string, size int64) error {
	if info, err := os.Lstat(path); err == nil && info.Size() == size && allocatedBytes(info) >= size {
		return nil
	} else if err == nil {
		if removed, err := removePreallocFile(path); !removed {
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

// removePreallocFile removes a preallocated file, unless a writer is using it.
func removePreallocFile(path string) (removed bool, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if !lockPreallocFile(f, path) {
		return false, nil
	}
	err = os.Remove(path)
	return err == nil, err
}

// allocatedBytes returns how many bytes a file can hold without needing another block.
func allocatedBytes(info fs.FileInfo) int64 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return 0
}

// lockPreallocFile locks the preallocated file f, which was opened at path. It returns false if another writer has locked the
// file, or has just moved it away.
func lockPreallocFile(f *os.File, path string) bool {
	if unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		return false
	}
	opened, err := f.Stat()
	named, err2 := os.Lstat(path)
	return err == nil && err2 == nil && os.SameFile(opened, named)
}

var errNoSpare = errors.New("no spare file is left")

// replaceViaPreallocFile replaces the file at path without needing free disk space. It searches upwards from path for a
// preallocated file, writes data to it, and moves it into place.
func replaceViaPreallocFile(path string, data []byte, mode fs.FileMode, flush bool) error {
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		for _, spare := range preallocFilesThatFit(filepath.Join(dir, SpareDir), int64(len(data))) {
			done, err := writeViaPreallocFile(spare, path, data, mode, flush)
			if done || err != nil {
				return err
			}
		}
		if dir == filepath.Dir(dir) {
			return errNoSpare
		}
	}
}

// preallocFilesThatFit returns the preallocated files in dir that can hold size bytes, the smallest first.
func preallocFilesThatFit(dir string, size int64) (paths []string) {
	entries, ok := listPreallocFiles(dir)
	if !ok {
		return nil
	}
	capacities := map[string]int64{}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil || !info.Mode().IsRegular() || allocatedBytes(info) < size {
			continue
		}
		path := filepath.Join(dir, e.Name())
		paths, capacities[path] = append(paths, path), allocatedBytes(info)
	}
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(cmp.Compare(capacities[a], capacities[b]), cmp.Compare(a, b)) })
	return paths
}

// writeViaPreallocFile writes data to a preallocated file, and exchanges that with the file at path. It returns false and no
// error if another writer took the preallocated file first.
func writeViaPreallocFile(preallocPath, path string, data []byte, mode fs.FileMode, flush bool) (done bool, err error) {
	f, err := os.OpenFile(preallocPath, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	if !lockPreallocFile(f, preallocPath) {
		return false, nil
	}

	_, err = f.WriteAt(data, 0)
	if err = errors.Join(err, f.Truncate(int64(len(data))), f.Chmod(mode)); err == nil && flush {
		err = f.Sync()
	}
	if err != nil {
		return false, err
	}

	err = unix.Renameat2(unix.AT_FDCWD, preallocPath, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	if err != nil { // path does not exist yet, or the file system lacks RENAME_EXCHANGE
		err = os.Rename(preallocPath, path)
	}
	if err == nil && flush {
		err = SyncDir(filepath.Dir(path))
	}
	return err == nil, err
}

// RemoveAndReserveSpace removes the file at path. If some of the disk space that ReserveDiskSpace reserved has been used up, the file is moved into
// that reserve instead of being deleted. Its blocks can then hold a new file when the disk is full.
func RemoveAndReserveSpace(path string) error {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		entries, ok := listPreallocFiles(filepath.Join(dir, SpareDir))
		if !ok {
			continue
		}
		for n := 0; n < preallocSizeClasses[0].count && len(entries) < preallocFileCount(); n++ {
			spare := filepath.Join(dir, SpareDir, preallocFileName(preallocSizeClasses[0].size, n))
			if unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, spare, unix.RENAME_NOREPLACE) == nil {
				return nil
			}
		}
		break
	}
	return os.Remove(path)
}

// MkdirAll is like os.MkdirAll. If the disk is full, it frees some of the space that ReserveDiskSpace has reserved, and tries again.
func MkdirAll(dir string, mode fs.FileMode) error {
	for {
		if err := os.MkdirAll(dir, mode); !isOutOfSpace(err) || !removeSmallestPreallocFile(dir) {
			return err
		}
	}
}

// removeSmallestPreallocFile frees some reserved disk space. It searches upwards from path for preallocated files, and removes
// the smallest. It returns false if there is none.
func removeSmallestPreallocFile(path string) bool {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		for _, spare := range preallocFilesThatFit(filepath.Join(dir, SpareDir), 0) {
			if removed, _ := removePreallocFile(spare); removed {
				return true
			}
		}
	}
	return false
}

func preallocFileCount() (n int) {
	for _, s := range preallocSizeClasses {
		n += s.count
	}
	return n
}

// Preallocate preallocates disk blocks so that the file at path can grow by the given number of bytes. The file's size does not
// change. It does nothing if there is no such file, or if the file system cannot preallocate.
func Preallocate(path string, extraBytes int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reserve room: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil && allocatedBytes(info) < info.Size()+extraBytes {
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, info.Size()+extraBytes)
	}
	if err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("reserve room for %s: %w", path, err)
	}
	return nil
}

// AvailableBytes returns the free bytes on the file system of dir, which need not exist yet.
func AvailableBytes(dir string) int64 {
	st := statFileSystem(dir)
	return int64(st.Bavail) * int64(st.Bsize) //nolint:unconvert // its type depends on the processor
}

// Inodes returns the free and all inodes of the file system of dir, which need not exist yet. total is 0 if there is no limit.
func Inodes(dir string) (free, total int64) {
	st := statFileSystem(dir)
	return int64(min(st.Ffree, st.Files, math.MaxInt64)), int64(min(st.Files, math.MaxInt64))
}

func statFileSystem(dir string) (st unix.Statfs_t) {
	for unix.Statfs(dir, &st) != nil && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return st
}
