//go:build linux

package container

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// addAppBinds validates the bind mounts of a spec and adds them to the plan.
func (p *Plan) addAppBinds(spec workload.Spec) error {
	for _, b := range spec.Binds {
		if !filepath.IsAbs(b.Path) || filepath.Clean(b.Path) != b.Path || b.Path == "/" || strings.HasPrefix(b.Path+"/", "/proc/") {
			return fmt.Errorf("mount %s: the path must be absolute and clean, not /, and outside of /proc", b.Path)
		}
	}
	p.AppBinds = spec.Binds
	return nil
}

// isInRunSecrets reports whether a path is the directory runSecrets or lies in it.
func isInRunSecrets(path string) bool {
	return strings.HasPrefix(strings.TrimPrefix(path, "/var")+"/", runSecrets+"/")
}

// addRunSecrets makes the copy's secrets appear in /run/secrets. Normally that is a read-only mount. But a read-only mount
// has no room for the mount point of an app's own bind mount below /run/secrets. In that case each secret gets a symlink
// there instead.
func (p *Plan) addRunSecrets(spec workload.Spec, worldReadableDir, secretsDir string) {
	switch i := slices.IndexFunc(spec.Binds, func(b workload.Bind) bool { return isInRunSecrets(b.Path) }); {
	case slices.ContainsFunc(spec.Volumes, func(v workload.Volume) bool { return isInRunSecrets(v.Path) }):
	case i < 0:
		p.Binds = append(p.Binds, Bind{worldReadableDir, runSecrets, bindHost})
	default:
		for _, s := range spec.Secrets {
			p.SecretLinks = append(p.SecretLinks, filepath.Join(secretsDir, s.Name))
		}
	}
}

