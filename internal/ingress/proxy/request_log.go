package proxy

import (
	"cmp"
	"net/http"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// maxLogged is how many bytes the access log has of each value that a client controls.
const maxLogged = 1024

// The gRPC status codes that stand in for a missing one.
const (
	grpcCancelled = 1
	grpcUnknown   = 2
)

// Request is the record of one request. It has no query, which often holds a token.
type Request struct {
	ID     string
	Time   time.Time // when the request arrived
	Took   time.Duration
	Method string
	Path   string // escaped as in a URL
	Status int
	// GRPCStatus is the status of a gRPC call whose HTTP status is 200.
	GRPCStatus uint8
	// Copy and Version are those of the last copy that was tried. Copy is -1 if there is none.
	Copy    int
	Version string
}

// severity decides which requests compete for space in the store.
type severity int

const (
	succeeded severity = iota
	refused            // the client is at fault. Any client can cause a flood of these
	failed
	severities
)

func (r *Request) severity() severity {
	const deadlineExceeded, unimplemented, dataLoss = 4, 12, 15
	switch {
	case r.Status >= http.StatusInternalServerError, r.Status == StatusClientLeft && r.Took >= abandonedAfter:
		return failed
	case r.GRPCStatus == grpcUnknown, r.GRPCStatus == deadlineExceeded, r.GRPCStatus > unimplemented && r.GRPCStatus <= dataLoss:
		return failed
	case r.Status >= http.StatusBadRequest, r.GRPCStatus != 0:
		return refused
	}
	return succeeded
}

// newRecord returns the record of the request, whose client has got the given status.
func (e *exchange) newRecord(status int) Request {
	r := Request{ID: e.client.id[0], Time: e.begun, Took: time.Since(e.begun), Method: e.request.Method, Path: e.path, Status: status, Copy: -1}
	if e.chosen != nil {
		r.Copy, r.Version = e.chosen.copy, e.chosen.counter.version
	}
	if e.grpc && status == http.StatusOK {
		r.GRPCStatus = e.grpcStatus()
	}
	return r
}

// grpcStatus returns the status of a gRPC call that has ended. A copy sends it in the header, or in a trailer.
func (e *exchange) grpcStatus() uint8 {
	h := e.client.Header()
	if code, err := strconv.ParseUint(cmp.Or(h.Get("Grpc-Status"), h.Get(http.TrailerPrefix+"Grpc-Status")), 10, 8); err == nil {
		return uint8(code)
	}
	if e.request.Context().Err() != nil {
		return grpcCancelled
	}
	return grpcUnknown
}

// storeAndLog adds the request to the store of its app, and to the access log if that is on. It runs when the request has ended.
func (e *exchange) storeAndLog() {
	r := e.newRecord(cmp.Or(e.client.status, http.StatusOK))
	if e.brokenOff {
		r.Status = http.StatusBadGateway
	}
	if e.store != nil {
		e.store.add(&r)
	}
	if e.table.AccessLog {
		e.logAccess(&r)
	}
}

// storeOpenStream adds a WebSocket or an event stream to the store when its answer begins, because it may stay open for days.
func (e *exchange) storeOpenStream(status int) {
	r := e.newRecord(status)
	e.store.add(&r)
	e.store = nil
}

func (e *exchange) logAccess(r *Request) {
	copyName := ""
	if r.Copy >= 0 {
		copyName = e.target.app + "/" + strconv.Itoa(r.Copy)
	}
	clipped := func(s string) string { return clip.Prefix(s, maxLogged) }
	e.server.log.Info("request", "client", e.peer.client, "method", clipped(r.Method), "host", clipped(e.request.Host), "path", clipped(r.Path),
		"status", r.Status, "bytes", e.client.written, "ms", r.Took.Milliseconds(), "app", e.target.app, "id", r.ID, "copy", copyName, "version", r.Version)
}
