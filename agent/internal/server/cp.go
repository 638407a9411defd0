package server

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// postCp forwards the streaming request of ganglion cp, and its response, to the host of the copy.
func (a *outputAPI) postCp(w http.ResponseWriter, r *http.Request) {
	a.relay(w, r, "reach the files of", "/v1/local/cp/", requireSingleCopy)
}

// requireSingleCopy returns the single copy in the list if it has a host, or else the reason. It refuses a list of several
// copies, because each has its own files.
func requireSingleCopy(copies []topology.CopyStatus) (c topology.CopyStatus, why string) {
	switch {
	case len(copies) == 0:
		return c, "it has no such copy (ganglion status)"
	case len(copies) > 1:
		return c, "it has several copies; name one, as in " + copies[0].ID
	case copies[0].Host == "":
		return c, copies[0].ID + " is on no host: " + copies[0].Why
	}
	return copies[0], ""
}

// postLocalCp copies files into or out of a copy of this host; see api.CpStart.
func (a *outputAPI) postLocalCp(w http.ResponseWriter, r *http.Request) {
	enableDuplex(w, r)
	defer abortBodyReadsOnCancel(r.Context(), w)()
	id, err := workload.ParseCopyID(r.PathValue("app") + "/" + r.PathValue("n"))
	if err != nil {
		wire.WriteError(w, api.Invalid(err))
		return
	}
	var start api.CpStart
	kind, first, err := wire.ReadFrame(r.Body)
	if err != nil || kind != wire.FrameStart || json.Unmarshal(first, &start) != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "copy files of %s: the request names no path", id))
		return
	}

	event := events.AppFilesCopied{Path: commandText([]string{cmp.Or(start.Fill, start.Path)}), Direction: "out of", By: callerOf(r).Name()}
	if start.Into {
		event.Direction = "into"
	}
	a.emit(eventlog.New(eventlog.AppSubject(id.App, r.PathValue("n")), event))

	w.Header().Set("Content-Type", "application/octet-stream")
	w.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(w).Flush() // a flush error shows again at the next write

	end := api.CpEnd{Owners: start.Owners}
	if start.Into && start.Fill != "" {
		err = a.data.FillVolume(r.Context(), id, start.Fill, &wire.CpReader{R: r.Body})
		end.Exists = errors.Is(err, volumes.ErrVolumeExists)
	} else if start.Into && start.Owners {
		err = a.data.WriteFilesPreservingOwners(r.Context(), id, start.Path, &wire.CpReader{R: r.Body})
	} else if start.Into {
		err = a.data.WriteFiles(r.Context(), id, start.Path, &wire.CpReader{R: r.Body})
	} else {
		out := bufio.NewWriterSize(wire.FrameWriter{W: contextWriter{r.Context(), w}, Kind: wire.FrameStdout}, 128<<10)
		if end.Skipped, err = a.data.ReadFiles(r.Context(), id, start.Path, out); err == nil {
			err = out.Flush()
		}
	}

	if err != nil {
		end.Error = err.Error()
	}
	_ = wire.WriteJSONFrame(flushingWriter{w}, wire.FrameEnd, end) // an error only means that the client has disconnected
	if start.Into {
		_, _ = io.Copy(io.Discard, r.Body) // read the rest of the upload, or the client's write fails and it may miss the answer
	}
}

// contextWriter is a writer that fails once ctx has ended, for example because the caller's token was revoked.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (w contextWriter) Write(p []byte) (int, error) {
	if err := context.Cause(w.ctx); err != nil {
		return 0, err
	}
	return w.w.Write(p)
}
