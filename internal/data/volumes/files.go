//go:build linux

package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// stateDir is the subdirectory that a copy sees as $STATE_DIR. Users address it like a volume, as in "state/app.db".
const stateDir = "state"

// resolveVolumePath splits a user's path into the directory of its volume, relative to the copy's directory, and the path
// inside that volume. A trailing slash is kept.
func resolveVolumePath(app intent.App, p string) (dir, inside string, err error) {
	name, inside, _ := strings.Cut(p, "/")
	if path.IsAbs(p) {
		for n, v := range app.Volumes { // the volumes of an image may be nested
			if rest, ok := strings.CutPrefix(p+"/", v.Path+"/"); ok && len(v.Path) > len(app.Volumes[name].Path) {
				name, inside = n, cmp.Or(strings.TrimSuffix(rest, "/"), v.File)
			}
		}
	}

	_, declared := app.Volumes[name]
	if !declared && name != stateDir {
		names := slices.Sorted(maps.Keys(app.Volumes))
		if len(names) == 0 {
			return "", "", fmt.Errorf("app %s has no volume; begin the path with %s for its STATE_DIR", app.Name, stateDir)
		}
		return "", "", fmt.Errorf("the path is in no volume of app %s; begin it with %s", app.Name, strings.Join(names, " or "))
	}

	if inside = "./" + inside; !filepath.IsLocal(inside) {
		return "", "", fmt.Errorf("the path leads out of volume %s", name)
	}
	if !declared {
		return stateDir, inside, nil
	}
	return app.VolumeDir(name), inside, nil
}

// localAssignment returns the assignment of a copy, and whether its data is moving.
func (mgr *Manager) localAssignment(id workload.CopyID) (a state.Assignment, moving bool, err error) {
	s, _ := mgr.currentAssignments()
	i := slices.IndexFunc(s.Assignments, func(a state.Assignment) bool { return assignedCopyID(a) == id })
	if i < 0 {
		return a, false, fmt.Errorf("%s is not placed on host %s (ganglion status %s)", id, mgr.cfg.Host, id.App)
	}
	return s.Assignments[i], isCopyDataMoving(s, id), nil
}

// prepareCopyDir readies a copy's directory before a user uploads or downloads files. It removes stale data and installs
// newly transferred data, as starting the copy would. Otherwise a download could return the wrong data, and an upload could
// be wiped by the next start.
func (mgr *Manager) prepareCopyDir(ctx context.Context, a state.Assignment) error {
	id := assignedCopyID(a)
	if err := mgr.ClaimCopyDir(ctx, id, a.Created); err != nil {
		return err
	}
	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	settled := func() bool {
		saved, err := mgr.metadata.read(a)
		return err == nil && nextDataPrepStep(a, saved.ID, mgr.hasDataArrived(id, a.Data)) == stepNone
	}
	if settled() {
		return nil
	}
	// Ignore the error if the directory is the right one but has lost a volume. The user may be about to upload that
	// volume's files.
	if err := mgr.prepareCopyDataLocked(ctx, id, a.Data); err != nil && !settled() {
		return err
	}
	return nil
}

// ReadFiles writes the file or directory at the path p in a copy's volumes to w, in the format of filecopy.Pack.
func (mgr *Manager) ReadFiles(ctx context.Context, id workload.CopyID, p string, w io.Writer) (skipped int, err error) {
	a, _, err := mgr.localAssignment(id)
	if err != nil {
		return 0, err
	}
	dir, inside, err := resolveVolumePath(a.Spec, p)
	if err != nil {
		return 0, err
	}

	if b, ok := findVolumeOfOtherApp(a, dir); ok {
		err = mgr.withVolumeOfOtherApp(ctx, a, b, false, func(volume *os.Root) (err error) {
			skipped, err = filecopy.Pack(w, volume, inside, filecopy.FirstEntryName(p))
			return err
		})
		return skipped, err
	}

	if err := mgr.prepareCopyDir(ctx, a); err != nil {
		return 0, err
	}
	volume, err := mgr.openVolume(id, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("the volume has no directory on host %s: %s has not started there, or its data is missing", mgr.cfg.Host, id)
	}
	if err != nil {
		return 0, err
	}
	defer volume.Close()
	return filecopy.Pack(w, volume, inside, filecopy.FirstEntryName(p))
}

// WriteFiles unpacks the stream r at the path p in a copy's volumes, as filecopy.Unpack does.
func (mgr *Manager) WriteFiles(ctx context.Context, id workload.CopyID, p string, r io.Reader) error {
	return mgr.writeFiles(ctx, id, p, r, filecopy.Options{Inherit: true})
}

// WriteFilesPreservingOwners is like WriteFiles, but keeps the owners that the stream records. It fails for an app without an image.
func (mgr *Manager) WriteFilesPreservingOwners(ctx context.Context, id workload.CopyID, p string, r io.Reader) error {
	return mgr.writeFiles(ctx, id, p, r, filecopy.Options{Owners: true})
}

// assignmentWait bounds how long FillVolume waits for the assignment of its copy.
const assignmentWait = 30 * time.Second

// ErrVolumeExists is returned by FillVolume if the volume already has a directory.
var ErrVolumeExists = errors.New("the volume exists already")

// FillVolume creates a volume of a copy from the stream r, which holds a directory. For an app with an image the files keep
// their owners.
func (mgr *Manager) FillVolume(ctx context.Context, id workload.CopyID, volume string, r io.Reader) error {
	if err := syntax.CheckName(volume); err != nil {
		return err
	}
	arrival, cancel := context.WithTimeout(ctx, assignmentWait)
	defer cancel()
	for { // wait for the assignment: the leader may have only just placed the copy
		if _, _, err := mgr.localAssignment(id); err == nil || !sleep.For(arrival, 50*time.Millisecond) {
			return mgr.writeFiles(ctx, id, volume, r, filecopy.Options{Whole: true})
		}
	}
}

