package server

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// postRunOneOff forwards the streaming request of a one-off command, and its response, to the host that runs it.
func (a *outputAPI) postRunOneOff(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	app := r.PathValue("app")
	a.relayTo(w, r, "run a command of "+clip.Text(app), r.PathValue("host"), "/v1/local/one-offs/"+url.PathEscape(app)+"/"+url.PathEscape(r.PathValue("id")))
}

// postLocalRunOneOff runs a one-off command that is placed on this host. The command ends when the client disconnects.
func (a *outputAPI) postLocalRunOneOff(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	var start api.RunStart
	if kind, data, unread := wire.ReadFrame(r.Body); err != nil || unread != nil || kind != wire.FrameStart || json.Unmarshal(data, &start) != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "the request does not say what to run"))
		return
	}

	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	out := &syncFrameWriter{w: flushingWriter{w}}
	_ = http.NewResponseController(w).Flush() // a flush error shows again at the next write

	o := copies.OneOff{ID: id, App: r.PathValue("app"), Env: start.Env, User: start.User, Entrypoint: start.Entrypoint}
	o.Begins = func(owner workload.CopyID) {
		command, by := start.Command, callerOf(r).Name()
		if start.Entrypoint != nil {
			command = append([]string{*start.Entrypoint}, command...)
		}
		a.log.Info("a user runs a one-off command", "copy", owner.String(), "by", by)
		a.emit(eventlog.New(eventlog.AppSubject(owner.App, strconv.Itoa(owner.N)), events.AppExec{
			Command: commandText(command), Terminal: start.Terminal, OneOff: true, By: by,
		}))
	}
	o.Waits = func(why string) { _ = out.write(wire.FrameStderr, []byte("ganglion: "+why+"\r\n")) } // a write error only means that the client has disconnected

	out.writeJSON(wire.FrameEnd, runAttached(r.Context(), start.ExecStart, r.Body,
		func() { abortBodyReads(w) }, out, func(ctx context.Context, c workload.Command) (workload.Exit, error) {
			return a.copies.RunOneOff(ctx, o, c)
		}))
}
