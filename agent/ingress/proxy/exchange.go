package proxy

import (
	"context"
	"errors"
	"io"
	"net"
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
	server *Server
	in     *http.Request
	client client
	peer   remotePeer
	table  *routing
	begun  time.Time

	upload    *upload   // the buffered request body; nil if there is no body, and for gRPC
	waitStart time.Time // when the wait for a copy began

	target    appPort
	routePath string
	trial     bool // the chosen copy was ejected as an outlier, and this request tests it
	stray     bool // the failure does not count against the copy; see knownPaths
	grpc      bool
	sticky    bool
	backlog   bool     // a dial in this pass over the copies has timed out
	chosen    *backend // the copy that the outcome counts against; nil if there is none
	openIn    *counter // the counter that includes this request as open; nil once its outcome is counted

	code            int // status code of the backend's response; reset to 0 once added to the metrics
	took            time.Duration
	answer          responseBody
	stopStreamWatch func() bool // unregisters the shutdown hook of a streaming response; nil for other responses
}

func (x *exchange) forward(route *Route) {
	x.target, x.routePath, x.sticky = route.target(), route.Path, route.Sticky
	x.grpc = x.in.ProtoMajor == 2 && hasContentType(x.in.Header, "application/grpc")
	x.openIn = x.table.pools[x.target].noCopyCounter
	x.openIn.open.Add(1)
	defer x.finish() // deferred, because ReverseProxy panics to abort a response that broke off
	proxy := httputil.ReverseProxy{
		Rewrite: x.rewrite, Transport: x, ModifyResponse: x.onResponse, ErrorHandler: x.onError,
		BufferPool: pooledBuffers{}, ErrorLog: x.server.httpLog,
	}
	proxy.ServeHTTP(&x.client, x.in)
}

// hasContentType reports whether the content type is mediaType, with any suffix or parameters.
func hasContentType(h http.Header, mediaType string) bool {
	rest, ok := strings.CutPrefix(h.Get("Content-Type"), mediaType)
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

func (x *exchange) rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.RawQuery = r.In.URL.RawQuery // ReverseProxy drops parameters with ";"
	x.peer.setForwarded(r.Out.Header, r.In)
	r.Out.Trailer = nil            // ReverseProxy would announce the trailers of a request, but not send them
	delete(r.Out.Header, "Expect") // net/http answers it when the body is first read
	// Refuse an upgrade to HTTP/2, after which the client's requests would reach the copy unchecked. Also refuse an upgrade
	// with a body, which would still be read while the connection is handed over.
	if to := r.Out.Header.Get("Upgrade"); to != "" && (r.Out.Body != nil || strings.Contains(strings.ToLower(to), "h2")) {
		r.Out.Header.Del("Upgrade")
		r.Out.Header.Del("Connection")
	}
}

// RoundTrip chooses a copy and sends the request to it; while no copy is available, it waits. After a failed dial any
// request goes to the next copy. A GET or HEAD that was already sent is repeated once.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	if x.waitStart = x.begun; r.Body != nil && !x.grpc {
		x.upload = &upload{rest: &attemptBody{client: &x.client, limited: true}, totalBuffered: &x.server.buffered}
		r.Body = x.upload
		if err := x.upload.buffer(r); err != nil {
			return nil, err
		}
		x.waitStart = time.Now()
	}

	var tried []*endpoint
	failure := errNoCopy
	repeatable := r.Body == nil && !x.grpc && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	for {
		table := x.server.routing.Load()
		b := x.pickCopy(table.pools[x.target], tried, repeatable)
		if b == nil {
			if !x.waitForCopy(table, len(tried) > 0) {
				return nil, failure
			}
			tried, x.backlog = tried[:0], false
			continue
		}

		// An ejected copy that is due to be tested gets only a duplicate of the request, and another copy answers the
		// client.
		x.chosen, x.trial = b, b.health.isOutlier()
		if x.trial && repeatable && table.pools[x.target].hasOtherUntriedBackend(b, tried) {
			probeEjectedBackend(r, b)
			tried, x.trial = append(tried, b.endpoint), false
			continue
		}

		resp, err := x.send(r, b, attemptOptions{repeatable: repeatable, canFailOver: repeatable && len(table.pools[x.target].backends) > 1})
		if err == nil || r.Context().Err() != nil {
			return resp, err
		}
		tried, failure = append(tried, b.endpoint), err
		switch {
		case isDialError(err):
			b.health.resetUnanswered()
			timeout, ok := errors.AsType[net.Error](err)
			x.backlog = x.backlog || ok && timeout.Timeout()
		case repeatable && errors.Is(err, errSilent):
			repeatable = false
		case x.grpc && !b.speaksGRPC.Load():
			// This backend has never spoken gRPC, so do not count the failure against it. Otherwise anyone could make a
			// plain HTTP app look broken by sending it gRPC requests.
			x.chosen = nil
			return nil, errNoGRPC
		case repeatable:
			return x.retryOnce(r, tried, err)
		default:
			return nil, err
		}
	}
}

