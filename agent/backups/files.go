package backups

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/filecopy"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// ListFiles lists a backup's files at and below the path that the user gave. It writes one api.BackupFile per line, as JSON.
func (mgr *Manager) ListFiles(ctx context.Context, state *topology.State, b api.Backup, userPath string, w io.Writer) error {
	lines := json.NewEncoder(w)
	return mgr.readFiles(ctx, state, b, userPath, func(repo restic.Repository, stored string) (found bool, err error) {
		err = repo.Files(ctx, b.ID, stored, true, func(f restic.File) error {
			name, shown := userVisiblePath(f.Path)
			if found = true; !shown {
				return nil
			}
			return lines.Encode(api.BackupFile{Path: name, Mode: f.Mode, Bytes: f.Size, Modified: f.Modified})
		})
		return found, err
	})
}

// WriteFilesAsTar extracts a file or directory from a backup, and writes it to w in the tar format of filecopy.Pack.
func (mgr *Manager) WriteFilesAsTar(ctx context.Context, state *topology.State, b api.Backup, userPath string, w io.Writer) error {
	return mgr.readFiles(ctx, state, b, userPath, func(repo restic.Repository, stored string) (found bool, err error) {
		var top restic.File
		err = repo.Files(ctx, b.ID, stored, false, func(f restic.File) error {
			if f.Path == stored {
				top = f
			}
			return nil
		})
		if err != nil || top.Path == "" {
			return false, err
		}
		return true, writeTar(top, filecopy.FirstEntryName(userPath), w, func(w io.Writer) error { return repo.Dump(ctx, b.ID, stored, w) })
	})
}

func (mgr *Manager) readFiles(ctx context.Context, state *topology.State, b api.Backup, userPath string, read func(repo restic.Repository, stored string) (found bool, err error)) error {
	select {
	case mgr.reads <- struct{}{}:
		defer func() { <-mgr.reads }()
	case <-ctx.Done():
		return ctx.Err()
	}
	target, _ := state.BackupTarget(b.Target)
	repo, err := mgr.openRepository(ctx, state, target)
	if err != nil {
		return err
	}

	name, _, _ := strings.Cut(b.Copy, "/")
	app, _ := state.App(name)
	stored, found := pathInsideBackup(app.Spec, b, userPath)
	if found {
		found, err = read(repo, stored)
	}
	if err == nil && !found {
		return api.Errorf(api.CodeNotFound, "backup %s has no %s (ganglion backup files %s --id %[1]s)", b.ID, clip.Text(userPath), clip.Text(b.Copy))
	}
	return err
}

// pathInsideBackup converts a user's path to the path at which the backup stores the file. The user's path is either
// VOLUME/PATH or an absolute path as the app sees it. For a deleted app, pass a zero intent.App.
func pathInsideBackup(app intent.App, b api.Backup, userPath string) (backupPath string, ok bool) {
	if userPath == "" {
		return "", true
	}
	if userPath = path.Clean(userPath); path.IsAbs(userPath) {
		mount := ""
		for name, v := range app.Volumes { // choose the innermost volume that contains the path
			if below, inVolume := strings.CutPrefix(userPath+"/", v.Path+"/"); inVolume && len(v.Path) > len(mount) {
				mount, backupPath = v.Path, path.Join(app.VolumeDir(name), v.File, below)
			}
		}
		return backupPath, backupPath != ""
	}

	volume, below, _ := strings.Cut(userPath, "/")
	dir := path.Join(workload.VolumesDir, volume)
	if b.Dump || volume == "state" && app.Volumes[volume].Path == "" {
		dir = volume
	} else if _, declared := app.Volumes[volume]; declared {
		dir = app.VolumeDir(volume)
	}
	return path.Join(dir, below), volume != "." && volume != ".."
}

// userVisiblePath converts a path inside a backup to the form that users type. It is the inverse of pathInsideBackup. It
// returns false for ganglion's own metadata files, which are hidden from users.
func userVisiblePath(backupPath string) (name string, shown bool) {
	name = strings.TrimPrefix(backupPath, workload.VolumesDir+"/")
	record := !strings.Contains(name, "/") && strings.HasSuffix(name, workload.SourceRecord)
	return name, backupPath != workload.VolumesDir && !record
}

// writeTar writes one file or directory of a backup to w as a tar stream, under the given name. It gets the data from
// writeContent, which must produce the raw bytes of a file, or a tar stream for a directory.
func writeTar(root restic.File, name string, w io.Writer, writeContent func(io.Writer) error) error {
	out := tar.NewWriter(w)
	first := &tar.Header{Name: name, Typeflag: tar.TypeReg, Size: root.Size, Mode: int64(root.Mode.Perm()), ModTime: root.Modified}
	switch {
	case root.Mode.IsDir():
		first.Typeflag, first.Size = tar.TypeDir, 0
	case !root.Mode.IsRegular():
		return api.Errorf(api.CodeRejected, "%s is neither a file nor a directory; copy the directory that has it", clip.Text(name))
	}
	if err := out.WriteHeader(first); err != nil {
		return err
	}
	if !root.Mode.IsDir() {
		if err := writeContent(out); err != nil {
			return err
		}
		return out.Close()
	}

	entries, feed := io.Pipe()
	dumped := make(chan struct{})
	go func() {
		defer close(dumped)
		feed.CloseWithError(writeContent(feed))
	}()
	err := copyTarEntriesRenamed(tar.NewReader(entries), out, root.Path, name)
	if err == nil {
		// Read on until restic exits. It writes a valid tar trailer even when it fails, so only its exit status shows
		// whether the archive is complete.
		_, err = io.Copy(io.Discard, entries)
	}
	entries.Close()
	if <-dumped; err != nil { // any error of the dump callback has reached err through the pipe
		return err
	}
	return out.Close()
}

// copyTarEntriesRenamed copies the tar entries below oldDir, and renames them to lie below newDir.
func copyTarEntriesRenamed(in *tar.Reader, out *tar.Writer, oldDir, newDir string) error {
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		below, ok := strings.CutPrefix(path.Clean("/"+h.Name), "/"+oldDir+"/")
		if !ok {
			continue
		}
		renamed := &tar.Header{Name: path.Join(newDir, below), Typeflag: h.Typeflag, Linkname: h.Linkname, Size: h.Size, Mode: h.Mode, ModTime: h.ModTime}
		if err := out.WriteHeader(renamed); err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil { //nolint:gosec // the user has asked for these files, and they are not kept here
			return err
		}
	}
}
