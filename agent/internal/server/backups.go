package server

import (
	"bufio"
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// postFiles forwards the streaming request and its response to the host in the path, which is the leader.
func (a *outputAPI) postFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	app := r.PathValue("app")
	a.relayTo(w, r, "read a backup of "+clip.Text(app), r.PathValue("host"), "/v1/local/backup-files/"+url.PathEscape(app))
}

// postLocalFiles lists or downloads files from a backup. It does the work on this host, which must be the leader; postFiles
// forwards requests to it.
func (a *outputAPI) postLocalFiles(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReadsOnCancel(r.Context(), w)()
	var start api.BackupFilesStart
	if kind, first, err := wire.ReadFrame(r.Body); err != nil || kind != wire.FrameStart || json.Unmarshal(first, &start) != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "read a backup: the request names none"))
		return
	}
	q := control.BackupFilesQuery{App: r.PathValue("app"), Choice: start.Backup, Path: cmp.Or(string(start.RawPath), start.Path), List: start.List}
	found, err := control.FindBackupFiles.Call(r.Context(), a.control, callerOf(r), q)
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	b := found.Backup
	if !start.List {
		_, n, _ := strings.Cut(b.Copy, "/")
		a.emit(eventlog.New(eventlog.AppSubject(q.App, n), events.AppFilesCopied{
			Path: commandText([]string{"backup " + b.ID + ":" + q.Path}), Direction: "out of", By: callerOf(r).Name(),
		}))
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	writeHead := func(queued bool) {
		// an error here shows again at the next write
		_ = wire.WriteJSONFrame(flushingWriter{w}, wire.FrameStart, api.BackupFilesHead{Backup: b, Doubt: found.Doubt, Queued: queued})
	}

	out := bufio.NewWriterSize(wire.FrameWriter{W: contextWriter{r.Context(), w}, Kind: wire.FrameStdout}, 128<<10)
	_ = wire.WriteJSONFrame(flushingWriter{w}, wire.FrameEnd, found.Read(r.Context(), out, writeHead)) // an error only means that the client has disconnected
}