// retryOnce sends a request a second and last time: to another copy if one accepts a connection, or
// else to the same.
func (x *exchange) retryOnce(r *http.Request, tried []*endpoint, failure error) (*http.Response, error) {
	first := x.chosen
	first.idle.closeAll(false) // its idle connections may be as dead as the one that failed
	for {
		b := x.server.routing.Load().pools[x.target].pick(tried, false)
		if b == nil {
			b = first
		}
		resp, err := x.send(r, b, attemptOptions{})
		if !isDialError(err) {
			x.chosen, x.trial = b, b.health.isOutlier()
			return resp, err
		}
		if b == first {
			return nil, failure
		}
		tried = append(tried, b.endpoint)
	}
}

func isDialError(err error) bool {
	_, ok := errors.AsType[dialError](err)
	return ok
}

// waitForCopy waits for a new routing table. If redial is set, it waits at most until it is time to dial the copies again.
// It returns false if the request has waited too long or the client has left.
func (x *exchange) waitForCopy(table *routing, redial bool) bool {
	wait := copyWaitTimeout - time.Since(x.waitStart)
	if p := table.pools[x.target]; p != nil {
		wait = max(wait, time.Until(p.wakeDeadline))
		if x.backlog && !p.down && len(p.backends) > 0 {
			wait = backlogTimeout - time.Since(x.waitStart)
		}
	}
	if wait <= 0 {
		return false
	}

	if redial {
		wait = min(wait, redialInterval)
	}
	select {
	case <-table.replaced:
	case <-time.After(wait):
	case <-x.in.Context().Done():
		return false
	}
	return true
}

func (x *exchange) send(r *http.Request, b *backend, a attemptOptions) (*http.Response, error) {
	if x.grpc {
		r = r.Clone(r.Context()) // the Transport may still read the request of the last try
		r.Body = &attemptBody{client: &x.client}
		return b.sendGRPC(r)
	}

	if r.Body == nil { // watch for a hang only without a body, because an upload may take any time
		b.counter.setWaiting(x, true)
		defer b.counter.setWaiting(x, false)
		if since, hangs := b.health.recordSent(time.Now(), b.counter.slowResponseThreshold(minHangTime)); hangs {
			x.server.routing.Load().pools[x.target].ejectIfSiblingWorks(b, since, true)
		}
	}
	return b.send(r, a)
}

// onResponse runs when the header of the copy's response has arrived.
func (x *exchange) onResponse(resp *http.Response) error {
	x.code, x.took = resp.StatusCode, time.Since(x.begun)
	x.chosen.health.resetUnanswered()
	if x.code < http.StatusContinue || x.code > 999 { // an invalid status, possible only in HTTP/2, would make WriteHeader panic
		return errStatus
	}
	if x.sticky {
		x.setStickyCookie(resp.Header)
	}

	if x.code != http.StatusSwitchingProtocols && !x.grpc && !hasContentType(resp.Header, "text/event-stream") {
		x.answer.ReadCloser, resp.Body = resp.Body, &x.answer
		return nil
	}

	// Add a streaming response, such as a WebSocket, to the metrics now rather than when it ends. It may stay open for days,
	// until the backend stops.
	x.countRequest(x.code)
	stream := resp.Body
	x.stopStreamWatch = context.AfterFunc(x.server.streams, func() { stream.Close() })
	if x.table.pools[x.target].selected {
		go x.closeWhenDeselected(stream)
	}
	return nil
}

