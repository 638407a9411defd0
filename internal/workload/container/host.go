//go:build linux

package container

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// Host prepares the directories of a driver's containers, and keeps their name files up to date.
type Host struct {
	dir, boot     string
	scratch       scratch.Store
	etc           string        // the host's /etc
	hasContainers chan struct{} // signalled once this host has a copy that runs an image
	mu            sync.Mutex    // held while name files, such as resolv.conf, are updated
	filling       sync.Mutex    // held while a bind mount's directory is filled from an image

	hostsEntriesFunc atomic.Pointer[HostsEntriesFunc] // supplies the names of other apps for hosts files; nil until SetNeighbours
	namesChanged     chan struct{}                    // signalled when the copies' hosts, hostname or resolv.conf may be out of date
}

// NewHost returns the Host of a data directory. It creates nothing.
func NewHost(dataDir string) *Host {
	boot, _ := bootclock.Read()
	store := scratch.Open(dataDir)
	return &Host{
		dir: string(store), scratch: store, boot: boot, etc: "/etc",
		hasContainers: make(chan struct{}, 1), namesChanged: make(chan struct{}, 1),
	}
}

// Remove removes the scratch directory of a copy that does not run.
func (h *Host) Remove(id workload.CopyID) error { return h.scratch.Remove(id) }

// Adopt makes KeepResolverFilesUpdated serve the containers among the copies that an earlier agent has started.
func (h *Host) Adopt(running []workload.Handle) {
	if slices.ContainsFunc(running, func(r workload.Handle) bool { return r.Instance().Spec.Container != nil }) {
		wakeup.Send(h.hasContainers)
	}
}

// Prepare makes the directories of a copy that does not run, and fills its empty volumes from the image.
//
// The copy's directory belongs to root, whichever user the copy runs as. This keeps the host's users out: an image's user
// IDs belong to unrelated users on the host, and a copy can create setuid programs.
func (h *Host) Prepare(p *Plan) error {
	wakeup.Send(h.hasContainers)
	if p.clean {
		if err := os.RemoveAll(p.Scratch); err != nil {
			return fmt.Errorf("remove the scratch files: %w", err)
		}
	}

	err := errors.Join(os.MkdirAll(p.Scratch, 0o700), h.prepareResolverFiles(p))
	if err != nil {
		return fmt.Errorf("make the scratch directory: %w", err)
	}

	if err := errors.Join(os.MkdirAll(filepath.Dir(p.Own), 0o711), os.Chmod(filepath.Dir(p.Own), 0o711), os.MkdirAll(p.Own, 0o700)); err != nil {
		return err
	}
	copyRoot, err := os.OpenRoot(p.Own)
	if err != nil {
		return err
	}
	defer copyRoot.Close()
	if err := errors.Join(copyRoot.Chown(".", 0, 0), copyRoot.Chmod(".", 0o700)); err != nil {
		return err
	}

	if err := p.chownVolumes(copyRoot); err != nil {
		return fmt.Errorf("give the volumes to user %d: %w", p.User.UID, err)
	}

	for _, b := range p.Binds {
		if _, err := copyRoot.Lstat(b.Source); p.OneOff && err == nil {
			continue
		}
		switch b.Kind {
		case bindState:
			err = errors.Join(copyRoot.MkdirAll(b.Source, 0o700), copyRoot.Chown(b.Source, int(p.User.UID), int(p.User.GID)))
		case bindVolume:
			err = p.fillVolumeFromImage(copyRoot, b)
		}
		if err != nil {
			return fmt.Errorf("prepare the directory for %s: %w", b.Path, err)
		}
	}
	return h.fillEmptyBindsFromImage(p)
}

// chownVolumes gives the volumes to the copy's user if that user has changed. The owner of the state directory
// identifies the former user, so that directory is changed last. A copy that runs as root needs no change.
func (p *Plan) chownVolumes(copyRoot *os.Root) error {
	i := slices.IndexFunc(p.Binds, func(b Bind) bool { return b.Kind == bindState })
	if i < 0 || p.User.UID == 0 || p.OneOff {
		return nil
	}

	state := p.Binds[i].Source
	former, known := program.OwnerIn(copyRoot, state)
	if former == p.User.UID {
		return nil
	}
	// The state directory may be missing after a restore, so the former user is unknown. Only files that belong to each
	// volume's current owner are then changed.
	if !known {
		former = p.User.UID
	}

	for _, b := range p.Binds {
		if b.Kind != bindVolume {
			continue
		}
		// Change the files of both the former user and the volume's owner. The two differ if the image's entrypoint switched
		// to another user.
		if volumeOwner, ok := program.OwnerIn(copyRoot, b.Source); ok {
			if err := program.ChownTree(copyRoot, b.Source, p.User.UID, p.User.GID, former, volumeOwner); err != nil {
				return err
			}
		}
	}

	// Do the same for the app's shared volumes and single-file volumes. Other apps may have files there too, so change only
	// those of this app's former user.
	for _, b := range p.AppBinds {
		if b.Source != p.Own || b.ReadOnly {
			continue
		}
		user := former
		if volumeOwner, ok := program.OwnerIn(copyRoot, b.Below); ok && volumeOwner == 0 && !known {
			user = volumeOwner
		}
		if err := program.ChownTree(copyRoot, b.Below, p.User.UID, p.User.GID, user); err != nil {
			return err
		}
	}
	return program.ChownTree(copyRoot, state, p.User.UID, p.User.GID, former)
}

