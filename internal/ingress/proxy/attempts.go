package proxy

import (
	"errors"
	"net"
	"net/http"
	"os"
	"time"
)

var errTrialFailed = errors.New("the copy has failed its trial")

// attempt describes one sending of a request to a copy. It does not change once the request is sent.
type attempt struct {
	sent    time.Time
	timeout time.Duration // for the beginning of the answer; 0: none

	// repeatable says that the request may be sent again. The attempt then lasts until the client is about to get a byte.
	repeatable  bool
	canFailOver bool // another copy could take the request, so a silent host is given up sooner
	first       bool // the request has tried no other copy
	pinned      bool // a sticky cookie has chosen the copy
}

// RoundTrip chooses a copy and sends the request to it; while no copy is available, it waits. After a failed dial any
// request goes to the next copy. A GET or HEAD that was already sent is repeated, as long as its client has had no byte.
// A gRPC call is repeated if its copy has not processed it.
func (e *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	defer e.leaveQueue()
	if e.waitStart = e.begun; e.grpc {
		e.call = &callBody{pipe: newPipedBody(&clientBody{client: &e.client}), share: bufferShare{total: &e.server.keptOfCalls}}
	} else if r.Body != nil {
		e.upload = &upload{rest: &clientBody{client: &e.client, limited: true}, share: bufferShare{total: &e.server.buffered}}
		r.Body = e.upload
		if err := e.upload.buffer(r); err != nil {
			return nil, err
		}
		e.waitStart = time.Now()
	}

	failure, refusals := errNoCopy, 0
	e.repeatable = r.Body == nil && !e.grpc && (r.Method == http.MethodGet || r.Method == http.MethodHead)
	for {
		table := e.server.routing.Load()
		p := table.pools[e.target]
		to := e.chooseCopy(p)
		if to.backend == nil {
			if !e.joinQueue() {
				return nil, errQueueFull
			}
			if !e.waitForCopy(table, len(e.tried) > 0) {
				return nil, failure
			}
			e.tried, e.backlog = e.tried[:0], false
			continue
		}

		resp, err := e.sendAttempt(r, p, to)
		if err == nil || r.Context().Err() != nil {
			return resp, err
		}
		switch failure = err; {
		case isDialError(err):
			timeout, ok := errors.AsType[net.Error](err)
			e.backlog = e.backlog || ok && timeout.Timeout()
		case errors.Is(err, errTrialFailed), e.repeatable && errors.Is(err, errSilent):
		case errors.Is(err, errQueueFull), errors.Is(err, errCallTooLarge):
			return nil, err
		case errors.Is(err, errKeptConnClosed):
			failure = errNoCopy
			e.prepareRepeatOnNewConnection(p)
		case errors.Is(err, errCallRefused):
			if refusals++; refusals <= maxQuickRepeats {
				e.allowRepeatAt(e.chosen)
				failure, e.chosen = errNoCopy, nil
			}
		case e.grpc && !e.chosen.speaksGRPC.Load():
			// This backend has never spoken gRPC, so do not count the failure against it. Otherwise anyone could make a
			// plain HTTP app look broken by sending it gRPC requests.
			e.chosen = nil
			return nil, errNoGRPC
		case e.repeatable:
			return e.retryOnce(r, err)
		default:
			return nil, err
		}
	}
}

// prepareRepeatOnNewConnection follows the close of a kept connection, and holds nothing against the copy. The copy may also
// have crashed while it ran the request. So the request may reach only one other copy, which a client that is not sticky
// prefers at once.
func (e *exchange) prepareRepeatOnNewConnection(p *pool) {
	if e.sticky || !e.hasUntriedSoundCopy(p) {
		e.allowRepeatAt(e.chosen)
	}
	e.chosen.health.forgetSent()
	e.closedBy, e.chosen, e.repeatable, e.waitStart = e.chosen.endpoint, nil, false, time.Now()
}

// retryOnce sends a request again that a copy has broken off: to another copy if one accepts a connection, or else to the
// same. It does that only once, because the request may be what kills the copies.
func (e *exchange) retryOnce(r *http.Request, failure error) (*http.Response, error) {
	first, sent := e.chosen, e.sent
	first.idle.closeAll(false) // its idle connections may be as dead as the one that failed
	e.repeatable = false

	for {
		p := e.server.routing.Load().pools[e.target]
		to := e.nextCopy(p)
		if to.backend == nil {
			to.backend = first
		}
		resp, err := e.sendAttempt(r, p, to)
		if !isDialError(err) {
			return resp, err
		}
		if to.backend == first {
			e.sent = sent
			return nil, failure
		}
	}
}

func isDialError(err error) bool {
	_, ok := errors.AsType[dialError](err)
	return ok
}

// waitForCopy waits for a new routing table. If redial is set, it waits at most until it is time to dial the copies again.
// It returns false if the request has waited too long or the client has left.
func (e *exchange) waitForCopy(table *routing, redial bool) bool {
	wait := copyWaitTimeout - time.Since(e.waitStart)
	if p := table.pools[e.target]; p != nil {
		wait = max(wait, time.Until(p.wakeDeadline))
		if e.backlog && !p.down && len(p.backends) > 0 {
			wait = backlogTimeout - time.Since(e.waitStart)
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
	case <-e.request.Context().Done():
		return false
	}
	return true
}

// sendAttempt makes one attempt, and sets e.chosen to the copy that got it.
func (e *exchange) sendAttempt(r *http.Request, p *pool, to choice) (*http.Response, error) {
	first := len(e.tried) == 0
	e.tried = append(e.tried, to.backend)
	e.chosen, e.from.pinned, e.sent = to.backend, to.pinned, time.Time{}
	if e.grpc {
		e.sent = time.Now()
		return e.sendGRPC(r, to.endpoint)
	}

	to, conn, err := e.connectToFirstThatAnswers(p, to)
	if err != nil {
		return nil, err
	}
	e.leaveQueue()
	if e.closedBy != nil {
		e.repeatable, e.closedBy = e.sticky && to.endpoint == e.closedBy && e.hasUntriedCopy(p), nil
	}
	e.chosen, e.from.pinned, e.sent = to.backend, to.pinned, time.Now()
	a := &attempt{sent: e.sent, repeatable: e.repeatable, canFailOver: e.repeatable && e.hasUntriedCopy(p), first: first, pinned: to.pinned}

	if r.Body == nil { // watch for a hang only without a body, because an upload may take any time
		to.counter.setAwaitingResponse(e, true)
		defer to.counter.setAwaitingResponse(e, false)
		to.health.recordSent(e.from, e.sent)
	}
	if to.trial && a.canFailOver {
		a.timeout = p.trialTimeout()
		return e.sendTrial(r, conn, a)
	}
	return to.sendHTTP1(r, conn, a)
}

// sendTrial sends a request to an ejected copy. After a 5xx or a timeout it returns errTrialFailed, so that another copy answers.
func (e *exchange) sendTrial(r *http.Request, conn *backendConn, a *attempt) (*http.Response, error) {
	b := e.chosen
	resp, err := b.sendHTTP1(r, conn, a)
	timedOut := errors.Is(err, os.ErrDeadlineExceeded)
	if !timedOut && (err != nil || resp.StatusCode/100 != 5) {
		return resp, err
	}

	if !timedOut {
		resp.Body.Close()
		b.health.recordAnswer()
	}
	b.health.recordFailure(e.from, time.Now(), !timedOut)
	b.counter.countFailureOf(b)
	return nil, errTrialFailed
}
