// Package dirscan looks into directories of the host at a bounded cost.
package dirscan

import (
	"os"
	"path/filepath"
	"syscall"
)

// maxVisited bounds how many entries HasFiles looks at.
const maxVisited = 256

// HasFiles reports whether a directory holds anything but empty directories, such as mount points. A directory with more
// than a few hundred of those also counts.
func HasFiles(dir string) bool {
	for pending, visited := []string{dir}, 0; len(pending) > 0; pending = pending[1:] {
		f, err := os.OpenFile(pending[0], os.O_RDONLY|syscall.O_DIRECTORY, 0)
		if err != nil {
			continue
		}
		entries, _ := f.ReadDir(maxVisited) // an empty directory gives io.EOF
		f.Close()

		for _, e := range entries {
			if visited++; !e.IsDir() || visited >= maxVisited {
				return true
			}
			pending = append(pending, filepath.Join(pending[0], e.Name()))
		}
	}
	return false
}