// closeWhenDeselected closes a long-lived stream when its backend is removed from the pool, for example because it is no
// longer the primary. It returns when the request ends.
func (x *exchange) closeWhenDeselected(stream io.Closer) {
	for t := x.server.routing.Load(); t.pools[x.target].has(x.chosen.endpoint); t = x.server.routing.Load() {
		select {
		case <-t.replaced:
		case <-x.in.Context().Done():
			return
		}
	}
	stream.Close()
}

// onError sends the client an error response when no copy's response can be passed on.
func (x *exchange) onError(w http.ResponseWriter, _ *http.Request, err error) {
	code, text := http.StatusBadGateway, "the app did not answer"
	_, bodyErr := x.client.bodyState()
	switch {
	case errors.Is(bodyErr, errSlowBody):
		code, text = http.StatusRequestTimeout, bodyErr.Error()
	case x.in.Context().Err() != nil:
		code, text = StatusClientLeft, "the client closed the connection"
	case errors.Is(err, errNoCopy):
		code, text = http.StatusServiceUnavailable, err.Error()
		w.Header().Set("Retry-After", "5")
	case errors.Is(err, errNoGRPC):
		text = err.Error()
	case bodyErr != nil || x.chosen == nil:
		code, text = http.StatusBadRequest, "the request is malformed"
	default:
		x.server.failures.Do(func() {
			x.server.log.Warn("a request to a copy failed", "app", x.target.app, "copy", x.chosen.addr, "error", err)
		})
	}

	if x.stopStreamWatch == nil { // a stream was already counted when its response began
		x.took = time.Since(x.begun)
		x.countRequest(code)
	}
	http.Error(w, text, code)
}

// finish frees the request's resources, and adds the backend's response to the metrics if that has not happened yet. A
// response that the backend cut short is recorded as a 502.
func (x *exchange) finish() {
	defer x.decrementOpenRequests()
	if x.upload != nil {
		x.upload.Close()
		x.upload.release()
	}
	if x.stopStreamWatch != nil {
		x.stopStreamWatch()
	}

	if x.code == 0 {
		return
	}
	if _, bodyErr := x.client.bodyState(); x.answer.broken && bodyErr == nil && x.in.Context().Err() == nil {
		x.code = http.StatusBadGateway
	}
	if paths := x.table.pools[x.target].noCopyCounter.paths; x.code < http.StatusBadRequest {
		paths.recordWorkingPath(x.in.URL.Path)
	} else if x.code/100 == 5 && paths.isIgnorablePathFailure(x.in, x.routePath, time.Now()) {
		x.stray = true
		// Count this as an ignorable error only after it has been counted as an error. Readers subtract the one count from
		// the other, and the result must not be negative.
		defer x.chosen.counter.countStray()
	}
	x.countRequest(x.code)
}

func (x *exchange) countRequest(code int) {
	counter := x.table.pools[x.target].noCopyCounter
	if x.chosen != nil {
		if counter = x.chosen.counter; !x.stray {
			x.recordOutcome(code)
		}
	}
	x.decrementOpenRequests()
	counter.count(code, x.took, x.chosen)
	x.code = 0
}

func (x *exchange) decrementOpenRequests() {
	if x.openIn != nil {
		x.openIn.open.Add(-1)
		x.openIn = nil
	}
}

// responseBody wraps a copy's response body, and records whether reading it failed.
type responseBody struct {
	io.ReadCloser
	broken bool
}

func (a *responseBody) Read(p []byte) (int, error) {
	n, err := a.ReadCloser.Read(p)
	a.broken = err != nil && err != io.EOF
	return n, err
}

var bufferPool = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// pooledBuffers is an httputil.BufferPool, which spares ReverseProxy a new buffer for each response.
type pooledBuffers struct{}

func (pooledBuffers) Get() []byte  { return bufferPool.Get().(*[bufferSize]byte)[:] }
func (pooledBuffers) Put(b []byte) { bufferPool.Put((*[bufferSize]byte)(b)) }
