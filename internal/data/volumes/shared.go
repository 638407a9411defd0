//go:build linux

package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// WithSharedVolumeOwners adds stub assignments so that all shared volumes in use on this host are tracked. A copy can mount a volume
// whose owner has no assignment at present, such as a job between two runs. Each such owner gets a stub that describes only
// its data.
func WithSharedVolumeOwners(placed []state.Assignment) []state.Assignment {
	all := slices.Clip(placed)
	for i := range placed {
		for _, b := range placed[i].Borrowed {
			if b.Data.ID == 0 || slices.ContainsFunc(all, func(a state.Assignment) bool { return a.Placement.Key() == b.Lender }) {
				continue
			}
			spec := intent.App{Name: b.Lender.App, Volumes: map[string]intent.Volume{}}
			for _, dir := range b.Volumes {
				if name, ok := strings.CutPrefix(dir, workload.VolumesDir+"/"); ok {
					spec.Volumes[name] = intent.Volume{Path: "/" + dir}
				} else {
					spec.Volumes[""] = intent.Volume{}
				}
			}
			all = append(all, state.Assignment{
				Placement: state.Placement{App: b.Lender.App, N: b.Lender.N}, Spec: spec, Created: b.Created, Data: b.Data, Checkpoint: b.Checkpoint,
			})
		}
	}
	return all
}

// Share creates the directory to mount for a volume of the given copy. Other copies may mount it too. volumeDir is relative
// to the copy's directory, and subdir is optional. It fails if this host lacks the copy's data. With copyIsStarting, it also
// records that the data is about to change.
func (mgr *Manager) Share(ctx context.Context, id workload.CopyID, volumeDir, subdir string, copyIsStarting bool) error {
	a, _, err := mgr.localAssignment(id)
	if err != nil || a.Data.ID == 0 {
		return fmt.Errorf("host %s does not have it", mgr.cfg.Host)
	}
	if err := mgr.prepareCopyDir(ctx, a); err != nil {
		return err
	}

	mgr.dirMu.Lock()
	defer mgr.dirMu.Unlock()
	metadata, err := mgr.metadata.read(a)
	if err != nil {
		return err
	}
	if metadata.ID != a.Data.ID {
		return errors.New("it is being replaced")
	}
	metadata, _ = mgr.metadata.refreshFromVolumes(a, metadata, false) // ignore a failure to save the metadata: a full disk must not prevent a start
	if err := mgr.checkMissingVolume(id, metadata); err != nil {
		return &workload.StartError{ID: id, Err: err}
	}

	if err := makeSharedVolumeDirs(mgr.cfg.Dirs.CopyDir(id), path.Join(volumeDir, subdir)); err != nil {
		return &workload.StartError{ID: id, Err: err}
	}
	if copyIsStarting {
		_, _ = mgr.metadata.refreshFromVolumes(a, metadata, true) // a full disk must not prevent a start
		wakeup.Send(mgr.wake)
	}
	return nil
}

// makeSharedVolumeDirs makes the directories of a path in a copy's directory. Each new one gets the owner of
// its parent. It refuses links, because they could lead out of the volume.
func makeSharedVolumeDirs(copyDir, subpath string) error {
	if !exists(copyDir) {
		app := filepath.Dir(copyDir)
		if err := errors.Join(durable.MkdirAll(app, 0o711), os.Chmod(app, 0o711), os.Mkdir(copyDir, 0o700)); err != nil && !exists(copyDir) {
			return err
		}
	}

	parent, err := os.OpenRoot(copyDir)
	for name := range strings.SplitSeq(subpath, "/") {
		if err != nil {
			break
		}
		outer := parent
		parent, err = openOrCreateSubdir(outer, name)
		outer.Close()
	}
	if err != nil {
		return err
	}
	return parent.Close()
}

func openOrCreateSubdir(parent *os.Root, name string) (*os.Root, error) {
	info, err := parent.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		if info, err = parent.Stat("."); err == nil {
			owner := info.Sys().(*syscall.Stat_t)
			err = errors.Join(parent.Mkdir(name, 0o755), parent.Lchown(name, int(owner.Uid), int(owner.Gid)), parent.Chmod(name, 0o755))
		}
	}
	if err != nil {
		return nil, err
	}
	if info.Mode().Type() == fs.ModeSymlink {
		return nil, fmt.Errorf("%s is a symbolic link; remove it, or name its target in subdir", filepath.Join(parent.Name(), name))
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory; remove it, or change subdir", filepath.Join(parent.Name(), name))
	}
	return parent.OpenRoot(name)
}

// findVolumeOfOtherApp checks whether one of a copy's volumes really belongs to another app, and if so returns where it comes
// from. The volume is given by its directory, such as "volumes/media".
func findVolumeOfOtherApp(a state.Assignment, dir string) (state.Borrowed, bool) {
	i := slices.IndexFunc(a.Borrowed, func(b state.Borrowed) bool { return a.Spec.VolumeDir(b.Volume) == dir })
	if i < 0 {
		return state.Borrowed{}, false
	}
	return a.Borrowed[i], true
}

// withVolumeOfOtherApp gives the callback access to a shared volume that belongs to another app. The callback gets the same
// directory that the copy mounts.
func (mgr *Manager) withVolumeOfOtherApp(ctx context.Context, a state.Assignment, b state.Borrowed, forWriting bool, fn func(*os.Root) error) error {
	id, v := workload.CopyID(b.Lender), a.Spec.Volumes[b.Volume]
	before, moving, _ := mgr.localAssignment(id) // ignore the error: if the owner is not on this host, preparing the mount fails below
	switch {
	case forWriting && v.ReadOnly:
		return fmt.Errorf("volume %s is read-only for app %s; copy the files to %s:%s", b.Volume, a.Spec.Name, id, path.Join(path.Base(b.Dir), v.Subdir))
	case forWriting && moving:
		return fmt.Errorf("the data of %s is moving to another host; copy the files after the move", id)
	}

	if err := mgr.Share(ctx, id, b.Dir, v.Subdir, false); err != nil {
		if permanent, ok := errors.AsType[*workload.StartError](err); ok {
			err = permanent.Err
		}
		return fmt.Errorf("volume %s has its files in the data of %s: %w", b.Volume, id, err)
	}

	volume, err := mgr.openVolume(id, b.Dir)
	if err != nil {
		return err
	}
	defer volume.Close()
	dir, err := volume.OpenRoot(path.Join(".", v.Subdir))
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := fn(dir); err != nil || !forWriting {
		return err
	}
	return mgr.flushUploadedFiles(before, b.Dir)
}
