package server

import (
	"bufio"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// backupFilesAPI lists and sends the files in backups.
type backupFilesAPI struct {
	*outputAPI
	apps *appsAPI
}

// postFiles forwards the streaming request and its response to the host in the path, which is the leader.
func (s *backupFilesAPI) postFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	app := r.PathValue("app")
	s.relayTo(w, r, "read a backup of "+clip.Text(app), r.PathValue("host"), "/v1/local/backup-files/"+url.PathEscape(app))
}

// postLocalFiles lists or downloads files from a backup. It does the work on this host, which must be the leader; postFiles
// forwards requests to it.
func (s *backupFilesAPI) postLocalFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReadsOnCancel(r.Context(), w)()
	start, key, err := readBackupFilesStart(r)
	if err != nil {
		api.WriteError(w, err)
		return
	}

	state, err := s.apps.raft.Settled(r.Context())
	if err != nil {
		api.WriteError(w, mesh.APIError(err))
		return
	}
	series, doubt, err := s.apps.findBackups(r, state, key, start.Backup)
	if err != nil {
		api.WriteError(w, err)
		return
	}

	b := series[len(series)-1]
	if !start.List {
		_, n, _ := strings.Cut(b.Copy, "/")
		s.emit(events.New(events.AppSubject(key.App, n), events.AppFilesCopied{Path: commandText([]string{"backup " + b.ID + ":" + start.Path}), Direction: "out of", By: requesterOf(r)}))
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	_ = api.WriteJSONFrame(flushingWriter{w}, api.FrameStart, api.BackupFilesHead{Backup: b, Doubt: doubt}) // an error here shows again at the next write

	read := s.apps.backups.PackFiles
	if start.List {
		read = s.apps.backups.ListFiles
	}
	out := bufio.NewWriterSize(api.FrameWriter{W: contextWriter{r.Context(), w}, Kind: api.FrameStdout}, 128<<10)
	if err = read(r.Context(), state, b, start.Path, out); err == nil {
		err = out.Flush()
	}
	var end api.CpEnd
	if _, ofUser := err.(*api.Error); ofUser { //nolint:errorlint // only the keeper's own words are free of the repository's address
		end.Error = err.Error()
	} else if err != nil {
		end.Error = "backup target " + b.Target + ": " + backupTargetErrorText(r, err.Error())
	}
	_ = api.WriteJSONFrame(flushingWriter{w}, api.FrameEnd, end) // an error only means that the client has disconnected
}

// readBackupFilesStart reads the first frame of the request body. It also returns a copy key for the app in the URL path,
// which is the app that the caller's rights were checked for.
func readBackupFilesStart(r *http.Request) (start api.BackupFilesStart, key topology.CopyKey, _ error) {
	kind, first, err := api.ReadFrame(r.Body)
	if err != nil || kind != api.FrameStart || json.Unmarshal(first, &start) != nil {
		return start, key, api.Errorf(api.CodeInvalid, "read a backup: the request names none")
	}
	key.App = r.PathValue("app")
	if of, _, _ := strings.Cut(start.Backup.Of, "/"); of != key.App || !start.List && start.Path == "" {
		return start, key, api.Errorf(api.CodeInvalid, "read a backup of %s: the request names another app, or no path", clip.Text(key.App))
	}
	return start, key, nil
}
