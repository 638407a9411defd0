package scratch

import (
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// maxEntries is the number of files and directories after which a measurement stops.
const maxEntries = 20_000

// Usage describes the content that copies have written. It leaves out what a container's setup creates (directories, links
// and empty mount points), files of the image whose content is unchanged, and /run, which ends with each process.
type Usage struct {
	Bytes int64
	Files int
	More  bool   // the measurement has stopped early, so Bytes and Files are lower bounds
	Dir   string // the directory, as the copy sees it, that holds most of the bytes
}

type usageCounter struct {
	Usage
	entriesLeft int
	bytesByDir  map[string]int64 // bytes below each directory
}

// measure adds up the files in the upper layers of overlays. It follows no link, because the copies may be running.
func measure(uppers ...string) Usage {
	c := usageCounter{entriesLeft: maxEntries, bytesByDir: map[string]int64{}}
	for _, upper := range uppers {
		c.addLayer(upper)
	}
	c.More, c.Dir = c.entriesLeft <= 0, c.largestDir()
	return c.Usage
}

func (c *usageCounter) addLayer(upper string) {
	root, err := os.OpenRoot(upper)
	if err != nil {
		return
	}
	defer root.Close()
	for dirs := []string{"."}; len(dirs) > 0 && c.entriesLeft > 0; {
		name, before := dirs[len(dirs)-1], c.Bytes
		dirs = append(dirs[:len(dirs)-1], c.addDir(root, name)...)
		for ; c.Bytes > before && name != "."; name = filepath.Dir(name) {
			c.bytesByDir[name] += c.Bytes - before
		}
	}
}

// addDir adds the files of one directory and returns the directories in it.
func (c *usageCounter) addDir(root *os.Root, name string) (dirs []string) {
	if name == "run" || name == "var/run" {
		return nil
	}
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil // the copy has removed the directory meanwhile
	}
	defer dir.Close()
	for err == nil && c.entriesLeft > 0 {
		var list []os.DirEntry
		list, err = dir.ReadDir(min(256, c.entriesLeft))
		c.entriesLeft -= len(list)
		for _, e := range list {
			path := filepath.Join(name, e.Name())
			if e.IsDir() {
				dirs = append(dirs, path)
			} else if info, err := e.Info(); err == nil && info.Mode().IsRegular() && info.Size() > 0 && !hasOnlyMetadata(filepath.Join(root.Name(), path)) {
				c.Bytes, c.Files = c.Bytes+info.Size(), c.Files+1
			}
		}
	}
	return dirs
}

// hasOnlyMetadata reports whether a file of an upper layer only records a new owner or mode for a file of the image.
func hasOnlyMetadata(path string) bool {
	_, err := unix.Lgetxattr(path, "trusted.overlay.metacopy", nil)
	return err == nil
}

// largestDir returns the most specific directory that is at least 90% as big as the biggest one. For example, it returns
// /var/log rather than /var if logs make up nearly all of /var.
func (c *usageCounter) largestDir() string {
	most, best := c.Bytes/10, ""
	for _, size := range c.bytesByDir {
		most = max(most, size)
	}
	for _, dir := range slices.Sorted(maps.Keys(c.bytesByDir)) {
		if c.bytesByDir[dir] >= most*9/10 && len(dir) > len(best) {
			best = dir
		}
	}
	return "/" + best
}
