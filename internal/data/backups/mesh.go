package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// fetchTimeout is how long a backup of the mesh waits, in total, for the packages that the leader lacks.
const fetchTimeout = 30 * time.Minute

// backUpMesh backs up the mesh's state and the packages in use. If a package cannot be fetched, it backs up everything else
// and then returns an error. So it does for a mesh that is too large to restore.
func (mgr *Manager) backUpMesh(ctx context.Context, repo restic.Repository, unscheduled bool) error {
	b, err := mgr.cfg.Snapshot(ctx)
	if err != nil {
		return fmt.Errorf("take the mesh's snapshot: %w", err)
	}
	dir, err := mgr.stageSnapshot(b)
	defer os.RemoveAll(dir) //nolint:errcheck // the next agent removes the rest
	if err != nil {
		return fmt.Errorf("write the mesh's snapshot: %w; check the leader's data_dir", err)
	}

	var missing error
	fetching, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	for d, p := range packagesInUse(b.State) {
		if err := mgr.stagePackage(fetching, p, d, filepath.Join(dir, restic.MeshPackages, strings.TrimPrefix(string(d), "sha256:"))); err != nil {
			missing = fmt.Errorf("the backup of the mesh lacks package %s: %w; push it again (ganglion artifact list)", d.Short(), err)
		}
	}

	var former []string
	for _, m := range b.State.MeshesRestoredFrom() {
		former = append(former, m.ID)
	}
	_, err = repo.Backup(ctx, restic.Backup{
		Labels:       restic.Labels{MeshID: b.State.MeshID(), FormerMeshes: strings.Join(former, " ")},
		BackupSource: restic.BackupSource{Mesh: b.State.MeshName(), Name: restic.MeshSubject},
		Dir:          dir, Paths: []string{restic.MeshSnapshot, restic.MeshPackages}, Taken: b.Saved, UID: os.Getuid(), GID: os.Getgid(), Extra: unscheduled,
	})
	if err != nil {
		return err
	}
	return cmp.Or(missing, b.State.CheckRestorable())
}

// stageSnapshot writes the mesh's snapshot into a new private directory, for restic to read.
func (mgr *Manager) stageSnapshot(b state.Backup) (dir string, err error) {
	if err := os.MkdirAll(mgr.cfg.StagingDir, 0o700); err != nil {
		return "", err
	}
	if dir, err = os.MkdirTemp(mgr.cfg.StagingDir, ""); err != nil {
		return "", err
	}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil {
		return dir, err
	}
	if err := os.WriteFile(filepath.Join(dir, restic.MeshSnapshot), file.Bytes(), 0o600); err != nil {
		return dir, err
	}
	return dir, os.Mkdir(filepath.Join(dir, restic.MeshPackages), 0o700)
}

// packagesInUse returns the packages that a backup of the mesh must contain: those of apps, pushed images and user programs
// that run on the leader. It leaves out old versions that only a manual rollback would need.
func packagesInUse(st *state.State) map[artifact.Digest]state.Package {
	all := st.AlwaysRetainedPackages()
	for _, app := range st.Apps() {
		all = append(all, app.Packages()...)
	}
	inUse := map[artifact.Digest]state.Package{}
	for _, p := range all {
		if ref, ok, err := packages.RefOf(p.Run()); ok && err == nil {
			inUse[ref.Digest] = p
		}
	}
	for _, p := range state.RollbackOnlyPackages(st, state.Observations{}) {
		delete(inUse, artifact.Digest(p.Digest))
	}
	return inUse
}

// stagePackage fetches a package if this host lacks it, and links it to path.
func (mgr *Manager) stagePackage(ctx context.Context, p state.Package, d artifact.Digest, path string) error {
	for {
		changed := mgr.cfg.Packages.Changed()
		st := mgr.cfg.Packages.EnsureDownloaded(p.Run())
		if st.Ready {
			break
		}
		if st.Failed || ctx.Err() != nil {
			return errors.New(st.Why)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(time.Second): // a request for a package expires unless it is repeated
		}
	}

	from, err := mgr.cfg.Artifacts.Open(d)
	if err != nil {
		return err
	}
	defer from.Close()
	if os.Link(from.Name(), path) == nil {
		return nil
	}
	to, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600) // fall back to copying: a hard link fails across file systems
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Close()); err != nil {
		_ = os.Remove(path)
	}
	return err
}
