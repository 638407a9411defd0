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
	holdTime    = 5 * time.Second        // how long a request waits for a copy
	wakeTime    = 30 * time.Second       // how long an app may take to wake from a count of 0
	backlogTime = time.Minute            // how long a request waits for a busy copy to take a connection
	redialTime  = 250 * time.Millisecond // how often it tries the copies that refused
	bufferSize  = 32 << 10
)

var (
	errNoCopy = errors.New("no copy of the app is ready")
	errStatus = errors.New("the status of the answer is invalid")
	errNoGRPC = errors.New("the app did not answer in HTTP/2, which gRPC needs")
)

// exchange is one request on its way to a copy, and the answer on its way back.
type exchange struct {
	server *Server
	in     *http.Request
	client client
	peer   peer
	table  *routing
	begun  time.Time

	upload   *upload   // nil without a body, and for gRPC
	buffered time.Time // when the wait for a copy began

	target    appPort
	routePath string
	trial     bool          // asked is an outlier
	inTrials  time.Duration // lost in failed trials; it must not count as the time of an answer
	stray     bool          // see knownPaths
	grpc      bool
	sticky    bool
	backlog   bool     // a dial of this round got no answer
	asked     *backend // the copy that the outcome counts against; nil if there is none
	open      *counter // has the request as open; nil once it is counted

	code     int // of the copy's answer, until it is counted
	took     time.Duration
	answer   answerBody
	endWatch func() bool // for a stream
}

func (x *exchange) forward(route *Route) {
	x.target, x.routePath, x.sticky = route.target(), route.Path, route.Sticky
	x.grpc = x.in.ProtoMajor == 2 && hasType(x.in.Header, "application/grpc")
	x.open = x.table.pools[x.target].unasked
	x.open.open.Add(1)
	defer x.finish() // ReverseProxy panics to cut an answer that broke off
	proxy := httputil.ReverseProxy{
		Rewrite: x.rewrite, Transport: x, ModifyResponse: x.answered, ErrorHandler: x.failed,
		BufferPool: buffers{}, ErrorLog: x.server.httpLog,
	}
	proxy.ServeHTTP(&x.client, x.in)
}

// hasType reports whether the content type is mediaType, with any suffix or parameters.
func hasType(h http.Header, mediaType string) bool {
	rest, ok := strings.CutPrefix(h.Get("Content-Type"), mediaType)
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

func (x *exchange) rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.RawQuery = r.In.URL.RawQuery // ReverseProxy drops parameters with ";"
	x.peer.setForwarded(r.Out.Header, r.In)
	r.Out.Trailer = nil            // ReverseProxy would announce the trailers of a request, but not send them
	delete(r.Out.Header, "Expect") // net/http answers it when the body is first read
	// After a switch to HTTP/2 the client's requests would reach the copy unseen. A body would
	// still be read while the connection is handed over.
	if to := r.Out.Header.Get("Upgrade"); to != "" && (r.Out.Body != nil || strings.Contains(strings.ToLower(to), "h2")) {
		r.Out.Header.Del("Upgrade")
		r.Out.Header.Del("Connection")
	}
}

// RoundTrip chooses a copy and holds the request while there is none. After a failed dial any
// request goes to the next copy. A GET or HEAD that was sent is repeated once.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	if x.buffered = x.begun; r.Body != nil && !x.grpc {
		x.upload = &upload{rest: &body{client: &x.client, limited: true}, all: &x.server.buffered}
		r.Body = x.upload
		if err := x.upload.buffer(r); err != nil {
			return nil, err
		}
		x.buffered = time.Now()
	}
	var tried []*endpoint
	failure := errNoCopy
	repeatable := r.Body == nil && !x.grpc && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	for {
		table := x.server.routing.Load()
		b := x.pick(table.pools[x.target], tried, repeatable)
		if b == nil {
			if !x.hold(table, len(tried) > 0) {
				return nil, failure
			}
			tried, x.backlog = tried[:0], false
			continue
		}
		x.asked, x.trial = b, b.record.isOutlier()
		if x.trial && repeatable && table.pools[x.target].hasOther(b, tried) {
			if resp := x.tryOutlier(r, b); resp != nil {
				return resp, nil
			}
			tried, x.trial = append(tried, b.endpoint), false
			continue
		}

		resp, err := x.send(r, b, attempt{repeatable: repeatable, impatient: repeatable && len(table.pools[x.target].backends) > 1})
		if err == nil || r.Context().Err() != nil {
			return resp, err
		}
		tried, failure = append(tried, b.endpoint), err
		switch {
		case isDialError(err):
			b.record.forgetWaiting()
			timeout, ok := errors.AsType[net.Error](err)
			x.backlog = x.backlog || ok && timeout.Timeout()
		case repeatable && errors.Is(err, errSilent):
			repeatable = false
		case x.grpc && !b.speaksGRPC.Load():
			x.asked = nil // or any client could make a plain HTTP app look broken
			return nil, errNoGRPC
		case repeatable:
			return x.retry(r, tried, err)
		default:
			return nil, err
		}
	}
}

