//go:build linux

package container

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// dirListing is the recursive listing of a directory, by name. It is nil for a file, and for a mount point.
type dirListing map[string]dirListing

// maxDepth limits the recursion into directories, and so the open descriptors.
const maxDepth = 64

// openSubdirOnSameMount opens the named subdirectory, or returns nil. It follows no symlink and enters no mount, so it never
// leads into a volume.
func openSubdirOnSameMount(dir int, name string) *os.File {
	how := &unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(dir, name, how)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), name)
}

func readDirNames(dir *os.File) []string {
	_, _ = dir.Seek(0, 0)
	names, _ := dir.Readdirnames(0) // on an error, go on with the names that could be read
	return names
}

func listTree(dir *os.File, depth int) dirListing {
	l := dirListing{}
	for _, name := range readDirNames(dir) {
		l[name] = nil
		if sub := openSubdirOnSameMount(int(dir.Fd()), name); sub != nil {
			if depth < maxDepth {
				l[name] = listTree(sub, depth+1)
			}
			sub.Close()
		}
	}
	return l
}

// removeUnlisted recursively removes the entries of dir that keep does not list. It ignores errors, so that a file that
// cannot be removed does not prevent a start.
func removeUnlisted(dir *os.File, keep dirListing, depth int) {
	for _, name := range readDirNames(dir) {
		inner, stays := keep[name]
		if stays && inner == nil {
			continue
		}
		how := 0
		if sub := openSubdirOnSameMount(int(dir.Fd()), name); sub != nil {
			if how = unix.AT_REMOVEDIR; depth < maxDepth {
				removeUnlisted(sub, inner, depth+1)
			}
			sub.Close()
		}
		if !stays {
			_ = unix.Unlinkat(int(dir.Fd()), name, how)
		}
	}
}

// volatileDirs are the directories that must be cleared whenever a container restarts: /run, /dev and each tmpfs. Clearing
// them is quicker than mounting them again, with all the mounts below them.
type volatileDirs []volatileDir

type volatileDir struct {
	dir  *os.File
	keep dirListing
}

// runDirs are the directories for pid files, locks and sockets. In most images var/run is a symlink.
var runDirs = []string{"run", "var/run"}

// listRunDirs returns the content of runDirs in the image.
func (p *Plan) listRunDirs() map[string]dirListing {
	tree, err := os.Open(p.Tree)
	if err != nil {
		return nil // mounting the image reports the error
	}
	defer tree.Close()
	all := map[string]dirListing{}
	for _, name := range runDirs {
		if dir := openSubdirOnSameMount(int(tree.Fd()), name); dir != nil {
			all[name] = listTree(dir, 0)
			dir.Close()
		}
	}
	return all
}

// addRunDirs adds /run and /var/run to v, and removes the files in them that the image does not have. It runs inside the
// copy's root, before a volume can cover them.
func (v *volatileDirs) addRunDirs(inImage map[string]dirListing) {
	_ = os.Mkdir("/run", 0o755) // ignore the error: most images already have /run
	for _, name := range runDirs {
		if dir := openSubdirOnSameMount(unix.AT_FDCWD, filepath.Join("/", name)); dir != nil {
			removeUnlisted(dir, inImage[name], 0)
			*v = append(*v, volatileDir{dir: dir})
		}
	}
}

// mountTmpfs mounts a tmpfs at path, and adds it to v.
func (v *volatileDirs) mountTmpfs(source, path string, flags uintptr, options string) error {
	if err := program.MakeDir(path); err != nil {
		return err
	}
	if err := mount(source, path, "tmpfs", flags, options); err != nil {
		return err
	}
	dir, err := os.Open(path)
	if err == nil {
		*v = append(*v, volatileDir{dir: dir})
	}
	return err
}

// saveBaselineListing records which files the directories hold now. Before each restart, volatileDirs.reset removes all others.
func (v volatileDirs) saveBaselineListing() {
	for i := range v {
		v[i].keep = listTree(v[i].dir, 0)
	}
}

// reset removes the files that the copy's previous run has created in the directories.
func (v volatileDirs) reset() {
	for _, d := range v {
		removeUnlisted(d.dir, d.keep, 0)
	}
}

func (v volatileDirs) close() {
	for _, d := range v {
		d.dir.Close()
	}
}
