//go:build linux

package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/dumpfile"
)

// Restore downloads the requested backup into the empty directory dir. It fails if the volumes in the backup do not match
// those that the app declares.
func (c *Copies) Restore(ctx context.Context, o state.TransferOrder, dir string, progress func(done, total int64)) error {
	target, ok := c.cfg.Target(o.Source.Target)
	if !ok {
		return fmt.Errorf("there is no backup target %q; declare it", o.Source.Target)
	}
	repo, err := c.cfg.Repository(ctx, target)
	if err != nil {
		return err
	}

	if err := repo.Restore(ctx, o.Source.Snapshot, dir, progress); err != nil {
		return err
	}

	if o.Source.Dump != "" {
		return prepareRestoredDump(dir, o)
	}
	if err := AlignBackupVolumeDirs(dir, spec.VolumeDirs(o.Spec)); err != nil {
		return err
	}

	if os.Geteuid() != 0 {
		return nil
	}
	// Record the files' original owner on the directory. When the copy starts, the driver changes all files with that owner
	// to the copy's user.
	return os.Chown(dir, o.Source.UID, o.Source.GID)
}

// prepareRestoredDump prepares a restored dump for the copy's next start. It fails if less space is free than the dump takes, because
// the loaded data is seldom smaller.
func prepareRestoredDump(dir string, o state.TransferOrder) error {
	if len(o.Load) == 0 {
		return fmt.Errorf("app %s no longer declares backup.dump", o.Source.Dump)
	}
	size, err := dumpfile.MarkForLoading(dir, restic.DumpName, o.Load)
	if free := durable.AvailableBytes(dir); err == nil && free < size {
		return &transfer.FreeSpaceError{Dir: dir, Need: 2 * size, Free: free + size}
	}
	return err
}

// AlignVolumeDirs checks that restored data in tree fits the volume directories that an app wants. If both the data and the app
// have exactly one volume, it renames that directory to match.
func AlignVolumeDirs(tree string, wanted []string) error { return alignVolumeDirs(tree, wanted, false) }

// AlignBackupVolumeDirs is like AlignVolumeDirs, for data restored from a backup. The difference concerns the "state" directory,
// which every copy has but which need not be a volume. A backup contains only volumes, so here it always counts as one.
func AlignBackupVolumeDirs(tree string, wanted []string) error {
	return alignVolumeDirs(tree, wanted, true)
}

func alignVolumeDirs(tree string, wanted []string, stateIsVolume bool) error {
	present := []string{"state"}
	entries, _ := os.ReadDir(filepath.Join(tree, "volumes")) // the volumes directory may not exist
	for _, e := range entries {
		present = append(present, filepath.Join("volumes", e.Name()))
	}
	present = slices.DeleteFunc(present, func(dir string) bool { return !isRealDir(tree, dir) })
	if len(present) > 1 && present[0] == "state" && isEmptyDir(filepath.Join(tree, "state")) { // every copy has a state directory, which is usually empty
		present = present[1:]
	}

	// Detect a renamed volume: the app declares a volume that the data lacks, while the data has files in a directory that
	// the app does not declare.
	unseen := slices.DeleteFunc(slices.Clone(present), func(dir string) bool { return slices.Contains(wanted, dir) })
	lacking := slices.ContainsFunc(wanted, func(dir string) bool { return !isRealDir(tree, dir) })
	renamed := lacking && slices.ContainsFunc(unseen, func(dir string) bool {
		return (dir != "state" || stateIsVolume) && !isEmptyDir(filepath.Join(tree, dir))
	})
	switch {
	case len(unseen) < len(present) && !renamed:
		return nil
	case len(present) != 1 || len(wanted) != 1:
		return fmt.Errorf("the data has the directories %q, and the app's volumes are %q; give the volumes the names and paths that they had", present, wanted)
	}

	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	_ = root.Remove(wanted[0]) // an empty state directory may be in the way of the rename
	err = errors.Join(root.MkdirAll(filepath.Dir(wanted[0]), 0o700), root.Rename(present[0], wanted[0]))
	_ = root.Rename(present[0]+workload.SourceRecord, wanted[0]+workload.SourceRecord) // move the marker of a prefilled volume too; it usually does not exist
	return err
}

func isEmptyDir(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