// retry sends a request a second and last time: to another copy if one accepts a connection, or
// else to the same.
func (x *exchange) retry(r *http.Request, tried []*endpoint, failure error) (*http.Response, error) {
	first := x.asked
	first.idle.closeAll(false) // they may be as dead as the one that failed
	for {
		b := x.server.routing.Load().pools[x.target].pick(tried, false)
		if b == nil {
			b = first
		}
		resp, err := x.send(r, b, attempt{})
		if !isDialError(err) {
			x.asked, x.trial = b, b.record.isOutlier()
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

// hold waits for the next table, or for the time to dial again. It reports whether to go on.
func (x *exchange) hold(table *routing, redial bool) bool {
	wait := holdTime - time.Since(x.buffered)
	if p := table.pools[x.target]; p != nil {
		wait = max(wait, time.Until(p.waking))
		if x.backlog && !p.down && len(p.backends) > 0 {
			wait = backlogTime - time.Since(x.buffered)
		}
	}
	if wait <= 0 {
		return false
	}
	if redial {
		wait = min(wait, redialTime)
	}
	select {
	case <-table.replaced:
	case <-time.After(wait):
	case <-x.in.Context().Done():
		return false
	}
	return true
}

func (x *exchange) send(r *http.Request, b *backend, a attempt) (*http.Response, error) {
	if x.grpc {
		r = r.Clone(r.Context()) // the Transport may still read the request of the last try
		r.Body = &body{client: &x.client}
		return b.sendGRPC(r)
	}
	if r.Body == nil { // an upload may take any time
		b.counter.wait(x, true)
		defer b.counter.wait(x, false)
		if since, hangs := b.record.sent(time.Now(), b.counter.slowAfter(unansweredAfter)); hangs {
			x.server.routing.Load().pools[x.target].ejectIfAlone(b, since, true)
		}
	}
	return b.send(r, a)
}

// answered runs when the header of the copy's answer has arrived.
func (x *exchange) answered(resp *http.Response) error {
	x.code, x.took = resp.StatusCode, time.Since(x.begun)
	x.asked.record.forgetWaiting()
	if x.code < http.StatusContinue || x.code > 999 { // only in HTTP/2; WriteHeader would panic
		return errStatus
	}
	if x.sticky {
		x.stick(resp.Header)
	}
	if x.code != http.StatusSwitchingProtocols && !x.grpc && !hasType(resp.Header, "text/event-stream") {
		x.answer.ReadCloser, resp.Body = resp.Body, &x.answer
		return nil
	}
	// A stream counts now, because it may last for days, and may end with its copy.
	x.count(x.code)
	stream := resp.Body
	x.endWatch = context.AfterFunc(x.server.streams, func() { stream.Close() })
	if x.table.pools[x.target].selected {
		go x.closeWithRole(stream)
	}
	return nil
}

// closeWithRole closes a stream when its copy leaves the pool. It returns when the request ends.
func (x *exchange) closeWithRole(stream io.Closer) {
	for t := x.server.routing.Load(); t.pools[x.target].has(x.asked.endpoint); t = x.server.routing.Load() {
		select {
		case <-t.replaced:
		case <-x.in.Context().Done():
			return
		}
	}
	stream.Close()
}

// failed answers a request for which no copy's answer can be passed on.
func (x *exchange) failed(w http.ResponseWriter, _ *http.Request, err error) {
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
	case bodyErr != nil || x.asked == nil:
		code, text = http.StatusBadRequest, "the request is malformed"
	default:
		x.server.failures.Do(func() {
			x.server.log.Warn("a request to a copy failed", "app", x.target.app, "copy", x.asked.addr, "error", err)
		})
	}
	if x.endWatch == nil { // a stream has been counted
		x.took = time.Since(x.begun)
		x.count(code)
	}
	http.Error(w, text, code)
}

// finish counts an answer that was passed on. One that the copy broke off counts as 502.
func (x *exchange) finish() {
	defer x.endOpen()
	if x.upload != nil {
		x.upload.Close()
		x.upload.release()
	}
	if x.endWatch != nil {
		x.endWatch()
	}
	if x.code == 0 {
		return
	}
	if _, bodyErr := x.client.bodyState(); x.answer.broken && bodyErr == nil && x.in.Context().Err() == nil {
		x.code = http.StatusBadGateway
	}
	if paths := x.table.pools[x.target].unasked.paths; x.code < http.StatusBadRequest {
		paths.noteWorks(x.in.URL.Path)
	} else if x.code/100 == 5 && paths.isStray(x.in, x.routePath, time.Now()) {
		x.stray = true
		defer x.asked.counter.countStray() // after the count, so that no reading has more strays than errors
	}
	x.count(x.code)
}

func (x *exchange) count(code int) {
	counter := x.table.pools[x.target].unasked
	if x.asked != nil {
		if counter = x.asked.counter; !x.stray {
			x.judge(code)
		}
	}
	x.endOpen()
	counter.count(code, x.took-x.inTrials, x.asked)
	x.code = 0
}

func (x *exchange) endOpen() {
	if x.open != nil {
		x.open.open.Add(-1)
		x.open = nil
	}
}

// answerBody notes whether the copy broke off its answer.
type answerBody struct {
	io.ReadCloser
	broken bool
}

func (a *answerBody) Read(p []byte) (int, error) {
	n, err := a.ReadCloser.Read(p)
	a.broken = err != nil && err != io.EOF
	return n, err
}

var bufferPool = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// buffers spares ReverseProxy a new buffer for each answer.
type buffers struct{}

func (buffers) Get() []byte  { return bufferPool.Get().(*[bufferSize]byte)[:] }
func (buffers) Put(b []byte) { bufferPool.Put((*[bufferSize]byte)(b)) }
