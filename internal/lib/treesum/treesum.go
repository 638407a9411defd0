// Package treesum detects changes to trees of files from their metadata.
package treesum

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

var errTooManyFiles = errors.New("too many files")

// Of returns a hash of the path, inode, mode, size and modification time of each file and symbolic link at or
// below the roots, or "" if there is none. It reads no file, and follows no link. Directories, sockets and devices hold no data.
// It fails if the trees have more than maxEntries files and directories.
func Of(roots []string, maxEntries int) (string, error) {
	var sum [sha256.Size]byte
	entries := 0
	for paths := slices.Clone(roots); len(paths) > 0; {
		path := paths[len(paths)-1]
		paths = paths[:len(paths)-1]

		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return "", err
		case info.IsDir():
			names, err := readNames(path, maxEntries-entries)
			if err != nil {
				return "", err
			}
			for _, name := range names {
				if entry := filepath.Join(path, name); !slices.Contains(roots, entry) { // a file that is added twice would cancel itself out
					paths = append(paths, entry)
				}
			}
			entries += len(names)
		case info.Mode().IsRegular() || info.Mode().Type() == fs.ModeSymlink:
			one := sha256.Sum256(fmt.Append(nil, path, "\x00", info.Sys().(*syscall.Stat_t).Ino, info.Mode(), info.Size(), info.ModTime().UnixNano()))
			subtle.XORBytes(sum[:], sum[:], one[:]) // the order of the entries does not matter
		}
	}
	if sum == [sha256.Size]byte{} {
		return "", nil
	}
	return hex.EncodeToString(sum[:]), nil
}

// readNames returns the names in a directory. It fails if there are more than limit.
func readNames(path string, limit int) (names []string, err error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	for len(names) <= limit {
		more, err := dir.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return names, nil
		} else if err != nil {
			return nil, err
		}
		names = append(names, more...)
	}
	return nil, errTooManyFiles
}
