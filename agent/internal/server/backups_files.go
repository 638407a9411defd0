package server

import (
	"bufio"
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// backupFilesAPI lists and sends the files in backups.
type backupFilesAPI struct {
	*outputAPI
	apps *appsAPI
}

// postFiles forwards the streaming request and its response to the host in the path, which is the leader.
func (a *backupFilesAPI) postFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	app := r.PathValue("app")
	a.relayTo(w, r, "read a backup of "+clip.Text(app), r.PathValue("host"), "/v1/local/backup-files/"+url.PathEscape(app))
}

// postLocalFiles lists or downloads files from a backup. It does the work on this host, which must be the leader; postFiles
// forwards requests to it.
func (a *backupFilesAPI) postLocalFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReadsOnCancel(r.Context(), w)()
	start, key, err := readBackupFilesRequest(r)
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	state, err := a.apps.raft.LinearizableState(r.Context())
	if err != nil {
		wire.WriteError(w, mesh.APIError(err))
		return
	}
	series, doubt, err := a.apps.findBackups(r, state, key, start.Backup)
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	b := series[len(series)-1]
	if !start.List {
		_, n, _ := strings.Cut(b.Copy, "/")
		a.emit(eventlog.New(eventlog.AppSubject(key.App, n), events.AppFilesCopied{
			Path: commandText([]string{"backup " + b.ID + ":" + start.Path}), Direction: "out of", By: requesterOf(r),
		}))
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	writeHead := func(queued bool) {
		// an error here shows again at the next write
		_ = wire.WriteJSONFrame(flushingWriter{w}, wire.FrameStart, api.BackupFilesHead{Backup: b, Doubt: doubt, Queued: queued})
	}

	var end api.CpEnd
	out := bufio.NewWriterSize(wire.FrameWriter{W: contextWriter{r.Context(), w}, Kind: wire.FrameStdout}, 128<<10)
	request := backups.FilesRequest{Backup: b, Path: start.Path, List: start.List, Accepted: writeHead}
	if end.Skipped, err = a.apps.backups.ReadFiles(r.Context(), state, request, out); err == nil {
		err = out.Flush()
	}
	if _, ofUser := err.(*api.Error); ofUser { //nolint:errorlint // only the keeper's own words are free of the repository's address
		end.Error = err.Error()
	} else if err != nil {
		end.Error = "backup target " + b.Target + ": " + backupTargetErrorText(r, err.Error())
	}
	_ = wire.WriteJSONFrame(flushingWriter{w}, wire.FrameEnd, end) // an error only means that the client has disconnected
}

// readBackupFilesRequest reads the first frame of the request body. It also returns a copy key for the app in the URL path,
// which is the app that the caller's rights were checked for.
func readBackupFilesRequest(r *http.Request) (req api.BackupFilesStart, key topology.CopyKey, _ error) {
	kind, first, err := wire.ReadFrame(r.Body)
	if err != nil || kind != wire.FrameStart || json.Unmarshal(first, &req) != nil {
		return req, key, api.Errorf(api.CodeInvalid, "read a backup: the request names none")
	}
	key.App, req.Path = r.PathValue("app"), cmp.Or(string(req.RawPath), req.Path)
	if of, _, _ := strings.Cut(req.Backup.Of, "/"); of != key.App || !req.List && req.Path == "" {
		return req, key, api.Errorf(api.CodeInvalid, "read a backup of %s: the request names another app, or no path", clip.Text(key.App))
	}
	return req, key, nil
}
