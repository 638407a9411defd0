package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"time"
)

const (
	copyWaitTimeout = 5 * time.Second        // how long a request waits for a copy
	wakeTimeout     = 30 * time.Second       // how long a request waits for an app that scales up from a count of 0
	backlogTimeout  = time.Minute            // how long a request waits for a busy copy to take a connection
	redialInterval  = 250 * time.Millisecond // how often a waiting request retries the copies that refused
	bufferSize      = 32 << 10
)

var (
	errNoCopy = errors.New("no copy of the app is ready")
	errStatus = errors.New("the status of the answer is invalid")
	errNoGRPC = errors.New("the app did not answer in HTTP/2, which gRPC needs")
)

// exchange is the state of one proxied request and its response.
type exchange struct {
	server  *Server
	request *http.Request
	client  client
	peer    remotePeer
	table   *routing
	begun   time.Time
	path    string        // escaped as in the URL
	store   *requestStore // gets the request when it ends; nil without a route, and once it has the request

	upload    *upload   // the buffered request body; nil if there is no body, and for gRPC
	call      *callBody // the body of a gRPC call; otherwise nil
	waitStart time.Time // when the wait for a copy began
	queued    bool      // the request has a place in the queue of its app

	target         appPort
	routePath      string
	ignorableError bool // the failure does not count against the copy; see brokenURLDetector
	grpc           bool
	sticky         bool
	repeatable     bool      // the request may be sent again
	closedBy       *endpoint // the copy that has closed the request's kept connection, until the next attempt
	from           sender

	tried       []*backend      // the copies of this pass over the pool
	backlog     bool            // a dial in this pass has timed out
	chosen      *backend        // the copy that the outcome counts against; nil if there is none
	sent        time.Time       // when that copy got the request; zero if it has taken no connection
	openCounter *requestCounter // the counter that includes this request as open; nil once its outcome is counted

	code            int // status code of the backend's response; reset to 0 once added to the metrics
	took            time.Duration
	answer          responseBody
	brokenOff       bool        // the copy has cut its response short
	stopStreamWatch func() bool // unregisters the shutdown hook of a streaming response; nil for other responses
}

func (e *exchange) forward(route *Route) {
	e.routePath, e.sticky = route.Path, route.Sticky
	e.from.client = clientSetOf(e.peer.client)
	e.grpc = e.request.ProtoMajor == 2 && hasContentType(e.request.Header, "application/grpc")
	e.openCounter = e.table.pools[e.target].noCopyCounter
	e.openCounter.open.Add(1)
	defer e.finish() // deferred, because ReverseProxy panics to abort a response that broke off
	proxy := httputil.ReverseProxy{
		Rewrite: e.rewrite, Transport: e, ModifyResponse: e.onResponse, ErrorHandler: e.onError,
		BufferPool: pooledBuffers{}, ErrorLog: e.server.httpLog,
	}
	proxy.ServeHTTP(&e.client, e.request)
}

// hasContentType reports whether the content type is mediaType, with any suffix or parameters.
func hasContentType(h http.Header, mediaType string) bool {
	rest, ok := strings.CutPrefix(h.Get("Content-Type"), mediaType)
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

func (e *exchange) rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.RawQuery = r.In.URL.RawQuery // ReverseProxy drops parameters with ";"
	e.peer.setForwarded(r.Out.Header, r.In)
	r.Out.Header[requestIDHeader] = e.client.id[:]
	r.Out.Trailer = nil            // ReverseProxy would announce the trailers of a request, but not send them
	delete(r.Out.Header, "Expect") // net/http answers it when the body is first read
	// Refuse an upgrade to HTTP/2, after which the client's requests would reach the copy unchecked. Also refuse an upgrade
	// with a body, which would still be read while the connection is handed over.
	if to := r.Out.Header.Get("Upgrade"); to != "" && (r.Out.Body != nil || strings.Contains(strings.ToLower(to), "h2")) {
		r.Out.Header.Del("Upgrade")
		r.Out.Header.Del("Connection")
	}
}

// onResponse runs when the header of the copy's response has arrived.
func (e *exchange) onResponse(resp *http.Response) error {
	e.code, e.took = resp.StatusCode, time.Since(e.begun)
	e.chosen.health.recordAnswer()
	if e.code < http.StatusContinue || e.code > 999 { // an invalid status, possible only in HTTP/2, would make WriteHeader panic
		return errStatus
	}
	delete(resp.Header, requestIDHeader) // the client gets only the id of the ingress
	if e.sticky {
		e.setStickyCookie(resp.Header)
	}

	if e.code != http.StatusSwitchingProtocols && !e.grpc && !hasContentType(resp.Header, "text/event-stream") {
		e.answer.ReadCloser, resp.Body = resp.Body, &e.answer
		return nil
	}

	// Add a streaming response, such as a WebSocket, to the metrics now rather than when it ends. It may stay open for days,
	// until the backend stops.
	if !e.grpc {
		e.storeOpenStream(e.code)
	}
	e.countRequest(e.code)
	stream := resp.Body
	e.stopStreamWatch = context.AfterFunc(e.server.streams, func() { stream.Close() })
	if e.table.pools[e.target].selected {
		go e.closeWhenBackendRemoved(stream)
	}
	return nil
}

