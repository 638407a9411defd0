package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// BackupPath names a file or a directory in a backup.
type BackupPath struct {
	Backup api.BackupChoice // selects the backup to read; its Of field is required
	Path   string           // a path as Client.CopyFrom takes it, or "dump" for the backup's dump
}

// BackupFiles lists the files at or below a path in a backup, passing every entry to the callback. An empty path lists the
// whole backup. It returns the backup that it read.
func (c *Client) BackupFiles(ctx context.Context, from BackupPath, each func(api.BackupFile) error) (api.Backup, error) {
	return c.readBackup(ctx, api.BackupFilesStart{Backup: from.Backup, Path: from.Path, List: true}, func(r io.Reader) error {
		for lines := json.NewDecoder(r); lines.More(); {
			var file api.BackupFile
			if err := lines.Decode(&file); err != nil {
				return err
			}
			file.Path = cmp.Or(string(file.RawPath), file.Path)
			if err := each(file); err != nil {
				return err
			}
		}
		return nil
	})
}

// CopyFromBackup copies a file or directory from a backup to the local path dest, as CopyFrom does from a copy. It returns
// the backup that it has read.
func (c *Client) CopyFromBackup(ctx context.Context, from BackupPath, dest string) (api.Backup, error) {
	root, name, err := openLocalRoot(dest)
	if err != nil {
		return api.Backup{}, terminalSafeError{err}
	}
	defer root.Close()
	defer c.showProgress("")
	return c.readBackup(ctx, api.BackupFilesStart{Backup: from.Backup, Path: from.Path}, func(r io.Reader) error {
		return filecopy.Unpack(&readMeter{r: r, show: c.byteProgressFunc("copied")}, root, name, filecopy.Options{Name: filecopy.FirstEntryName(from.Path)})
	})
}

// readBackup asks the leader to stream files from a backup, and passes that stream to the function read.
func (c *Client) readBackup(ctx context.Context, start api.BackupFilesStart, read func(io.Reader) error) (api.Backup, error) {
	agent, err := c.apiClient()
	if err != nil {
		return api.Backup{}, err
	}
	mesh, err := get[api.Mesh](ctx, c, "/v1/mesh", nil)
	if err != nil {
		return api.Backup{}, err
	}
	if mesh.Leader == "" {
		return api.Backup{}, api.Errorf(api.CodeRejected, "read a backup: the mesh has no leader; use restic itself, or try again later")
	}

	if !utf8.ValidString(start.Path) {
		start.RawPath = []byte(start.Path)
	}
	var request bytes.Buffer
	if err := wire.WriteJSONFrame(&request, wire.FrameStart, start); err != nil {
		return api.Backup{}, err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	app, _ := splitTarget(start.Backup.Of)
	answer, err := agent.BackupFiles(ctx, app, mesh.Leader, io.NopCloser(&request))
	if err != nil {
		return api.Backup{}, err
	}
	defer answer.Close()

	var head api.BackupFilesHead
	if _, first, err := wire.ReadFrame(answer); err != nil || json.Unmarshal(first, &head) != nil {
		return api.Backup{}, cmp.Or(ctx.Err(), errors.New("read a backup: the connection broke"))
	}
	for _, line := range head.Doubt.Warnings() {
		c.notifyf(NoticeWarning, "%s", line)
	}
	if head.Queued {
		c.notifyf(NoticeNote, "waiting for the leader, which is busy with other reads of backups")
	}

	files := &wire.CpReader{R: answer}
	if err = read(files); err == nil {
		_, err = io.Copy(io.Discard, files) // the last frame may have an error
	}
	return head.Backup, c.finishFileCopy(ctx, files.End.Skipped, err)
}
