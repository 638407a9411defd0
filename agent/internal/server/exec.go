package server

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// postExec forwards the streaming request of ganglion exec, and its response, to the host of the copy.
func (a *outputAPI) postExec(w http.ResponseWriter, r *http.Request) {
	a.relay(w, r, "run a command in", "/v1/local/exec/", firstRunningCopy)
}

// firstRunningCopy returns the first running copy, or why none runs.
func firstRunningCopy(copies []topology.CopyStatus) (c topology.CopyStatus, why string) {
	why = "it has no copies"
	for _, c := range copies {
		if c.Pid != 0 && c.Host != "" {
			return c, ""
		}
		if why = c.ID + " is " + string(c.State); c.Why != "" {
			why += ": " + c.Why
		}
	}
	return topology.CopyStatus{}, why
}

// flushingWriter flushes the response after each write.
type flushingWriter struct{ w http.ResponseWriter }

func (f flushingWriter) Write(b []byte) (int, error) {
	n, err := f.w.Write(b)
	if err == nil {
		err = http.NewResponseController(f.w).Flush()
	}
	return n, err
}

// postLocalExec runs a command beside a copy on this host. The request and the response consist of frames, see
// api.ExecStart. The command ends when the client disconnects.
func (a *outputAPI) postLocalExec(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	id, err := workload.ParseCopyID(r.PathValue("app") + "/" + r.PathValue("n"))
	if err != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "%v", err))
		return
	}

	var start api.RunStart
	kind, data, err := wire.ReadFrame(r.Body)
	if err != nil || kind != wire.FrameStart && kind != wire.FrameStartAs || json.Unmarshal(data, &start) != nil || len(start.Command) == 0 {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "run a command in %s: the request does not say what to run", id))
		return
	}

	by := callerOf(r).Name()
	a.log.Info("a user runs a command beside a copy", "copy", id.String(), "by", by)
	a.emit(eventlog.New(eventlog.AppSubject(id.App, r.PathValue("n")), events.AppExec{
		Command: commandText(start.Command), Terminal: start.Terminal, By: by,
	}))

	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	out := &syncFrameWriter{w: flushingWriter{w}}
	_ = http.NewResponseController(w).Flush() // a flush error shows again at the next write
	out.writeJSON(wire.FrameEnd, runAttached(r.Context(), start.ExecStart, r.Body,
		func() { abortBodyReads(w) }, out, func(ctx context.Context, c workload.Command) (workload.Exit, error) {
			return a.copies.Attach(ctx, id, c, copies.ExecOverrides{Env: start.Env, User: start.User})
		}))
}

// commandText formats a command for an event.
func commandText(command []string) string {
	const most = 1 << 10
	return clip.To(strings.ToValidUTF8(strings.Join(command, " "), "?"), most)
}

// drainFor is how long to wait for further output after a command has ended. A leftover process may hold the stream open.
const drainFor = 200 * time.Millisecond
