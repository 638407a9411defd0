package failover

import (
	"bytes"
	"io"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// OrRoot sends each request as an operator. If the answer is that no token allows the request, which
// then has had no effect, it sends the request to the socket of a host.
type OrRoot struct {
	*Transport
	Root http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t OrRoot) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusForbidden || aboutOneHost(req) || streamsBody(req) {
		return resp, err
	}
	refusal, _ := io.ReadAll(io.LimitReader(resp.Body, api.MaxBody)) // else the status stands
	resp.Body.Close()
	if !bytes.Contains(refusal, []byte(api.NoTokenAllows)) {
		resp.Body = io.NopCloser(bytes.NewReader(refusal))
		return resp, nil
	}
	again := req.Clone(req.Context())
	if again.URL.Scheme = "http"; req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	return t.Root.RoundTrip(again)
}