// closeWhenBackendRemoved closes a long-lived stream when its backend is removed from the pool, for example because it is no
// longer the primary. It returns when the request ends.
func (e *exchange) closeWhenBackendRemoved(stream io.Closer) {
	for t := e.server.routing.Load(); t.pools[e.target].has(e.chosen.endpoint); t = e.server.routing.Load() {
		select {
		case <-t.replaced:
		case <-e.request.Context().Done():
			return
		}
	}
	stream.Close()
}

// onError sends the client an error response when no copy's response can be passed on.
func (e *exchange) onError(w http.ResponseWriter, _ *http.Request, err error) {
	code, text := http.StatusBadGateway, "the app did not answer"
	_, bodyErr := e.client.requestBodyState()
	switch {
	case errors.Is(bodyErr, errSlowBody):
		code, text = http.StatusRequestTimeout, bodyErr.Error()
	case e.request.Context().Err() != nil:
		code, text = StatusClientLeft, "the client closed the connection"
	case errors.Is(err, errNoCopy), errors.Is(err, errQueueFull), errors.Is(err, errCallTooLarge):
		code, text, e.chosen = http.StatusServiceUnavailable, err.Error(), nil // no copy is at fault
		w.Header().Set("Retry-After", "5")
	case errors.Is(err, errNoGRPC):
		text = err.Error()
	case bodyErr != nil || e.chosen == nil:
		code, text = http.StatusBadRequest, "the request is malformed"
	default:
		e.server.failures.Do(func() {
			e.server.log.Warn("a request to a copy failed", "app", e.target.app, "copy", e.chosen.addr, "error", err)
		})
	}

	if e.stopStreamWatch == nil { // a stream was already counted when its response began
		e.took = time.Since(e.begun)
		e.countRequest(code)
	}
	http.Error(w, text, code)
}

// finish frees the request's resources, and adds the backend's response to the metrics if that has not happened yet. A
// response that the backend cut short is recorded as a 502.
func (e *exchange) finish() {
	defer e.decrementOpenRequests()
	if e.upload != nil {
		e.upload.Close()
		e.upload.share.releaseBytes()
	}
	if e.call != nil {
		e.call.pipe.Close()
		e.call.stopKeeping()
	}
	if e.stopStreamWatch != nil {
		e.stopStreamWatch()
	}

	if e.code == 0 {
		return
	}
	if _, bodyErr := e.client.requestBodyState(); e.answer.broken && bodyErr == nil && e.request.Context().Err() == nil {
		e.code, e.brokenOff = http.StatusBadGateway, true
	}
	if paths := e.table.pools[e.target].noCopyCounter.paths; e.code < http.StatusBadRequest {
		paths.recordWorkingPath(e.request.URL.Path)
	} else if e.code/100 == 5 && paths.isIgnorablePathFailure(e.request, e.routePath, time.Now()) {
		e.ignorableError = true
		// Count this as an ignorable error only after it has been counted as an error. Readers subtract the one count from
		// the other, and the result must not be negative.
		defer e.chosen.counter.countIgnorableError()
	}
	e.countRequest(e.code)
}

func (e *exchange) countRequest(code int) {
	counter := e.table.pools[e.target].noCopyCounter
	if e.chosen != nil {
		if counter = e.chosen.counter; !e.ignorableError {
			e.recordOutcome(code)
		}
	}
	e.decrementOpenRequests()
	counter.recordRequest(code, e.took, e.upload != nil, e.chosen, e.from.client)
	e.code = 0
}

func (e *exchange) decrementOpenRequests() {
	if e.openCounter != nil {
		e.openCounter.open.Add(-1)
		e.openCounter = nil
	}
}

// responseBody wraps a copy's response body, and records whether reading it failed.
type responseBody struct {
	io.ReadCloser
	broken bool
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.broken = err != nil && err != io.EOF
	return n, err
}

var bufferPool = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// pooledBuffers is an httputil.BufferPool, which spares ReverseProxy a new buffer for each response.
type pooledBuffers struct{}

func (pooledBuffers) Get() []byte  { return bufferPool.Get().(*[bufferSize]byte)[:] }
func (pooledBuffers) Put(b []byte) { bufferPool.Put((*[bufferSize]byte)(b)) }
