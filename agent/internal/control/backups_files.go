package control

import (
	"bufio"
	"context"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// BackupFilesQuery asks for files of a backup, or for their list.
type BackupFilesQuery struct {
	App    string // the app that the backup must be of
	Choice api.BackupChoice
	Path   string
	List   bool
}

func (q BackupFilesQuery) target() string { return q.App }

// BackupFiles is the backup that a BackupFilesQuery has chosen.
type BackupFiles struct {
	Backup api.Backup
	Doubt  api.BackupDoubt
	// Read writes the files or their list to w. For accepted, see backups.FilesRequest.
	Read func(ctx context.Context, w *bufio.Writer, accepted func(queued bool)) api.CpEnd
}

// findBackupFiles finds a backup of an app, at the leader.
func (ctl *Control) findBackupFiles(ctx context.Context, tx *transaction, q BackupFilesQuery) (BackupFiles, error) {
	if of, _, _ := strings.Cut(q.Choice.Of, "/"); of != q.App || !q.List && q.Path == "" {
		return BackupFiles{}, api.Errorf(api.CodeInvalid, "read a backup of %s: the request names another app, or no path", clip.Text(q.App))
	}
	st, err := tx.read(ctx)
	if err != nil {
		return BackupFiles{}, mesh.APIError(err)
	}
	series, doubt, err := ctl.findBackups(ctx, tx.caller, st, topology.CopyKey{App: q.App}, q.Choice)
	if err != nil {
		return BackupFiles{}, err
	}

	b := series[len(series)-1]
	read := func(ctx context.Context, w *bufio.Writer, accepted func(queued bool)) api.CpEnd {
		skipped, err := ctl.cfg.Backups.ReadFiles(ctx, st, backups.FilesRequest{Backup: b, Path: q.Path, List: q.List, Accepted: accepted}, w)
		if err == nil {
			err = w.Flush()
		}
		end := api.CpEnd{Skipped: skipped}
		if _, ofUser := err.(*api.Error); ofUser { //nolint:errorlint // only the keeper's own words are free of the repository's address
			end.Error = err.Error()
		} else if err != nil {
			end.Error = "backup target " + b.Target + ": " + tx.caller.VisibleBackupTargetError(err.Error())
		}
		return end
	}
	return BackupFiles{Backup: b, Doubt: doubt, Read: read}, nil
}
