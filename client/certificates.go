package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// CA returns the root of the mesh's authority, which issues the certificates of routes with tls = "mesh".
func (c *Client) CA(ctx context.Context) (api.CA, error) {
	ca, err := get[api.CA](ctx, c, "/v1/ca", nil)
	return ca, knownRoute(err)
}

// RenewCertificates makes certificates of routes due. It does not wait for the new ones.
func (c *Client) RenewCertificates(ctx context.Context, req api.RenewRequest) error {
	return knownRoute(errOf(postOnce[ignored](ctx, c, "/v1/certificates/renew", req)))
}
