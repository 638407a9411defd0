package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
)

// maxQuickRepeats is how often a call that a copy has not processed is repeated at once. After that, the copy is treated
// like one that refuses connections.
const maxQuickRepeats = 3

var (
	errCallRefused  = errors.New("the copy has refused the call")
	errCallTooLarge = errors.New("the copy has refused the call, which is too large to be repeated")
	errCallReset    = errors.New("the copy has reset a call with PROTOCOL_ERROR")
)

func (e *endpoint) newGRPCTransport() *http.Transport {
	t := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn, err := e.dial()
			if err != nil {
				return nil, err
			}
			return &grpcConn{Conn: conn, protocolErrors: &e.protocolErrors}, nil
		},
		DisableCompression: true, IdleConnTimeout: idleTimeout, MaxResponseHeaderBytes: maxAnswerHeaderBytes,
		Protocols: new(http.Protocols),
	}
	t.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// sendGRPC sends a call once over HTTP/2. It returns errCallRefused if the copy has not processed the call, and the call can be
// sent again.
func (e *exchange) sendGRPC(r *http.Request, to *endpoint) (*http.Response, error) {
	ctx := r.Context()
	if e.queued {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { e.leaveQueue() }})
	}
	r = r.Clone(ctx) // the Transport may still read the request of the last attempt
	r.URL.Scheme, r.URL.Host = "http", to.addr

	// The Transport asks for the body again after GOAWAY or REFUSED_STREAM, and if it has not sent the call. It also asks after
	// PROTOCOL_ERROR, when the call may have run. An error keeps it from repeating the call by itself, with pauses of seconds.
	body, protocolErrors := e.call.newAttempt(), to.protocolErrors.Load()
	r.Body, r.GetBody = body, func() (io.ReadCloser, error) {
		if to.protocolErrors.Load() != protocolErrors {
			return nil, errCallReset
		}
		return nil, errCallRefused
	}

	resp, err := to.grpc.RoundTrip(r)
	if err != nil {
		body.Close()
		if errors.Is(err, errCallRefused) && !e.call.isKept() {
			err = errCallTooLarge
		}
		return nil, err
	}
	e.call.stopKeeping()
	to.speaksGRPC.Store(true)
	to.avoidUntil.Store(nil)
	return resp, nil
}
