package backups

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"path"
	"strings"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// FilesRequest asks for the files at and below a path of a backup.
type FilesRequest struct {
	Backup api.Backup
	Path   string // as the user gave it
	// List asks for one api.BackupFile per line, as JSON. Otherwise the files are written in the tar format of filecopy.Pack.
	List bool
	// Accepted, if set, is called once, before anything is written. queued is true if the request waits for another to end.
	Accepted func(queued bool)
}

// ReadFiles writes files of a backup, or their list, to w. It returns the number of pipes and devices that it has left out
// of the files.
func (mgr *Manager) ReadFiles(ctx context.Context, state *state.State, req FilesRequest, w io.Writer) (skipped int, err error) {
	queued := !mgr.reads.tryAcquire()
	if req.Accepted != nil {
		req.Accepted(queued)
	}
	if queued {
		if err := mgr.reads.acquire(ctx); err != nil {
			return 0, err
		}
	}

	err = mgr.reads.streamAndRelease(ctx, w, func(ctx context.Context, w io.Writer) (err error) {
		skipped, err = mgr.readFiles(ctx, state, req, w)
		return err
	})
	return skipped, err
}

func (mgr *Manager) readFiles(ctx context.Context, state *state.State, req FilesRequest, w io.Writer) (skipped int, err error) {
	b := req.Backup
	target, _ := state.BackupTarget(b.Target)
	repo, err := mgr.openRepository(ctx, state, target)
	if err != nil {
		return 0, err
	}

	name, _, _ := strings.Cut(b.Copy, "/")
	app, _ := state.App(name)
	stored, found := pathInsideBackup(app.Spec, b, req.Path)
	switch {
	case found && req.List:
		found, err = writeList(ctx, repo, b.ID, stored, w)
	case found:
		var tree storedTree
		tree, err = findTree(ctx, repo, b.ID, stored)
		if found, skipped = tree.root.Path != "", len(tree.special); found && err == nil {
			err = writeTar(tree, filecopy.FirstEntryName(req.Path), w, func(w io.Writer) error { return repo.Dump(ctx, b.ID, stored, w) })
		}
	}
	if err == nil && !found {
		return 0, api.Errorf(api.CodeNotFound, "backup %s has no %s (ganglion backup files %s --id %[1]s)", b.ID, clip.Text(req.Path), clip.Text(b.Copy))
	}
	return skipped, err
}

// writeList writes the entries at and below a path of a snapshot to w, and reports whether there are any.
func writeList(ctx context.Context, repo restic.Repository, snapshot, stored string, w io.Writer) (found bool, err error) {
	lines := json.NewEncoder(w)
	err = repo.Files(ctx, snapshot, stored, true, func(f restic.File) error {
		name, shown := userVisiblePath(f.Path)
		if found = true; !shown {
			return nil
		}
		file := api.BackupFile{Path: name, Mode: f.Mode, Bytes: f.Size, Modified: f.Modified}
		if !utf8.ValidString(name) {
			file.RawPath = []byte(name)
		}
		return lines.Encode(file)
	})
	return found, err
}

// storedTree describes a file or a directory of a backup.
type storedTree struct {
	root restic.File // zero if the backup has no such path
	// special has the paths of the pipes and devices below root. restic's tar stream has some of them as empty files.
	special map[string]bool
}

func findTree(ctx context.Context, repo restic.Repository, snapshot, stored string) (storedTree, error) {
	tree := storedTree{special: map[string]bool{}}
	err := repo.Files(ctx, snapshot, stored, true, func(f restic.File) error {
		if f.Path == stored {
			tree.root = f
		} else if f.Mode.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 {
			tree.special[f.Path] = true
		}
		return nil
	})
	return tree, err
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
func writeTar(tree storedTree, name string, w io.Writer, writeContent func(io.Writer) error) error {
	root, out := tree.root, tar.NewWriter(w)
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
	err := copyTarEntriesRenamed(tar.NewReader(entries), out, tree, name)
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

// copyTarEntriesRenamed copies the files, directories and links below the root of tree, and renames them to lie below newDir.
func copyTarEntriesRenamed(in *tar.Reader, out *tar.Writer, tree storedTree, newDir string) error {
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		below, ok := strings.CutPrefix(path.Clean("/"+h.Name), "/"+tree.root.Path+"/")
		if !ok || tree.special[path.Join(tree.root.Path, below)] {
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
