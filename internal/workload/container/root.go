//go:build linux

package container

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// The directories in a scratch directory.
const (
	dirMerged = "root"        // the mount point of the copy's root
	dirUpper  = scratch.Upper // the overlay's upper layer
	dirWork   = "work"        // the overlay's work directory
	dirMemory = "memory"      // mount point of a tmpfs for the upper and work directories, if the disk is unsuitable
	dirCopy   = "copy"        // a full copy of the image, used as the root if no overlay works
)

// tunedOptions returns mount options that make an overlay cheap. With "metacopy", a chown does not copy a file's content to
// the upper layer. With "volatile", the end of a copy does not flush the disk, but neither does the copy's own fsync.
func (p *Plan) tunedOptions() string {
	if p.Volatile {
		return ",index=off,metacopy=on,volatile"
	}
	return ",index=off,metacopy=on"
}

// enterRoot mounts the copy's root file system, and makes it the root of the calling thread.
func (p *Plan) enterRoot() error {
	root := filepath.Join(p.Scratch, dirMerged)
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	if err := p.mountRoot(root); err != nil {
		return err
	}
	if err := unix.Chdir(root); err != nil {
		return &fs.PathError{Op: "enter", Path: root, Err: err}
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return os.NewSyscallError("pivot_root", err)
	}
	return errors.Join(os.NewSyscallError("unmount the host's root", unix.Unmount(".", unix.MNT_DETACH)), unix.Chdir("/"))
}

// mountRoot mounts the copy's root file system, as an overlay with its upper layer on disk. If the disk's file system
// cannot hold an upper layer (another overlay cannot), that layer goes to a tmpfs. If overlays do not work at all, the
// root is a full duplicate of the image.
func (p *Plan) mountRoot(root string) error {
	if _, err := os.Lstat(filepath.Join(p.Scratch, dirCopy)); err == nil {
		return p.mountRootWithoutOverlay(root)
	}
	if err := p.mountOverlay(p.Scratch, root); !overlayRefused(err) {
		return err
	}

	memory := filepath.Join(p.Scratch, dirMemory)
	if err := errors.Join(os.MkdirAll(memory, 0o700), mount("tmpfs", memory, "tmpfs", 0, "mode=700")); err != nil {
		return err
	}
	if err := p.mountOverlay(memory, root); !overlayRefused(err) {
		return err
	}
	return p.mountRootWithoutOverlay(root)
}

func overlayRefused(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES)
}

// mountOverlay mounts an overlay whose upper layer lies in dir.
func (p *Plan) mountOverlay(dir, root string) error {
	upper, work := filepath.Join(dir, dirUpper), filepath.Join(dir, dirWork)
	info, err := os.Lstat(p.Tree)
	if err != nil {
		return err
	}
	if err = os.Mkdir(upper, 0o700); err == nil { // the upper directory determines the owner and mode of the root
		err = copyAttributes(p.Tree, upper, info)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	// Remove the marker that an earlier "volatile" mount has left in the work directory. The kernel would otherwise refuse
	// to mount the overlay again.
	if err := errors.Join(os.RemoveAll(filepath.Join(work, "work")), os.MkdirAll(work, 0o700)); err != nil {
		return err
	}

	escape := strings.NewReplacer(`\`, `\\`, ",", `\,`, ":", `\:`).Replace
	options := "lowerdir=" + escape(p.Tree) + ",upperdir=" + escape(upper) + ",workdir=" + escape(work)
	if err := mount("overlay", root, "overlay", p.nodevFlag(), options+p.tunedOptions()); !overlayRefused(err) {
		return err
	}
	return mount("overlay", root, "overlay", p.nodevFlag(), options)
}

func (p *Plan) mountRootWithoutOverlay(root string) error {
	completePath := filepath.Join(p.Scratch, dirCopy)
	if _, err := os.Lstat(completePath); err != nil {
		partialPath := completePath + ".half"
		if err := errors.Join(os.RemoveAll(partialPath), copyTree(p.Tree, partialPath, false)); err != nil {
			return err
		}
		if err := os.Rename(partialPath, completePath); err != nil {
			return err
		}
	}
	return errors.Join(mount(completePath, root, "", unix.MS_BIND, ""), mount("", root, "", unix.MS_BIND|unix.MS_REMOUNT|p.nodevFlag(), ""))
}
