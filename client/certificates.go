package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// CA returns the root certificate of the mesh's CA, which issues the certificates of routes with tls = "mesh".
func (c *Client) CA(ctx context.Context) (api.CA, error) {
	return get[api.CA](ctx, c, "/v1/ca", nil)
}

// RenewCertificates requests the renewal of route certificates. It does not wait for the new ones.
func (c *Client) RenewCertificates(ctx context.Context, req api.RenewRequest) error {
	return errorOnly(postOnce[ignoredBody](ctx, c, "/v1/certificates/renew", req))
}