// fillVolumeFromImage atomically gives an empty volume the content, owner and mode of the image's directory at the same path. If
// the image has no such directory, the volume goes to the copy's user.
func (p *Plan) fillVolumeFromImage(copyRoot *os.Root, b Bind) error {
	if err := copyRoot.MkdirAll(b.Source, 0o700); err != nil {
		return err
	}
	if info, err := copyRoot.Lstat(filepath.Dir(b.Source)); err != nil || !info.IsDir() { // an earlier version without an image could have put a symlink here
		return errors.Join(err, fmt.Errorf("%s is not a directory; remove it", filepath.Join(p.Own, filepath.Dir(b.Source))))
	}

	if _, err := copyRoot.Lstat(b.Source + workload.SourceRecord); err == nil {
		return nil
	}
	dir, err := copyRoot.Open(b.Source)
	if err != nil {
		return err
	}
	defer dir.Close()
	if _, err := dir.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}

	source, err := resolveDirInRoot(p.Tree, b.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.Join(dir.Chown(int(p.User.UID), int(p.User.GID)), dir.Chmod(0o755))
	}
	if err != nil {
		return err
	}

	volume := filepath.Join(p.Own, b.Source)
	partialPath := volume + ".half" // a temporary name that cannot clash: volume names have no dots
	if err := errors.Join(os.RemoveAll(partialPath), copyTree(source, partialPath, true)); err != nil {
		return err
	}
	return errors.Join(unix.Rename(partialPath, volume), program.MoveDir("", volume)) // not os.Rename, which refuses to replace a directory
}

// resolveDirInRoot resolves the directory path as if root were the root directory, and returns its path on the host.
func resolveDirInRoot(root, path string) (string, error) {
	top, err := os.Open(root)
	if err != nil {
		return "", err
	}
	defer top.Close()
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(top.Fd()), path, how)
	if err != nil {
		return "", &fs.PathError{Op: "find in the image", Path: path, Err: err}
	}
	defer unix.Close(fd)
	return os.Readlink("/proc/thread-self/fd/" + strconv.Itoa(fd))
}

// copyTree copies a directory tree of an unpacked image, with owners, modes, times and capabilities. With flush, it
// syncs each file to disk.
func copyTree(from, to string, flush bool) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	switch {
	case info.IsDir():
		err = copyDir(from, to, flush)
	case info.Mode().IsRegular():
		err = copyFile(from, to, flush)
	case info.Mode().Type() == fs.ModeSymlink:
		target, failed := os.Readlink(from)
		err = errors.Join(failed, os.Symlink(target, to))
	default:
		err = os.NewSyscallError("mkfifo", unix.Mkfifo(to, 0o600))
	}
	if err != nil {
		return err
	}
	return copyAttributes(from, to, info)
}

func copyDir(from, to string, flush bool) error {
	entries, err := os.ReadDir(from)
	if err := errors.Join(err, os.Mkdir(to, 0o700)); err != nil {
		return err
	}
	for _, e := range entries {
		if err := copyTree(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()), flush); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string, flush bool) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(out, in); err == nil && flush {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}

// copyAttributes copies the owner, mode, capabilities and time of a file. It sets the owner first, because that clears
// setuid bits and capabilities.
func copyAttributes(from, to string, info fs.FileInfo) error {
	st := info.Sys().(*syscall.Stat_t)
	if err := os.Lchown(to, int(st.Uid), int(st.Gid)); err != nil || info.Mode().Type() == fs.ModeSymlink {
		return err
	}
	if err := os.Chmod(to, info.Mode()); err != nil {
		return err
	}
	const capabilities = "security.capability"
	var caps [64]byte
	if n, err := unix.Lgetxattr(from, capabilities, caps[:]); err == nil {
		_ = unix.Lsetxattr(to, capabilities, caps[:n], 0) // best effort: not every file system can store capabilities
	}
	return os.Chtimes(to, info.ModTime(), info.ModTime())
}
