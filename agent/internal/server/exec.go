package server

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// enableDuplex lets a handler write its response while it still reads the request. An HTTP/1 connection is closed
// afterwards, because the handler may return before the request has ended.
func enableDuplex(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).EnableFullDuplex() // the servers of net/http support it
	}
}

// postExec forwards the streaming request of ganglion exec, and its response, to the host of the copy.
func (a *outputAPI) postExec(w http.ResponseWriter, r *http.Request) {
	a.relay(w, r, "run a command in", "/v1/local/exec/", firstRunningCopy)
}

// relay proxies a streaming request to the host that runs one of an app's copies. The callback chooses the copy, and that
// copy's ID is appended to pathPrefix. The name of the operation is used in error messages.
func (a *outputAPI) relay(
	w http.ResponseWriter, r *http.Request, operation, pathPrefix string, chooseCopy func([]topology.CopyStatus) (c topology.CopyStatus, why string),
) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	copies, _, err := a.locateCopies(r, "")
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	c, why := chooseCopy(copies)
	if c.ID == "" {
		wire.WriteError(w, api.Errorf(api.CodeRejected, "%s %s: %s", operation, r.PathValue("app"), why))
		return
	}
	a.relayTo(w, r, operation+" "+c.ID, c.Host, pathPrefix+c.ID)
}

// relayTo proxies a streaming request, in both directions, to the given host and URL path. The name of the operation is used
// in error messages.
func (a *outputAPI) relayTo(w http.ResponseWriter, r *http.Request, operation, host, path string) {
	who, err := callerOf(r)
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	m, ok := gossip.Find(a.pool.Members(), host)
	if !ok {
		wire.WriteError(w, api.Errorf(api.CodeRejected, "%s: gossip does not know its host %s", operation, clip.Text(host)))
		return
	}

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	watching.Go(func() { cancel(mesh.AwaitLost(ctx, a.pool, m)) })

	// Send the body through a pipe. The transport reports a lost connection only after its read of the body has
	// returned, and it can abort that read only on a pipe.
	body, input := io.Pipe()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+m.Tags[mesh.TagMesh]+path, body)
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	setCallerHeaders(req, r, who)

	var reading sync.WaitGroup
	reading.Go(func() {
		_, err := io.Copy(input, r.Body)
		input.CloseWithError(err)
		_, _ = io.Copy(io.Discard, r.Body) // keep reading, so that the client's writes do not fail before it has the whole answer
	})
	var linger time.Duration
	defer func() {
		body.Close()
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(linger))
		reading.Wait()
	}()
	defer abortBodyReadsOnCancel(ctx, w)() // also abort the input when the client disconnects, or the host is lost

	resp, err := a.connections.BulkTransportFor(m).RoundTrip(req)
	if err != nil {
		wire.WriteError(w, api.Errorf(api.CodeUnknown, "%s on host %s: %v", operation, host, err))
		return
	}
	defer resp.Body.Close()

	w.Header().Set(wire.HeaderHost, host)
	w.WriteHeader(resp.StatusCode)
	_ = http.NewResponseController(w).Flush() // send the headers now, because the command may print nothing for a long time
	_, err = io.Copy(flushingWriter{w}, resp.Body)
	if err == nil && resp.StatusCode == http.StatusOK && r.ProtoMajor == 1 && r.Context().Err() == nil {
		linger = lingerFor
	}
}

// lingerFor is how long a relay waits for an HTTP/1 client to close the connection after the whole answer. If the relay
// closed first, the client's next write would fail, and it would drop the unread part of the answer.
const lingerFor = 2 * time.Second

// abortBodyReads aborts reads of a request's body, which may be waiting for an idle client.
func abortBodyReads(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now())
}

// abortBodyReadsOnCancel calls abortBodyReads when ctx ends. The handler calls stop before it returns.
func abortBodyReadsOnCancel(ctx context.Context, w http.ResponseWriter) (stop func()) {
	done := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		abortBodyReads(w)
		close(done)
	})
	return func() {
		if !cancel() {
			<-done
		}
	}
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

	by := requesterOf(r)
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