// linkSecrets makes the symlinks to the copy's secrets in /run/secrets. It runs inside the copy's root. The app's bind
// mounts are attached afterwards, so a bind mount wins over a secret of the same name.
func (p *Plan) linkSecrets() error {
	for _, file := range p.SecretLinks {
		if err := os.MkdirAll(runSecrets, 0o755); err != nil {
			return err
		}
		if err := os.Symlink(file, filepath.Join(runSecrets, filepath.Base(file))); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// cloneAppBinds prepares the app's bind mounts, and adds them to m. The caller attaches m last, so that files written during
// the container's setup do not end up in a host directory. A mount nested inside a bind mount must come after it, so such
// mounts are moved from earlierMounts to m.
func (m *detachedMounts) cloneAppBinds(p *Plan, earlierMounts *detachedMounts) error {
	for _, b := range p.AppBinds {
		bind, err := program.CloneBindSource(b, !p.Rights.Privileged)
		if err != nil {
			return err
		}
		*m = append(*m, detachedMount{fd: -1, path: b.Path, bind: bind})
	}

	*earlierMounts = slices.DeleteFunc(*earlierMounts, func(d detachedMount) bool {
		inner := !strings.HasPrefix(d.path, namesInside) &&
			slices.ContainsFunc(p.AppBinds, func(b workload.Bind) bool { return b.Covers(d.path) && b.Path != d.path })
		if inner {
			*m = append(*m, d)
		}
		return inner
	})
	slices.SortStableFunc(*m, func(a, b detachedMount) int { return strings.Compare(a.path, b.path) })
	return nil
}

// applyFinalBindFlags applies the final flags, such as read-only, to the app's binds. It must run after all mount points in them exist.
func (m *detachedMounts) applyFinalBindFlags() error {
	for _, d := range *m {
		if d.bind != nil {
			if err := d.bind.Seal(); err != nil {
				return err
			}
		}
	}
	return nil
}

// StatBindSources returns the current file info of the source of each of the app's bind mounts, or nil for a missing source. This
// reveals a replaced source: a Namespace keeps showing the files that existed when it was mounted.
func (p *Plan) StatBindSources() (files []fs.FileInfo) {
	for _, b := range p.AppBinds {
		info, _ := os.Stat(b.HostPath()) // a missing source is reported later, when it is mounted
		files = append(files, info)
	}
	return files
}

// fillEmptyBindsFromImage copies the image's content into the empty source directories of the app's bind mounts that have Fill set.
func (h *Host) fillEmptyBindsFromImage(p *Plan) error {
	for _, b := range p.AppBinds {
		if _, err := os.Lstat(b.HostPath() + workload.SourceRecord); !b.Fill || err == nil {
			continue
		}
		h.filling.Lock()
		err := p.fillBindFromImage(b)
		h.filling.Unlock()
		if err != nil {
			return fmt.Errorf("prepare the directory for %s: %w", b.Path, err)
		}
	}
	return nil
}

// fillBindFromImage initializes an empty bind-mounted directory with the image's content, owner and mode at the same path.
// If there is nothing to copy, it only assigns an owner, and only the first time. Otherwise, apps that share the directory
// under different users would keep changing its owner.
//
// Other copies may already have mounted the directory. The files are therefore first copied to a staging directory in
// b.Source, which those copies cannot reach, and then moved in. The next start completes a move that was interrupted.
func (p *Plan) fillBindFromImage(b workload.Bind) error {
	dir, unowned, err := program.OpenBindSourceDir(b)
	if err != nil {
		return err
	}
	defer dir.Close()

	key := sha256.Sum256([]byte(b.Below))
	stage := filepath.Join(b.Source, fmt.Sprintf(".fill-%x", key[:6]))
	if _, err := os.Lstat(stage); err == nil {
		if err := withStagingDir(stage, func(_, completePath string) error { return moveInto(dir, completePath) }); err != nil {
			return err
		}
	}

	_, err = dir.Readdirnames(1)
	empty := errors.Is(err, io.EOF) || unowned && hasOnlyDirectories(b.HostPath())
	if !empty && !unowned {
		return err
	}

	var content []fs.DirEntry
	source, err := resolveDirInRoot(p.Tree, b.Path)
	if err == nil {
		content, err = os.ReadDir(source)
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case empty && len(content) > 0:
	case !unowned || b.ReadOnly:
		return nil
	case err != nil:
		return dir.Chown(int(p.User.UID), int(p.User.GID))
	default:
		return copyOwnerAndMode(dir, source)
	}

	return withStagingDir(stage, func(partialPath, completePath string) error {
		if err := copyTree(source, partialPath, true); err != nil {
			return err
		}
		if err := errors.Join(os.Rename(partialPath, completePath), durable.SyncDir(filepath.Dir(completePath))); err != nil {
			return err
		}
		return moveInto(dir, completePath)
	})
}

// withStagingDir creates a staging directory, runs the callback, and removes the directory. The callback builds its files at
// the first path, and renames that to the second when they are complete. Both paths go through /proc/self/fd, because an app
// may own the parent directory and could swap the staging directory.
func withStagingDir(stage string, do func(partialPath, completePath string) error) error {
	if err := os.Mkdir(stage, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	dir, err := os.OpenFile(stage, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if info, err := dir.Stat(); err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		return errors.Join(err, fmt.Errorf("%s does not belong to root; remove it", stage))
	}
	fdPath := "/proc/self/fd/" + strconv.Itoa(int(dir.Fd()))
	if err := errors.Join(do(fdPath+"/half", fdPath+"/whole"), os.RemoveAll(fdPath+"/half")); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(fdPath+"/whole"), os.Remove(stage))
}

// hasOnlyDirectories reports whether the tree at dir consists of at most 64 directories and nothing else. A shared volume in
// that state has no data yet: the directories are just mount points and subpaths, created for the apps that use it.
func hasOnlyDirectories(dir string) bool {
	const most = 64
	seen := 0
	return filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if seen++; err == nil && (!e.IsDir() || seen > most) {
			return fs.ErrExist
		}
		return err
	}) == nil
}

// copyOwnerAndMode gives dir the owner and mode of the directory at the given path.
func copyOwnerAndMode(dir *os.File, from string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	return errors.Join(dir.Chown(int(owner.Uid), int(owner.Gid)), dir.Chmod(info.Mode()))
}

// moveInto moves the entries of a source directory into dir, and gives dir the source's owner and mode. It replaces no
// entry, and merges subdirectories. It does nothing if the source does not exist.
func moveInto(dir *os.File, from string) error {
	entries, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		err := unix.Renameat2(unix.AT_FDCWD, filepath.Join(from, e.Name()), int(dir.Fd()), e.Name(), unix.RENAME_NOREPLACE)
		if errors.Is(err, unix.EINVAL) { // the file system does not support RENAME_NOREPLACE
			err = unix.Renameat(unix.AT_FDCWD, filepath.Join(from, e.Name()), int(dir.Fd()), e.Name())
		}
		if errors.Is(err, fs.ErrExist) {
			if err = nil; e.IsDir() {
				if inner := openSubdirOnSameMount(int(dir.Fd()), e.Name()); inner != nil {
					err = errors.Join(moveInto(inner, filepath.Join(from, e.Name())), inner.Close())
				}
			}
		}
		if err != nil {
			return &fs.PathError{Op: "move in", Path: filepath.Join(dir.Name(), e.Name()), Err: err}
		}
	}
	return errors.Join(copyOwnerAndMode(dir, from), dir.Sync())
}