func (mgr *Manager) writeFiles(ctx context.Context, id workload.CopyID, p string, r io.Reader, opt filecopy.Options) error {
	a, moving, err := mgr.localAssignment(id)
	if err != nil {
		return err
	}
	if moving {
		return fmt.Errorf("the data of %s is moving to another host; copy the files after the move", id)
	}

	dir, inside, err := resolveVolumePath(a.Spec, p)
	if err != nil {
		return err
	}
	if a.Spec.Run.Image == "" {
		if opt.Inherit = true; opt.Owners {
			return fmt.Errorf("app %s has no image, so its files must belong to its user; leave out --archive", id.App)
		}
	}

	unpack := func(volume *os.Root) error {
		defer volume.Close()
		return filecopy.Unpack(r, volume, inside, opt)
	}
	if b, ok := findVolumeOfOtherApp(a, dir); ok {
		return mgr.withVolumeOfOtherApp(ctx, a, b, true, unpack)
	}

	if err := mgr.prepareCopyDir(ctx, a); err != nil {
		return err
	}
	volume, err := mgr.openVolume(id, dir)
	if err == nil && opt.Whole {
		volume.Close()
		err = ErrVolumeExists
	} else if err == nil {
		err = unpack(volume)
	} else if errors.Is(err, fs.ErrNotExist) {
		opt.Hidden = true
		err = mgr.makeVolume(a, dir, unpack)
	}
	if err != nil {
		return err
	}
	return mgr.flushUploadedFiles(a, dir)
}

// flushUploadedFiles syncs a volume's directory after an upload. Pass the copy's assignment from before the upload. It fails
// if the copy's data has been moved or replaced since then.
func (mgr *Manager) flushUploadedFiles(a state.Assignment, dir string) error {
	id := assignedCopyID(a)
	if current, moving, err := mgr.localAssignment(id); err != nil || moving || current.Data != a.Data || current.Created != a.Created {
		return fmt.Errorf("the data of %s was moved or replaced meanwhile, and may lack the files; copy them again", id)
	}
	return flushDirAndParents(filepath.Join(mgr.cfg.Dirs.CopyDir(id), dir))
}

// openVolume opens a directory below a copy's directory. It cannot be led outside by symbolic links, which the copy may have
// put anywhere there.
func (mgr *Manager) openVolume(id workload.CopyID, dir string) (*os.Root, error) {
	copyDir, err := os.OpenRoot(mgr.cfg.Dirs.CopyDir(id))
	if err != nil {
		return nil, err
	}
	defer copyDir.Close()
	return copyDir.OpenRoot(dir + "/.")
}

// makeVolume creates the directory of a volume. The callback fill writes the content, and closes its argument. The directory
// appears in one rename, so that a partly restored volume still counts as missing.
func (mgr *Manager) makeVolume(a state.Assignment, dir string, fill func(*os.Root) error) error {
	copyDir, err := mgr.makeCopyDir(a)
	if err != nil {
		return fmt.Errorf("make the directory of %s: %w", assignedCopyID(a), err)
	}
	defer copyDir.Close()

	// Give the new volume the same owner as the state subdirectory. For a container, the copy's top directory does not
	// belong to the app's user.
	info, err := copyDir.Lstat(stateDir)
	if err != nil {
		if info, err = copyDir.Stat("."); err != nil {
			return err
		}
	}
	mkdir := func(name string) error {
		if err := copyDir.Mkdir(name, 0o700); err != nil || os.Geteuid() != 0 {
			return err
		}
		owner := info.Sys().(*syscall.Stat_t)
		return copyDir.Lchown(name, int(owner.Uid), int(owner.Gid))
	}
	if err := mkdir(path.Dir(dir)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	temp := filecopy.TempName()
	defer copyDir.RemoveAll(temp) //nolint:errcheck // it is only there after another error
	if err := mkdir(temp); err != nil {
		return err
	}
	if a.Spec.Volumes[path.Base(dir)].Shared { // the apps that share the volume may run as other users
		if err := copyDir.Chmod(temp, 0o755); err != nil {
			return err
		}
	}

	volume, err := copyDir.OpenRoot(temp + "/.")
	if err == nil {
		err = fill(volume)
	}
	if err != nil {
		return err
	}
	if _, err := copyDir.Lstat(dir); err == nil { // never replace an existing directory: a copy may have mounted it
		return fmt.Errorf("%s has got a directory for the volume meanwhile; copy the files again", assignedCopyID(a))
	}
	return copyDir.Rename(temp, dir)
}

// makeCopyDir opens a copy's directory, creating it if necessary. The driver chooses the uid and gid of a new directory.
func (mgr *Manager) makeCopyDir(a state.Assignment) (*os.Root, error) {
	spec := workload.Spec{ID: assignedCopyID(a), User: a.Spec.Run.User}
	dir := mgr.cfg.Dirs.CopyDir(spec.ID)
	if exists(dir) {
		return os.OpenRoot(dir)
	}
	if a.Spec.Run.Image != "" {
		spec.Container = &workload.Container{}
	}
	uid, gid, err := mgr.cfg.Dirs.FilesOwner(spec)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(durable.MkdirAll(filepath.Dir(dir), 0o711), os.Mkdir(dir, 0o700), os.Lchown(dir, uid, gid)); err != nil {
		return nil, err
	}
	return os.OpenRoot(dir)
}
