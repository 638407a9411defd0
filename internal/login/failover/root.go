package failover

import (
	"bytes"
	"io"
	"net/http"

	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// RootFallbackTransport is a transport that falls back to root access. It sends each request with the operator's credentials. If the agent
// answers that no operator token allows such a request, RootFallbackTransport sends it again through Root, to the local socket of a host.
// That is safe, because the refused request had no effect.
type RootFallbackTransport struct {
	*Transport
	Root http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t RootFallbackTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusForbidden || isHostSpecific(req) || streamsBody(req) {
		return resp, err
	}

	refusal, _ := io.ReadAll(io.LimitReader(resp.Body, wire.MaxBody)) // after a read error, the caller gets the 403 response
	resp.Body.Close()
	if e, ok := wire.ParseError(refusal); !ok || !e.NeedsRoot {
		resp.Body = io.NopCloser(bytes.NewReader(refusal))
		return resp, nil
	}

	rootReq := req.Clone(req.Context())
	if rootReq.URL.Scheme = "http"; req.GetBody != nil {
		if rootReq.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	return t.Root.RoundTrip(rootReq)
}
