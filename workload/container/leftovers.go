//go:build linux

package container

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// listing has the names in a directory. It is nil for a file, and for a mount point.
type listing map[string]listing

// maxDepth bounds the descriptors that a deep tree takes.
const maxDepth = 64

// openBelow opens a directory. It follows no link and enters no mount, so it never leads into a volume.
func openBelow(dir int, name string) *os.File {
	how := &unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(dir, name, how)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), name)
}

func entries(dir *os.File) []string {
	_, _ = dir.Seek(0, 0)
	names, _ := dir.Readdirnames(0) // the names that could be read
	return names
}

func list(dir *os.File, depth int) listing {
	l := listing{}
	for _, name := range entries(dir) {
		l[name] = nil
		if sub := openBelow(int(dir.Fd()), name); sub != nil {
			if depth < maxDepth {
				l[name] = list(sub, depth+1)
			}
			sub.Close()
		}
	}
	return l
}

// prune removes all from dir that keep does not list. A file that cannot be removed does not prevent a start.
func prune(dir *os.File, keep listing, depth int) {
	for _, name := range entries(dir) {
		inner, stays := keep[name]
		if stays && inner == nil {
			continue
		}
		how := 0
		if sub := openBelow(int(dir.Fd()), name); sub != nil {
			if how = unix.AT_REMOVEDIR; depth < maxDepth {
				prune(sub, inner, depth+1)
			}
			sub.Close()
		}
		if !stays {
			_ = unix.Unlinkat(int(dir.Fd()), name, how)
		}
	}
}

// volatile has the directories whose files belong to one start: /run, /dev and each tmpfs. To empty
// them is quicker than to mount them again, with all that is mounted below them.
type volatile []volatileDir

type volatileDir struct {
	dir  *os.File
	keep listing
}

// runDirs hold pid files, locks and sockets. The second is a link in most images.
var runDirs = []string{"run", "var/run"}

// listRun returns the content of runDirs in the image.
func (p *Plan) listRun() map[string]listing {
	tree, err := os.Open(p.Tree)
	if err != nil {
		return nil // the mount reports it
	}
	defer tree.Close()
	all := map[string]listing{}
	for _, name := range runDirs {
		if dir := openBelow(int(tree.Fd()), name); dir != nil {
			all[name] = list(dir, 0)
			dir.Close()
		}
	}
	return all
}

// addRun gives runDirs the names that they have in the image. It runs inside the copy's root, before
// a volume can cover them.
func (v *volatile) addRun(inImage map[string]listing) {
	_ = os.Mkdir("/run", 0o755) // most images have it
	for _, name := range runDirs {
		if dir := openBelow(unix.AT_FDCWD, filepath.Join("/", name)); dir != nil {
			prune(dir, inImage[name], 0)
			*v = append(*v, volatileDir{dir: dir})
		}
	}
}

// mountTmpfs mounts a tmpfs, and adds it.
func (v *volatile) mountTmpfs(source, path string, flags uintptr, options string) error {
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

// note records the content that each start is to find.
func (v volatile) note() {
	for i := range v {
		v[i].keep = list(v[i].dir, 0)
	}
}

// reset removes the files of the last start.
func (v volatile) reset() {
	for _, d := range v {
		prune(d.dir, d.keep, 0)
	}
}

func (v volatile) close() {
	for _, d := range v {
		d.dir.Close()
	}
}
