package server

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// enableDuplex lets a handler write its response while it still reads the request. An HTTP/1 connection is closed
// afterwards, because the handler may return before the request has ended.
func enableDuplex(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).EnableFullDuplex() // the servers of net/http support it
	}
}

// relay proxies a streaming request to the host that runs one of an app's copies. The callback chooses the copy, and that
// copy's ID is appended to pathPrefix. The name of the operation is used in error messages.
func (a *outputAPI) relay(
	w http.ResponseWriter, r *http.Request, operation, pathPrefix string, chooseCopy func([]topology.CopyStatus) (c topology.CopyStatus, why string),
) {
	enableDuplex(w, r)
	defer abortBodyReads(w)
	of, err := appCopies(inputOf(r, nil))
	var copies []topology.CopyStatus
	if err == nil {
		copies, _, err = a.locateCopies(r.Context(), of, "")
	}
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
	setCallerHeaders(req.Header, callerOf(r))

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

// relayReport passes a host's report on to the leader.
func (d *dispatcher) relayReport(r *http.Request, relay *control.RelayError) (ack peerapi.ReportAck, _ error) {
	body, err := json.Marshal(relay.Report)
	if err != nil {
		return ack, err
	}
	req, err := newForwardedRequest(r, body, relay.To, 1)
	if err != nil {
		return ack, err
	}
	resp, err := d.connections.HTTP.RoundTrip(req)
	if err != nil {
		return ack, relay.Refusal
	}
	defer resp.Body.Close()

	if resp.StatusCode >= http.StatusMultipleChoices || json.NewDecoder(io.LimitReader(resp.Body, wire.MaxBody)).Decode(&ack) != nil {
		return ack, relay.Refusal
	}
	return peerapi.ReportAck{Relayed: true, EveryMS: ack.EveryMS, GossipStep: ack.GossipStep, MeshTime: ack.MeshTime}, nil
}
